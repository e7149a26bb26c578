package mount

import (
	"context"
	"errors"
	"syscall"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quorate/clock"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	// leastPause and mostPause lie between two rounds over all members.
	leastPause = 50 * time.Millisecond
	mostPause  = time.Second
	// signalGrace is how long a call goes on after its caller got a signal. Few programs expect EINTR
	// from a file, and many get signals all the time; but Ctrl-C must end a long pause.
	signalGrace = 2 * time.Second

	reasonNotProven   = "ABSENCE_NOT_PROVEN"
	reasonUnavailable = "ORIGINS_UNAVAILABLE"
)

var errnos = map[string]syscall.Errno{
	"FILE_NOT_FOUND":    syscall.ENOENT,
	reasonNotProven:     syscall.ENOENT,
	"INVALID_ARGUMENT":  syscall.ENOENT, // no file has such a name
	"PERMISSION_DENIED": syscall.EACCES,
	"VERSION_CHANGED":   syscall.ESTALE,
	"IS_DIRECTORY":      syscall.EISDIR,
	"NOT_A_DIRECTORY":   syscall.ENOTDIR,
}

func reasonOf(err error) string {
	for _, detail := range status.Convert(err).Details() {
		if info, ok := detail.(*errdetails.ErrorInfo); ok {
			return info.GetReason()
		}
	}
	return ""
}

// worthAnother says whether another member, or a later attempt, may do better.
func worthAnother(err error) bool {
	switch status.Code(err) {
	case codes.Unavailable:
		// Programs look for many files that are not there, and must not wait for each.
		return reasonOf(err) != reasonNotProven
	case codes.DeadlineExceeded, codes.Canceled, codes.ResourceExhausted, codes.Unimplemented:
		return true
	case codes.Internal:
		return reasonOf(err) == "" // a stream that was reset
	}
	return false
}

// attempt is a call to one member. It returns when ctx ends.
type attempt func(ctx context.Context, member quoratev1.FileServiceClient) error

// ask makes attempts for a request of the kernel, which is done when its caller gets a signal.
func (t *tree) ask(request context.Context, path string, try attempt) syscall.Errno {
	ctx, cancel := context.WithTimeout(t.ctx, t.Patience)
	defer cancel()
	defer context.AfterFunc(request, func() {
		_ = clock.Sleep(ctx, signalGrace)
		cancel()
	})()
	err := t.persist(ctx, try)
	var errno syscall.Errno
	if err == nil || errors.As(err, &errno) {
		return errno
	}
	if errno, ok := errnos[reasonOf(err)]; ok {
		return errno
	}
	if t.ctx.Err() != nil {
		return syscall.ENOTCONN
	}
	if errors.Is(ctx.Err(), context.Canceled) {
		return syscall.EINTR
	}
	t.Logger.Warn("input/output error", "path", path, "error", err)
	return syscall.EIO
}

// persist goes round the members until one answers or ctx ends. A member that finds the origins
// unavailable has waited for them already, so that is final once all others were asked too.
func (t *tree) persist(ctx context.Context, try attempt) error {
	members := uint64(len(t.Members))
	// One that is there and says nothing must leave time for another: 35 s of the default 50, as a
	// member waits 30 s for an origin.
	limit := t.Patience
	if members > 1 {
		limit = t.Patience / 10 * 7
	}
	for rest := leastPause; ; rest = min(2*rest, mostPause) {
		var err, unavailable error
		first := t.asked.Load()
		for at := first; at < first+members; at++ {
			one, cancel := context.WithTimeout(ctx, limit)
			err = try(one, t.Members[at%members])
			cancel()
			if err == nil || !worthAnother(err) || ctx.Err() != nil {
				return err
			}
			if reasonOf(err) == reasonUnavailable {
				unavailable = err
			}
			t.asked.CompareAndSwap(at, at+1)
		}
		if unavailable != nil {
			return unavailable
		}
		if clock.Sleep(ctx, rest) != nil {
			return err
		}
	}
}

func (t *tree) stat(request context.Context, path string) (info *quoratev1.FileInfo, errno syscall.Errno) {
	errno = t.ask(request, path, func(ctx context.Context, member quoratev1.FileServiceClient) error {
		answer, err := member.StatFile(ctx, &quoratev1.StatFileRequest{Path: path})
		info = answer.GetFile()
		return err
	})
	return info, errno
}
