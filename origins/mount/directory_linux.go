package mount

import (
	"context"
	"path"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"

	quoratev1 "quorate/proto/quorate/v1"
)

// dots is the number of entries before the first of a listing: "." and "..".
const dots = 2

// mark says at which entry a page begins, and how it is asked for.
type mark struct {
	at    uint64
	token string
}

// directory is an open directory. It holds one page. The library makes one call at a time.
type directory struct {
	node *node
	// at is the number of the next entry.
	at uint64
	// marks has those of the pages so far, of which the last is in page; none before the first read.
	marks []mark
	page  *quoratev1.ListFilesResponse
	// last is the entry that was read last.
	last *quoratev1.FileInfo
	// failed stays until a seek, as the library loses entries if a listing goes on after an error.
	failed syscall.Errno
}

var _ interface {
	fs.FileReaddirenter
	fs.FileSeekdirer
	fs.FileLookuper
} = (*directory)(nil)

// OpendirHandle implements fs.NodeOpendirHandler.
func (n *node) OpendirHandle(context.Context, uint32) (fs.FileHandle, uint32, syscall.Errno) {
	return &directory{node: n}, 0, 0
}

// Readdirent returns the next entry, or nil at the end.
func (d *directory) Readdirent(ctx context.Context) (*fuse.DirEntry, syscall.Errno) {
	if len(d.marks) == 0 {
		if errno := d.load(ctx, mark{at: dots}); errno != 0 {
			return nil, errno
		}
	}
	if d.at < dots {
		name := ".."[:d.at+1]
		d.at++
		return &fuse.DirEntry{Name: name, Mode: fuse.S_IFDIR, Ino: inodeNumber(path.Join(d.node.path, name)), Off: d.at}, 0
	}
	for d.failed == 0 {
		// A signal does not end the wait for a later page, which could not be asked for again.
		switch here, files := d.marks[len(d.marks)-1], d.page.GetFiles(); {
		case d.at < here.at:
			d.failed = d.back(context.Background())
		case d.at < here.at+uint64(len(files)):
			d.last = files[d.at-here.at]
			d.at++
			name := path.Base(d.last.GetPath())
			return &fuse.DirEntry{Name: name, Mode: typeOf(d.last), Ino: inodeNumber(d.last.GetPath()), Off: d.at}, 0
		case d.page.GetNextPageToken() == "":
			return nil, 0
		default:
			d.failed = d.load(context.Background(), mark{here.at + uint64(len(files)), d.page.GetNextPageToken()})
		}
	}
	// The C library takes ENOENT for the end, and a part of a listing must not pass for the whole.
	if d.failed == syscall.ENOENT {
		return nil, syscall.EIO
	}
	return nil, d.failed
}

func (d *directory) load(request context.Context, m mark) syscall.Errno {
	t := d.node.tree
	return t.ask(request, d.node.path, func(ctx context.Context, member quoratev1.FileServiceClient) error {
		page, err := member.ListFiles(ctx, &quoratev1.ListFilesRequest{Path: d.node.path, PageToken: m.token, Hidden: t.Hidden})
		if err == nil {
			d.page, d.marks = page, append(d.marks, m)
		}
		return err
	})
}

// back loads the earlier page that has the next entry.
func (d *directory) back(ctx context.Context) syscall.Errno {
	all, i := d.marks, len(d.marks)-1
	for all[i].at > d.at {
		i--
	}
	d.marks = all[:i]
	errno := d.load(ctx, all[i])
	if errno != 0 {
		d.marks = all
	}
	return errno
}

// Seekdir implements fs.FileSeekdirer. A rewind sees the directory anew.
func (d *directory) Seekdir(_ context.Context, offset uint64) syscall.Errno {
	if d.at, d.failed = offset, 0; offset == 0 {
		d.marks = nil
	}
	return 0
}

// Lookup describes the entry that was just read, so that a long listing takes no call for each.
func (d *directory) Lookup(ctx context.Context, name string, out *fuse.EntryOut) (*fs.Inode, syscall.Errno) {
	if d.last == nil || path.Base(d.last.GetPath()) != name {
		return d.node.Lookup(ctx, name, out)
	}
	return d.node.child(ctx, name, d.last, out), 0
}
