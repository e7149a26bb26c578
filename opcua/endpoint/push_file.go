package endpoint

import (
	"context"
	"maps"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/gopcua/opcua/ua"

	"quorate/fsm"
	"quorate/opcua/server"
)

// The TrustList as a file (Part 12 §7.8.2, Part 20 §4.2).
const (
	// MaxTrustListSize is all that the group holds, as an encoded TrustListDataType.
	MaxTrustListSize = emptyTrustListSize + 4*fsm.MaxTrustItems + fsm.MaxTrustListBytes
	// emptyTrustListSize is that of the mask and four lengths.
	emptyTrustListSize = 5 * 4
	// maxTrustFiles bounds the handles, and maxTrustRead the bytes of one Read.
	maxTrustFiles = 8
	maxTrustRead  = 64 << 10
	// trustFileIdle is after how long a handle that is not used is closed.
	trustFileIdle = time.Minute
)

// trustFile is a handle: the list as it was when it was opened, or what was written so far.
type trustFile struct {
	owner    server.CallingSession
	writing  bool
	content  []byte
	position int
	used     time.Time
}

// trustFiles are the open handles: readers, or one writer.
type trustFiles struct {
	mu   sync.Mutex
	open map[uint32]*trustFile
}

// lock locks, and closes what is abandoned.
func (t *trustFiles) lock() {
	t.mu.Lock()
	maps.DeleteFunc(t.open, func(_ uint32, f *trustFile) bool { return f.owner.Ended() || time.Since(f.used) > trustFileIdle })
}

func (t *trustFiles) count() int {
	t.lock()
	defer t.mu.Unlock()
	return len(t.open)
}

func (t *trustFiles) add(f *trustFile) (any, ua.StatusCode) {
	t.lock()
	defer t.mu.Unlock()
	for _, other := range t.open {
		if f.writing {
			return nil, ua.StatusBadNotWritable
		}
		if other.writing {
			return nil, ua.StatusBadNotReadable
		}
	}
	if len(t.open) == maxTrustFiles {
		return nil, ua.StatusBadResourceUnavailable
	}
	if t.open == nil {
		t.open = map[uint32]*trustFile{}
	}
	var handle uint32
	for handle == 0 || t.open[handle] != nil {
		handle = rand.Uint32() //nolint:gosec // No secret: a handle is of use to its session alone.
	}
	f.used, t.open[handle] = time.Now(), f
	return handle, ua.StatusOK
}

// open is Open, which has two modes here: Read, and Write with EraseExisting.
func (p *pusher) open(ctx context.Context, c pushCall) (any, ua.StatusCode) {
	switch ua.OpenFileMode(argument[byte](c, 0)) {
	case ua.OpenFileModeRead:
		return p.openToRead(ctx, c, allTrustLists)
	case ua.OpenFileModeWrite | ua.OpenFileModeEraseExisting:
		return p.files.add(&trustFile{owner: c.session, writing: true})
	}
	return nil, ua.StatusBadNotSupported
}

func (p *pusher) openWithMasks(ctx context.Context, c pushCall) (any, ua.StatusCode) {
	masks := argument[uint32](c, 0)
	if masks > allTrustLists {
		return nil, ua.StatusBadInvalidArgument
	}
	return p.openToRead(ctx, c, masks)
}

func (p *pusher) openToRead(ctx context.Context, c pushCall, masks uint32) (any, ua.StatusCode) {
	items, status := p.groupItems(ctx, c)
	if status != ua.StatusOK {
		return nil, status
	}
	return p.files.add(&trustFile{owner: c.session, content: trustListOf(items).encode(masks)})
}

// onFile makes a method of what is done to the handle in the first argument.
func (p *pusher) onFile(do func(*trustFile, pushCall) (any, ua.StatusCode)) pushMethod {
	return func(_ context.Context, c pushCall) (any, ua.StatusCode) {
		p.files.lock()
		defer p.files.mu.Unlock()
		f := p.files.open[argument[uint32](c, 0)]
		if f == nil || f.owner != c.session {
			return nil, ua.StatusBadInvalidArgument
		}
		f.used = time.Now()
		return do(f, c)
	}
}

func (f *trustFile) read(c pushCall) (any, ua.StatusCode) {
	length := int(argument[int32](c, 1))
	switch {
	case f.writing:
		return nil, ua.StatusBadInvalidState
	case length <= 0:
		return nil, ua.StatusBadInvalidArgument
	}
	from := f.position
	f.position += min(length, maxTrustRead, len(f.content)-from)
	return f.content[from:f.position], ua.StatusOK
}

func (f *trustFile) write(c pushCall) (any, ua.StatusCode) {
	data := argument[[]byte](c, 1)
	switch {
	case !f.writing:
		return nil, ua.StatusBadInvalidState
	case f.position+len(data) > MaxTrustListSize:
		return nil, ua.StatusBadRequestTooLarge
	}
	f.content = append(f.content, data[copy(f.content[f.position:], data):]...)
	f.position += len(data)
	return nil, ua.StatusOK
}

func (f *trustFile) getPosition(pushCall) (any, ua.StatusCode) {
	return uint64(f.position), ua.StatusOK
}

func (f *trustFile) setPosition(c pushCall) (any, ua.StatusCode) {
	f.position = int(min(argument[uint64](c, 1), uint64(len(f.content))))
	return nil, ua.StatusOK
}

// close is Close, which drops what was written.
func (p *pusher) close(ctx context.Context, c pushCall) (any, ua.StatusCode) {
	return p.onFile(func(*trustFile, pushCall) (any, ua.StatusCode) {
		delete(p.files.open, argument[uint32](c, 0))
		return nil, ua.StatusOK
	})(ctx, c)
}

// closeAndUpdate is CloseAndUpdate. It closes the handle also where the list is refused. The change
// holds at once, so no ApplyChanges is required.
func (p *pusher) closeAndUpdate(ctx context.Context, c pushCall) (any, ua.StatusCode) {
	var content []byte
	if _, status := p.onFile(func(f *trustFile, _ pushCall) (any, ua.StatusCode) {
		if !f.writing {
			return nil, ua.StatusBadInvalidState
		}
		content = f.content
		delete(p.files.open, argument[uint32](c, 0))
		return nil, ua.StatusOK
	})(ctx, c); status != ua.StatusOK {
		return nil, status
	}
	given, masks, status := decodeTrustList(content)
	if status != ua.StatusOK {
		return nil, status
	}
	return false, p.changeTrust(ctx, c, func(l *trustList) ua.StatusCode {
		for i := range l {
			if masks&(1<<i) != 0 {
				l[i] = given[i]
			}
		}
		return ua.StatusOK
	})
}

// beingWritten reports whether there is a writer, whose list would undo another change.
func (t *trustFiles) beingWritten() bool {
	t.lock()
	defer t.mu.Unlock()
	for _, f := range t.open {
		if f.writing {
			return true
		}
	}
	return false
}
