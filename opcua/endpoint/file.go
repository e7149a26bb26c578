package endpoint

import (
	"context"
	"errors"
	"math/rand/v2"
	"strings"
	"sync"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"
	"golang.org/x/text/unicode/norm"

	"quorate/opcua/server"
	"quorate/opcua/space"
	"quorate/origins"
	"quorate/origins/driver"
	"quorate/pki"
)

const (
	// filePrefix is followed by the path in the NodeId of a file or directory.
	filePrefix = "files"
	// propertyMark stands between a path and the name of a property. No path has it.
	propertyMark = "//"
)

var filesKey = stateKey(filePrefix)

// The methods of all files and directories are the nodes that their types have.
var (
	fileMethods = keys(id.FileType_Open, id.FileType_Close, id.FileType_Read, id.FileType_Write, id.FileType_GetPosition, id.FileType_SetPosition)
	// directoryMethods would all change something.
	directoryMethods = keys(id.FileDirectoryType_CreateDirectory, id.FileDirectoryType_CreateFile,
		id.FileDirectoryType_DeleteFileSystemObject, id.FileDirectoryType_MoveOrCopy)
)

// fileNodes adds the folder of files, and marks the methods that would write as not executable.
func fileNodes(b *builder) {
	b.object(quorateKey, space.Organizes, filesKey, "Files", id.FolderType)
	for _, k := range append(keys(id.FileType_Write), directoryMethods...) {
		method, _ := k.Numeric()
		b.override(method, nil, func(n *space.Node) { n.Executable = false })
	}
}

// fileKey is the key of a file or directory.
func fileKey(path string) space.Key {
	if path == "/" {
		return filesKey
	}
	return stateKey(filePrefix + path)
}

func propertyKey(path, name string) space.Key {
	return stateKey(filePrefix + path + propertyMark + name)
}

// parseFileKey takes a key below the folder apart; property is empty for the object itself. It
// takes only the one spelling that a path of the tree has.
func parseFileKey(k space.Key) (path, property string, ok bool) {
	text, _ := k.Text()
	rest, ok := strings.CutPrefix(text, filePrefix)
	if !ok || k.Namespace() != stateIndex {
		return "", "", false
	}
	path, property, marked := strings.Cut(rest, propertyMark)
	relative, absolute := strings.CutPrefix(path, "/")
	if !absolute || relative == "" || marked && property == "" || driver.CheckPath(relative) != nil || !norm.NFC.IsNormalString(path) {
		return "", "", false
	}
	return path, property, true
}

// fileBranch is the files as a server.Branch.
type fileBranch struct {
	tree *origins.Tree

	mu      sync.Mutex
	handles int            // of all sessions
	open    map[string]int // the same, by path
}

// branch returns the files, or nil if there is no tree.
func (c *Config) branch() server.Branch {
	if c.Tree == nil {
		return nil
	}
	return &fileBranch{tree: c.Tree, open: map[string]int{}}
}

// Root implements server.Branch.
func (*fileBranch) Root() space.Key { return filesKey }

// Owns implements server.Branch.
func (*fileBranch) Owns(k space.Key) bool {
	text, _ := k.Text()
	return k.Namespace() == stateIndex && strings.HasPrefix(text, filePrefix+"/")
}

// Enter implements server.Branch.
func (b *fileBranch) Enter(who server.Identity) server.Visit {
	return &fileVisit{branch: b, who: roleOfUser(who), handles: map[uint32]*fileHandle{}, last: rand.Uint32()}
}

// roleOfUser is the role with which a session reads the tree. Other members' probes read nothing.
func roleOfUser(who server.Identity) pki.Role {
	switch {
	case who.OnlyRead:
		return pki.RoleNone
	case who.Role == server.RoleAdministrator:
		return pki.RoleAdministrator
	case who.Role == server.RoleOperator:
		return pki.RoleOperator
	}
	return pki.RoleViewer
}

// take counts a new handle, unless there are as many as there may be.
func (b *fileBranch) take(path string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.handles == maxAllHandles {
		return false
	}
	b.handles++
	b.open[path]++
	return true
}

func (b *fileBranch) release(path string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.handles--
	if b.open[path]--; b.open[path] == 0 {
		delete(b.open, path)
	}
}

func (b *fileBranch) openCount(path string) uint16 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return uint16(b.open[path])
}

// fileStatus is the OPC UA status of what the tree answered. What a user may not read is unknown.
func fileStatus(err error) ua.StatusCode {
	is := func(target error) bool { return errors.Is(err, target) }
	switch {
	case err == nil:
		return ua.StatusOK
	case is(origins.ErrVersionChanged):
		return ua.StatusBadInvalidState
	case is(origins.ErrPinMismatch), is(origins.ErrCorrupt):
		return ua.StatusBadDataLost
	case is(origins.ErrUnavailable), is(origins.ErrNotProven):
		return ua.StatusBadNoCommunication
	case is(origins.ErrNotFound), is(origins.ErrInvalid), is(origins.ErrDenied), is(origins.ErrNotDirectory):
		return ua.StatusBadNodeIDUnknown
	case is(origins.ErrIsDirectory):
		return ua.StatusBadMethodInvalid
	case is(context.DeadlineExceeded), is(context.Canceled):
		return ua.StatusBadTimeout
	}
	return ua.StatusBadUnexpectedError
}
