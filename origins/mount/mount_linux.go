package mount

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"

	quoratev1 "quorate/proto/quorate/v1"
)

// believed is for how long the kernel goes by what it was told of a name.
const believed = time.Second

// tree is what all nodes of one mount share.
type tree struct {
	Config
	ctx     context.Context // ends with the mount
	mounted time.Time
	// asked counts the changes of member; the one at that place in the ring is asked.
	asked       atomic.Uint64
	generations atomic.Uint64
	repeats     repeats
}

// Serve mounts, calls ready, and returns when ctx has ended and it has unmounted, or somebody else
// has. Files that are still open then fail.
func Serve(ctx context.Context, cfg Config, ready func()) error {
	if len(cfg.Members) == 0 {
		return errors.New("there is no member to ask: name one")
	}
	cfg.Path, cfg.Patience = cmp.Or(cfg.Path, "/"), cmp.Or(cfg.Patience, DefaultPatience)
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	dir, err := mountPoint(cfg.Dir)
	if err != nil {
		return err
	}
	fusermount, err := exec.LookPath("fusermount3")
	if err != nil {
		return fmt.Errorf("FUSE is not on this system: install the package fuse3: %w", err)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	t := &tree{Config: cfg, ctx: ctx, mounted: time.Now()}
	root, err := t.root()
	if err != nil {
		return err
	}
	server, err := fs.Mount(dir, root, t.options(root))
	if err != nil {
		return fmt.Errorf("mount at %s, which takes /dev/fuse and, to allow others, root or "+
			"user_allow_other in /etc/fuse.conf: %w", dir, err)
	}
	unmounted := make(chan struct{})
	go func() {
		server.Wait()
		close(unmounted)
	}()
	ready()
	select {
	case <-unmounted:
		return nil
	case <-ctx.Done():
	}
	// Lazily, or else one shell that stands in the directory would leave a dead mount behind.
	if out, err := exec.Command(fusermount, "-u", "-z", dir).CombinedOutput(); err != nil {
		select {
		case <-unmounted:
		default:
			return fmt.Errorf("unmount %s: %w: %s", dir, err, bytes.TrimSpace(out))
		}
	}
	return nil
}

// mountPoint returns the real path of a directory that may be mounted on.
func mountPoint(dir string) (string, error) {
	f, err := os.OpenFile(dir, os.O_RDONLY|syscall.O_DIRECTORY, 0)
	if err == nil {
		_, err = f.Readdirnames(1)
		_ = f.Close()
	}
	switch {
	case err == nil:
		return "", fmt.Errorf("%s is not empty: mount on an empty directory", dir)
	case errors.Is(err, syscall.ENOTCONN):
		return "", fmt.Errorf("%s has a mount whose process is gone: run fusermount3 -uz on it", dir)
	case !errors.Is(err, io.EOF):
		return "", fmt.Errorf("%w: mount on an empty directory", err)
	}
	if dir, err = filepath.Abs(dir); err != nil {
		return "", err
	}
	return filepath.EvalSymlinks(dir)
}

// root asks each member once at most: who starts a mount wants to hear of a wrong address now.
func (t *tree) root() (*node, error) {
	var err error
	for i, member := range t.Members {
		ctx, cancel := context.WithTimeout(t.ctx, t.Patience)
		var answer *quoratev1.StatFileResponse
		answer, err = member.StatFile(ctx, &quoratev1.StatFileRequest{Path: t.Path})
		cancel()
		if err == nil && !answer.GetFile().GetDirectory() {
			return nil, fmt.Errorf("the path %q is a file: mount a directory", t.Path)
		}
		if err == nil {
			t.asked.Store(uint64(i))
			return newNode(t, answer.GetFile()), nil
		}
		if !worthAnother(err) {
			break
		}
	}
	return nil, err
}

func (t *tree) options(root *node) *fs.Options {
	logger := slog.NewLogLogger(t.Logger.Handler(), slog.LevelWarn)
	return &fs.Options{
		MountOptions: fuse.MountOptions{
			FsName: "quorate", Name: "quorate", Options: []string{"ro"}, AllowOther: t.AllowOther,
			// Reads come in order, so that one stream serves them. That stream is what reads ahead.
			SyncRead: true, MaxWrite: 1 << 20, MaxReadAhead: 128 << 10, DisableSplice: true,
			// The pages of an inode are those of its version, whatever its time says.
			ExplicitDataCacheControl: true, Logger: logger,
		},
		EntryTimeout: new(believed), AttrTimeout: new(believed), Logger: logger,
		UID: uint32(os.Getuid()), GID: uint32(os.Getgid()),
		RootStableAttr: &fs.StableAttr{Ino: inodeNumber(root.path)},
	}
}
