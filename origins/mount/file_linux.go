package mount

import (
	"context"
	"errors"
	"io"
	"sync"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	quoratev1 "quorate/proto/quorate/v1"
)

const (
	// probeBytes is what is asked for after a seek. Only who reads beyond gets a stream to the end.
	probeBytes = 1 << 20
	// skipBytes is how far a stream is read on to get to an offset, before another is opened.
	skipBytes = 2 << 20
	// idleShare says after which share of the patience a stream that nobody reads is closed, as
	// members have only so many, and programs keep files open for days.
	idleShare = 10
)

var errMalformed = errors.New("the member sent other bytes than were asked for")

// file is an open file: one version, and at most one stream of it.
type file struct {
	node    *node
	version string
	size    int64

	mu sync.Mutex
	// data is what came last. It ends at next, where the stream goes on.
	data   []byte
	next   int64
	stream *stream
	idle   *time.Timer
	// failed is returned at once until failedUntil: the kernel repeats a read that fails, and the
	// reader shall wait only once.
	failed      syscall.Errno
	failedUntil time.Time
}

type stream struct {
	quoratev1.FileService_ReadFileClient
	member quoratev1.FileServiceClient
	cancel context.CancelFunc
	end    int64
}

var _ interface {
	fs.FileReader
	fs.FileReleaser
} = (*file)(nil)

// Read fills dest or fails: the kernel takes a short read for the end of the file.
func (f *file) Read(ctx context.Context, dest []byte, offset int64) (fuse.ReadResult, syscall.Errno) {
	f.mu.Lock()
	defer f.mu.Unlock()
	defer f.restLater()
	dest = dest[:max(0, min(int64(len(dest)), f.size-offset))]
	for rest := dest; len(rest) > 0; {
		if start := f.next - int64(len(f.data)); start <= offset && offset < f.next {
			n := copy(rest, f.data[offset-start:])
			rest, offset = rest[n:], offset+int64(n)
		} else if errno := f.fetch(ctx, offset); errno != 0 {
			return nil, errno
		}
	}
	return fuse.ReadResultData(dest), 0
}

// fetch gets the next piece on the way to an offset.
func (f *file) fetch(request context.Context, offset int64) syscall.Errno {
	if time.Now().Before(f.failedUntil) {
		return f.failed
	}
	t, end := f.node.tree, f.size
	if offset < f.next || offset > f.next+skipBytes {
		f.hangUp()
		end = min(end, offset+probeBytes)
	}
	errno := t.ask(request, f.node.path, func(ctx context.Context, member quoratev1.FileServiceClient) error {
		err := f.receive(ctx, member, offset, end)
		if err != nil {
			f.hangUp()
		}
		switch reasonOf(err) {
		case reasonNotProven:
			// The file was there, so it is this member that lacks an origin.
			st, _ := status.New(codes.Unavailable, status.Convert(err).Message()).WithDetails(&errdetails.ErrorInfo{Reason: reasonUnavailable})
			return st.Err()
		case "FILE_NOT_FOUND", "IS_DIRECTORY", "NOT_A_DIRECTORY":
			return syscall.ESTALE
		}
		return err
	})
	if errno != 0 && errno != syscall.EINTR {
		f.failed, f.failedUntil = errno, time.Now().Add(believed)
	}
	return errno
}

// receive replaces data by the next piece of the stream, which it opens if the member has none.
func (f *file) receive(ctx context.Context, member quoratev1.FileServiceClient, offset, end int64) error {
	fresh := f.stream == nil || f.stream.member != member
	var life context.Context
	if fresh {
		f.hangUp()
		f.data, f.next, f.stream = nil, offset, &stream{member: member, end: end}
		life, f.stream.cancel = context.WithCancel(f.node.tree.ctx)
	}
	s := f.stream
	// The stream outlives an attempt, unless that runs out of time.
	defer context.AfterFunc(ctx, s.cancel)()
	if fresh {
		if err := f.begin(life, offset); err != nil {
			return err
		}
	}
	message, err := s.recv()
	if err != nil {
		return err
	}
	data := message.GetData()
	left := s.end - f.next - int64(len(data))
	if len(data) == 0 || left < 0 {
		return errMalformed
	}
	if left == 0 {
		// The last bytes are held back until the member has said that all were good.
		if message, err = s.recv(); err != nil {
			return err
		} else if message.GetTrailer() == nil {
			return errMalformed
		}
		_, _ = s.Recv() // its end, so that the member does not count the call as cancelled
		f.hangUp()
	}
	f.data, f.next = data, f.next+int64(len(data))
	return nil
}

func (f *file) begin(ctx context.Context, offset int64) (err error) {
	s := f.stream
	s.FileService_ReadFileClient, err = s.member.ReadFile(ctx, &quoratev1.ReadFileRequest{
		Path: f.node.path, Version: f.version, Offset: offset, Length: s.end - offset,
		RefuseStale: f.node.tree.RefuseStale,
	})
	if err != nil {
		return err
	}
	message, err := s.recv()
	if err == nil && message.GetFile().GetSize() != f.size {
		return syscall.ESTALE
	}
	return err
}

// recv is for a message that must come.
func (s *stream) recv() (*quoratev1.ReadFileResponse, error) {
	message, err := s.Recv()
	if errors.Is(err, io.EOF) {
		err = status.Error(codes.Unavailable, "the member ended the stream early")
	}
	return message, err
}

func (f *file) hangUp() {
	if f.stream != nil {
		f.stream.cancel()
		f.stream = nil
	}
}

func (f *file) restLater() {
	after := f.node.tree.Patience / idleShare
	if f.idle == nil {
		f.idle = time.AfterFunc(after, f.rest)
	}
	f.idle.Reset(after)
}

// rest gives up the stream and the memory of a file that nobody reads.
func (f *file) rest() {
	if f.mu.TryLock() {
		defer f.mu.Unlock()
		f.hangUp()
		f.data = nil
	}
}

// Release implements fs.FileReleaser.
func (f *file) Release(context.Context) syscall.Errno {
	f.mu.Lock()
	f.hangUp()
	if f.idle != nil {
		f.idle.Stop()
	}
	f.mu.Unlock()
	f.node.mu.Lock()
	defer f.node.mu.Unlock()
	f.node.opens--
	return 0
}
