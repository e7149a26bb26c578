package sftp

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"strings"
	"time"

	"github.com/pkg/sftp"

	"quorate/origins/driver"
	"quorate/origins/drivers/pool"
)

type session struct {
	client *sftp.Client
	root   string
}

// Stat looks at each element of the path, since not every server resolves links when asked to.
func (s *session) Stat(ctx context.Context, name string) (driver.Entry, error) {
	if name == "" {
		info, err := s.client.Stat(s.root)
		if err != nil {
			return driver.Entry{}, classify(err, s.root)
		}
		return describe(info)
	}
	return pool.StatEach(ctx, name, func(at string) (driver.Entry, error) {
		info, err := s.client.Lstat(path.Join(s.root, at))
		if err != nil {
			return driver.Entry{}, classify(err, at)
		}
		return s.follow(at, info)
	})
}

// follow describes a file, or what it leads to if it is a link that stays under the root.
func (s *session) follow(name string, info fs.FileInfo) (driver.Entry, error) {
	if info.Mode()&fs.ModeSymlink == 0 {
		return describe(info)
	}
	root, err := s.client.RealPath(s.root)
	if err != nil {
		return driver.Entry{}, classify(err, s.root)
	}
	target, err := s.client.RealPath(path.Join(s.root, name))
	if err == nil && strings.HasPrefix(path.Clean(target)+"/", strings.TrimSuffix(root, "/")+"/") {
		if info, err = s.client.Lstat(target); err == nil {
			return describe(info) // Still a link if the server resolves none, and so denied.
		}
	}
	if err != nil {
		if err = classify(err, name); errors.Is(err, pool.ErrBroken) {
			return driver.Entry{}, err
		}
	}
	// One answer for both, which tells nothing of what is outside.
	return driver.Entry{}, fmt.Errorf("%w: %q is a link to nothing, or out of the origin", driver.ErrDenied, name)
}

func describe(info fs.FileInfo) (driver.Entry, error) {
	switch {
	case info.IsDir():
		return driver.Entry{Directory: true, Version: driver.Version{Modified: info.ModTime()}}, nil
	case info.Mode().IsRegular() && info.Size() >= 0:
		return driver.Entry{Version: driver.Version{Size: info.Size(), Modified: info.ModTime()}}, nil
	}
	return driver.Entry{}, fmt.Errorf("%w: %q is no regular file or directory", driver.ErrDenied, info.Name())
}

func (s *session) List(ctx context.Context, dir string, each func([]driver.Entry) error) error {
	// The library forgets the handle if it is cancelled while the directory opens: give that time.
	late, cancel := context.WithCancel(context.Background())
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(pool.StuckAfter, cancel) })()
	infos, err := s.client.ReadDirContext(late, path.Join(s.root, dir))
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err != nil {
		return classify(err, dir)
	}
	entries := make([]driver.Entry, 0, len(infos))
	for _, info := range infos {
		if err := ctx.Err(); err != nil {
			return err
		}
		entry, err := s.follow(driver.Join(dir, info.Name()), info)
		if errors.Is(err, driver.ErrDenied) {
			continue
		}
		if err != nil {
			return err
		}
		entry.Name = info.Name()
		entries = append(entries, entry)
	}
	return each(entries)
}

func (s *session) Open(name string) (pool.File, error) {
	f, err := s.client.Open(path.Join(s.root, name))
	if err != nil {
		return nil, classify(err, name)
	}
	return file{f, name}, nil
}

// Ping goes through SFTP, as sshd answers for itself also while the process behind it hangs.
func (s *session) Ping() error {
	_, err := s.Stat(context.Background(), "")
	return err
}

type file struct {
	*sftp.File
	name string
}

func (f file) ReadAt(p []byte, offset int64) (int, error) {
	n, err := f.File.ReadAt(p, offset)
	if err == nil || err == io.EOF { //nolint:errorlint // One that is wrapped is the connection's.
		return n, err
	}
	return n, classify(err, f.name)
}

// classify keeps the text of err and not its chain: an io.EOF in that must mean nothing to others.
func classify(err error, name string) error {
	class := pool.ErrBroken
	status, answered := errors.AsType[*sftp.StatusError](err)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("%w: %q", driver.ErrNotFound, name)
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("%w: the server refuses %q", driver.ErrDenied, name)
	case answered && status.FxCode() == sftp.ErrSSHFxBadMessage: // OpenSSH, of a name that is too long.
		class = driver.ErrNotFound
	case answered && status.FxCode() == sftp.ErrSSHFxFailure: // The protocol's one word for all else.
		class = driver.ErrCorrupt
	case answered:
		class = driver.ErrUnreachable
	}
	if answered { // Not the server's own words, as it knows the password.
		err = status.FxCode()
	} else {
		err = errors.New("no answer")
	}
	return fmt.Errorf("%w: %q: %s", class, name, err.Error())
}
