package smb

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strconv"
	"sync"

	smb2 "github.com/cloudsoda/go-smb2"

	"quorate/origins/driver"
	"quorate/origins/drivers/pool"
)

// listBatch is how many entries are handed on at a time.
const listBatch = 1000

// reparseTagDFS marks a directory that is a DFS link ([MS-FSCC] 2.1.2.1).
const reparseTagDFS = 0x8000000A

type session struct {
	user  *smb2.Session
	share *smb2.Share
	root  string
	// credits keeps reads from taking the credits that a listing needs: the library asks for 1 MiB
	// of entries however few it has left, and the server refuses that.
	credits sync.RWMutex
}

// Stat looks at each element of the path, since a server follows junctions without saying so.
func (s *session) Stat(ctx context.Context, name string) (driver.Entry, error) {
	if name == "" {
		info, err := s.share.Stat(s.root)
		if err != nil {
			return driver.Entry{}, classify(err, s.root)
		}
		return describe(info)
	}
	return pool.StatEach(ctx, name, func(at string) (driver.Entry, error) {
		info, err := s.share.Lstat(driver.Join(s.root, at))
		if err != nil {
			return driver.Entry{}, classify(err, at)
		}
		return describe(info)
	})
}

func describe(info fs.FileInfo) (driver.Entry, error) {
	stat := info.Sys().(*smb2.FileStat)
	entry := driver.Entry{Name: info.Name(), Directory: info.IsDir(), Version: driver.Version{Modified: info.ModTime()}}
	switch {
	case stat.ReparsePointTag == reparseTagDFS:
		return driver.Entry{}, fmt.Errorf("%w: %q %s", driver.ErrDenied, info.Name(), isDFS)
	case info.Mode().IsRegular() && info.Size() >= 0:
		// Windows moves the time of change also where a copy sets the time of writing back.
		entry.Size, entry.Tag = info.Size(), strconv.FormatInt(stat.ChangeTime.UnixNano(), 10)
	case !info.IsDir():
		return driver.Entry{}, fmt.Errorf("%w: %q is no regular file or directory", driver.ErrDenied, info.Name())
	}
	return entry, nil
}

func (s *session) List(_ context.Context, dir string, each func([]driver.Entry) error) error {
	f, err := s.share.Open(driver.Join(s.root, dir))
	if err != nil {
		return classify(err, dir)
	}
	defer f.Close() //nolint:errcheck // Nothing was written.
	for {
		s.credits.Lock()
		infos, err := f.Readdir(listBatch)
		s.credits.Unlock()
		// The top of a volume has no "." and "..", so an empty one has no first entry.
		if errors.Is(err, io.EOF) || status(err) == statusNoSuchFile {
			return nil
		}
		if err != nil {
			return classify(err, dir)
		}
		entries := make([]driver.Entry, 0, len(infos))
		for _, info := range infos {
			if entry, err := describe(info); err == nil {
				entries = append(entries, entry)
			}
		}
		if err := each(entries); err != nil {
			return err
		}
	}
}

func (s *session) Open(name string) (pool.File, error) {
	f, err := s.share.Open(driver.Join(s.root, name))
	if err != nil {
		return nil, classify(err, name)
	}
	return file{f, name, s}, nil
}

func (s *session) Ping() error {
	if err := s.user.Echo(); err != nil {
		return classify(err, "")
	}
	return nil
}

type file struct {
	*smb2.File
	name    string
	session *session
}

func (f file) ReadAt(p []byte, offset int64) (int, error) {
	f.session.credits.RLock()
	defer f.session.credits.RUnlock()
	n, err := f.File.ReadAt(p, offset)
	if err == nil || errors.Is(err, io.EOF) {
		return n, err
	}
	return n, classify(err, f.name)
}
