package endpoint

import (
	"bytes"
	"time"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/opcua/server"
	"quorate/opcua/space"
	"quorate/origins"
	"quorate/pki"
)

// Limits of reading files.
const (
	// maxHandles bounds the open files of a session.
	maxHandles = 64
	// maxAllHandles bounds those of all sessions: each may hold a chunk that the cache did not take.
	maxAllHandles = 1024
	// maxReadBytes is the most that one Read gives.
	maxReadBytes = 256 << 10
	// maxCallBytes bounds what all Reads of one request give.
	maxCallBytes = 1 << 20
)

// Bits of the mode of Open (OPC 10000-20 §4.2.2).
const (
	modeRead  = 1 << 0
	modeWrite = 1 << 1
)

// fileVisit is the files that one user of a session has open.
type fileVisit struct {
	branch  *fileBranch
	who     pki.Role
	handles map[uint32]*fileHandle
	last    uint32 // of the handles given out; drawn at first, so that an earlier session's name nothing
}

// fileHandle is a position in one version of a file.
type fileHandle struct {
	path     string
	file     *origins.File
	position int64
	// stale says that it was opened on, or has given bytes of, a stale copy of that age.
	stale bool
	age   time.Duration
}

// Close implements server.Visit.
func (s *fileVisit) Close() {
	for _, h := range s.handles {
		s.branch.release(h.path)
	}
	clear(s.handles)
}

// handleMethods are those whose first argument is a handle. The server has checked their types.
var handleMethods = map[space.Key]func(v *fileView, h *fileHandle, args []*ua.Variant) ([]*ua.Variant, ua.StatusCode){
	standard(id.FileType_Read): (*fileView).read,
	standard(id.FileType_Close): func(v *fileView, h *fileHandle, args []*ua.Variant) ([]*ua.Variant, ua.StatusCode) {
		delete(v.handles, uint32(args[0].Uint()))
		v.branch.release(h.path)
		return nil, ua.StatusOK
	},
	standard(id.FileType_GetPosition): func(_ *fileView, h *fileHandle, _ []*ua.Variant) ([]*ua.Variant, ua.StatusCode) {
		return []*ua.Variant{ua.MustVariant(uint64(h.position))}, ua.StatusOK
	},
	standard(id.FileType_SetPosition): func(_ *fileView, h *fileHandle, args []*ua.Variant) ([]*ua.Variant, ua.StatusCode) {
		h.position = int64(min(args[1].Uint(), uint64(h.file.Info().GetSize())))
		return nil, ua.StatusOK
	},
}

// Method implements server.View.
func (v *fileView) Method(object, method space.Key) server.BranchMethod {
	path, property, ok := parseFileKey(object)
	if !ok || property != "" {
		return nil
	}
	if method == standard(id.FileType_Open) {
		return func(args []*ua.Variant) ([]*ua.Variant, ua.StatusCode) { return v.open(path, args[0].Uint()) }
	}
	fn := handleMethods[method]
	if fn == nil {
		return nil
	}
	return func(args []*ua.Variant) ([]*ua.Variant, ua.StatusCode) {
		h := v.handles[uint32(args[0].Uint())]
		if h == nil || h.path != path {
			return nil, ua.StatusBadInvalidArgument
		}
		return fn(v, h, args)
	}
}

func (v *fileView) open(path string, mode uint64) ([]*ua.Variant, ua.StatusCode) {
	switch {
	case !v.inside(path):
		return nil, ua.StatusBadNodeIDUnknown
	case mode&modeWrite != 0:
		return nil, ua.StatusBadNotWritable
	case mode != modeRead:
		return nil, ua.StatusBadInvalidArgument
	case len(v.handles) == maxHandles:
		return nil, ua.StatusBadTooManyOperations
	}
	var file *origins.File
	var err error
	if v.wait(func() { file, err = v.branch.tree.Open(v.ctx, v.who, path, origins.OpenOptions{}) }); err != nil {
		return nil, fileStatus(err)
	}
	if !v.branch.take(path) {
		return nil, ua.StatusBadResourceUnavailable
	}
	for v.last++; v.last == 0 || v.handles[v.last] != nil; {
		v.last++
	}
	v.handles[v.last] = &fileHandle{path: path, file: file, stale: file.Info().GetStale(), age: file.Info().GetAge().AsDuration()}
	return []*ua.Variant{ua.MustVariant(v.last)}, ua.StatusOK
}

// read gives the next bytes, and none at the end. One that fails leaves the position as it was.
func (v *fileView) read(h *fileHandle, args []*ua.Variant) ([]*ua.Variant, ua.StatusCode) {
	length := min(args[1].Int(), maxReadBytes, h.file.Info().GetSize()-h.position)
	switch {
	case !v.inside(h.path): // The topology has withdrawn it.
		return nil, ua.StatusBadNodeIDUnknown
	case args[1].Int() <= 0:
		return nil, ua.StatusBadInvalidArgument
	case v.given+length > maxCallBytes:
		return nil, ua.StatusBadResponseTooLarge
	case length == 0:
		return []*ua.Variant{ua.MustVariant([]byte{})}, ua.StatusOK
	}
	data := bytes.NewBuffer(make([]byte, 0, length))
	var err error
	if v.wait(func() { err = h.file.Copy(v.ctx, data, h.position, length) }); err != nil {
		return nil, fileStatus(err)
	}
	if trailer := h.file.Trailer(); trailer.GetStale() {
		h.stale, h.age = true, max(h.age, trailer.GetAge().AsDuration())
	}
	h.position, v.given = h.position+int64(data.Len()), v.given+int64(data.Len())
	return []*ua.Variant{ua.MustVariant(data.Bytes())}, ua.StatusOK
}
