package mount

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"path"
	"strconv"
	"sync"
	"syscall"
	"unicode/utf8"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"

	quoratev1 "quorate/proto/quorate/v1"
)

// node is a directory, or a file of one size.
type node struct {
	fs.Inode
	tree *tree
	path string

	mu    sync.Mutex
	info  *quoratev1.FileInfo
	opens int
}

var _ interface {
	fs.NodeLookuper
	fs.NodeGetattrer
	fs.NodeOpener
	fs.NodeOpendirHandler
	fs.NodeGetxattrer
	fs.NodeListxattrer
	fs.NodeStatfser
} = (*node)(nil)

func newNode(t *tree, info *quoratev1.FileInfo) *node {
	return &node{tree: t, path: info.GetPath(), info: info}
}

// inodeNumber is the same for a path at all times, and on all machines. It is never 0 or 1.
func inodeNumber(path string) uint64 {
	sum := sha256.Sum256([]byte(path))
	return binary.BigEndian.Uint64(sum[:])>>2 | 1<<62
}

func typeOf(info *quoratev1.FileInfo) uint32 {
	if info.GetDirectory() {
		return fuse.S_IFDIR
	}
	return fuse.S_IFREG
}

// adopt makes the node stand for what a member has said, unless the kernel may have a size or pages
// that contradict it. It is called under the lock.
func (n *node) adopt(info *quoratev1.FileInfo) bool {
	switch {
	case info.GetPath() != n.path || info.GetDirectory() != n.info.GetDirectory():
		return false
	case !info.GetDirectory() && info.GetSize() != n.info.GetSize():
		return false
	case n.opens > 0 && info.GetVersion() == "":
		return true // a listing, which does not tell versions apart
	case n.opens > 0 && info.GetVersion() != n.info.GetVersion():
		return false
	}
	n.info = info
	return true
}

// Lookup implements fs.NodeLookuper.
func (n *node) Lookup(ctx context.Context, name string, out *fuse.EntryOut) (*fs.Inode, syscall.Errno) {
	if !utf8.ValidString(name) {
		return nil, syscall.ENOENT
	}
	info, errno := n.tree.stat(ctx, path.Join(n.path, name))
	if errno != 0 {
		return nil, errno
	}
	return n.child(ctx, name, info, out), 0
}

// child returns the inode that a name has, or a new one if that can't stand for info.
func (n *node) child(ctx context.Context, name string, info *quoratev1.FileInfo, out *fuse.EntryOut) *fs.Inode {
	if inode := n.GetChild(name); inode != nil {
		old := inode.Operations().(*node)
		old.mu.Lock()
		defer old.mu.Unlock()
		if old.adopt(info) {
			old.describe(&out.Attr)
			return inode
		}
	}
	next := newNode(n.tree, info)
	next.describe(&out.Attr)
	id := fs.StableAttr{Mode: typeOf(info), Ino: inodeNumber(next.path), Gen: n.tree.generations.Add(1)}
	return n.NewInode(ctx, next, id)
}

// Getattr asks nobody: an open file stays what it was, and a name is looked up again.
func (n *node) Getattr(_ context.Context, _ fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.describe(&out.Attr)
	return 0
}

func (n *node) describe(out *fuse.Attr) {
	// For a directory one link means that its directories are not counted.
	out.Mode, out.Nlink = 0o555, 1
	if !n.info.GetDirectory() {
		out.Mode, out.Size = 0o444, uint64(n.info.GetSize())
	}
	modified := n.tree.mounted
	if n.info.GetModified() != nil {
		modified = n.info.GetModified().AsTime()
	}
	out.SetTimes(&modified, &modified, &modified)
}

// Open pins the version that the file has now. The kernel drops the inode's pages at each open.
func (n *node) Open(ctx context.Context, flags uint32) (fs.FileHandle, uint32, syscall.Errno) {
	if flags&syscall.O_ACCMODE != syscall.O_RDONLY {
		return nil, 0, syscall.EROFS
	}
	n.mu.Lock()
	info := n.info
	n.mu.Unlock()
	who := opening{path: n.path}
	if caller, ok := fuse.FromContext(ctx); ok {
		who.thread = caller.Pid
	}
	if !n.tree.repeats.take(who) || info.GetVersion() == "" {
		var errno syscall.Errno
		if info, errno = n.tree.stat(ctx, n.path); errno != 0 {
			return nil, 0, errno
		}
	}
	if info.GetStale() && n.tree.RefuseStale {
		n.tree.Logger.Warn("a stale file is refused", "path", n.path, "age", info.GetAge().AsDuration())
		return nil, 0, syscall.EIO
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if !n.adopt(info) {
		n.tree.repeats.expect(who)
		return nil, 0, syscall.ESTALE
	}
	n.opens++
	return &file{node: n, version: info.GetVersion(), size: info.GetSize()}, fuse.FOPEN_NOFLUSH, 0
}

// Getxattr says how things are now, not how they were at an open.
func (n *node) Getxattr(ctx context.Context, name string, dest []byte) (uint32, syscall.Errno) {
	if name != OriginAttribute && name != StaleAttribute {
		return 0, syscall.ENODATA
	}
	info, errno := n.tree.stat(ctx, n.path)
	switch {
	case errno != 0:
		return 0, errno
	case name == StaleAttribute:
		return fit(dest, strconv.FormatBool(info.GetStale()))
	case len(info.GetOrigins()) == 0:
		return 0, 0 // a directory above the places of origins
	}
	return fit(dest, info.GetOrigins()[0])
}

// Listxattr implements fs.NodeListxattrer.
func (n *node) Listxattr(_ context.Context, dest []byte) (uint32, syscall.Errno) {
	return fit(dest, OriginAttribute+"\x00"+StaleAttribute+"\x00")
}

func fit(dest []byte, value string) (uint32, syscall.Errno) {
	if copy(dest, value) < len(value) {
		return uint32(len(value)), syscall.ERANGE
	}
	return uint32(len(value)), 0
}

// Statfs describes a full disk of 1 TiB. The tree has no size, but Samba takes none for an error.
func (n *node) Statfs(_ context.Context, out *fuse.StatfsOut) syscall.Errno {
	const block = 4096
	*out = fuse.StatfsOut{Bsize: block, Frsize: block, Blocks: 1 << 40 / block, NameLen: 255}
	return 0
}
