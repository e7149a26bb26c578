package pool

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"

	"quorate/origins/driver"
)

// Session is a connection that is logged in, for concurrent use. Its paths have passed
// driver.CheckPath, and its errors wrap a class of package driver, or ErrBroken. A method may block
// until the connection is closed; it looks at its context between requests.
type Session interface {
	// Stat describes a regular file or directory within the root. It need not set the name.
	Stat(ctx context.Context, path string) (driver.Entry, error)
	// List lists what Stat has called a directory, in batches.
	List(ctx context.Context, dir string, each func([]driver.Entry) error) error
	// Open opens what Stat has called a file. ReadAt may be called concurrently, and returns io.EOF
	// itself where the file ends early.
	Open(path string) (File, error)
	// Ping asks for any answer.
	Ping() error
}

// File is an open file of a Session.
type File interface {
	io.ReaderAt
	io.Closer
}

// A read has up to readAhead pieces under way.
const (
	pieceBytes = 256 << 10
	readAhead  = 4
)

var pieces = sync.Pool{New: func() any { return new([pieceBytes]byte) }}

// call is the side of a call that may be left behind.
type call struct {
	Session
	// ctx ends when the caller has returned.
	ctx   context.Context
	steps chan func() error
	taken chan struct{}
}

// inCaller has the caller run step, so that nothing of the caller's is used after it has returned.
// If step fails, the caller returns its error.
func (c *call) inCaller(step func() error) error {
	select {
	case c.steps <- step:
		<-c.taken
	case <-c.ctx.Done():
	}
	return c.ctx.Err()
}

// do runs work on a connection, and waits for it while ctx lasts and the pool is open.
func (p *pool) do(ctx context.Context, path string, work func(*call) error) error {
	if err := driver.CheckPath(path); err != nil {
		return err
	}
	conn, err := p.acquire(ctx)
	if err != nil {
		return err
	}
	workCtx, cancel := context.WithCancel(context.Background())
	c := &call{conn.session, workCtx, make(chan func() error), make(chan struct{})}
	done := make(chan error, 1)
	count := &conn.awaited // The one that has this call, until the work ends.
	go func() {
		err := c.explain(path, work(c))
		if errors.Is(err, ErrBroken) {
			conn.close()
		}
		p.recount(&count, nil)
		done <- err
	}()
	defer func() {
		cancel()
		close(c.taken)
		p.recount(&count, &conn.abandoned)
	}()
	for {
		select {
		case err := <-done:
			if err != nil && p.ended(ctx) != nil {
				return p.ended(ctx)
			}
			return err
		case step := <-c.steps:
			if err := p.ended(ctx); err != nil {
				return err
			}
			if err := step(); err != nil {
				return err
			}
			c.taken <- struct{}{}
		case <-ctx.Done():
			return ctx.Err()
		case <-p.ctx.Done():
			return p.ended(ctx)
		}
	}
}

// recount moves a call that still runs from one count to another, or to none.
func (p *pool) recount(from **int, to *int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if *from == nil {
		return
	}
	**from--
	if *from = to; to != nil {
		*to++
	}
}

// explain keeps a root that is missing from passing for a file that is.
func (c *call) explain(path string, err error) error {
	if errors.Is(err, driver.ErrNotFound) || path == "" && errors.Is(err, driver.ErrDenied) {
		if rootErr := c.checkRoot(); rootErr != nil {
			return rootErr
		}
	}
	return err
}

func (c *call) checkRoot() error {
	root, err := c.Stat(c.ctx, "")
	switch {
	case errors.Is(err, driver.ErrNotFound), errors.Is(err, driver.ErrDenied):
		return fmt.Errorf("%w: the origin's path: %s", driver.ErrUnreachable, err.Error())
	case err == nil && !root.Directory:
		return fmt.Errorf("%w: the origin's path is no directory", driver.ErrUnreachable)
	}
	return err
}

// Check implements driver.Driver.
func (p *pool) Check(ctx context.Context) error { return p.do(ctx, "", (*call).checkRoot) }

// Stat implements driver.Driver.
func (p *pool) Stat(ctx context.Context, path string) (driver.Entry, error) {
	if path == "" {
		return driver.Entry{Directory: true}, p.Check(ctx)
	}
	var entry driver.Entry
	if err := p.do(ctx, path, func(c *call) (err error) {
		entry, err = c.Stat(c.ctx, path)
		return err
	}); err != nil {
		return driver.Entry{}, err
	}
	_, entry.Name = driver.Split(path)
	return entry, nil
}

// List implements driver.Driver.
func (p *pool) List(ctx context.Context, dir string, each func(driver.Entry) error) error {
	return p.do(ctx, dir, func(c *call) error {
		if entry, err := c.Stat(c.ctx, dir); err != nil {
			return err
		} else if !entry.Directory {
			return fmt.Errorf("%w: %q is no directory", driver.ErrNotFound, dir)
		}
		return c.List(c.ctx, dir, func(batch []driver.Entry) error {
			return c.inCaller(func() error {
				for _, entry := range batch {
					if err := p.ended(ctx); err != nil {
						return err
					}
					if driver.CheckName(entry.Name) != nil {
						continue
					}
					if err := each(entry); err != nil {
						return err
					}
				}
				return nil
			})
		})
	})
}

// Read implements driver.Driver.
func (p *pool) Read(ctx context.Context, path string, want driver.Version, offset, length int64, w io.Writer) error {
	return p.do(ctx, path, func(c *call) error {
		if err := c.has(path, want); err != nil || length == 0 {
			return err
		}
		f, err := c.Open(path)
		if err != nil {
			return err
		}
		err = c.copy(w, f, offset, length)
		_ = f.Close() // Nothing was written, and a lost connection shows below.
		if err != nil && !errors.Is(err, driver.ErrCorrupt) {
			return err
		}
		switch after := c.has(path, want); {
		case errors.Is(after, driver.ErrNotFound), errors.Is(after, driver.ErrDenied):
			return fmt.Errorf("%w: %q went away while it was read", driver.ErrChanged, path)
		case after != nil:
			return after
		}
		return err
	})
}

func (c *call) has(path string, want driver.Version) error {
	entry, err := c.Stat(c.ctx, path)
	if err == nil && (entry.Directory || !entry.Is(want)) {
		return fmt.Errorf("%w: %q has another version", driver.ErrChanged, path)
	}
	return err
}

type piece struct {
	buffer *[pieceBytes]byte
	size   int
	done   chan error
}

// copy writes a range in order, and asks for the next pieces meanwhile.
func (c *call) copy(w io.Writer, f File, offset, length int64) (err error) {
	var ahead []piece
	for end := offset + length; ; {
		for ; err == nil && offset < end && len(ahead) < readAhead; offset += pieceBytes {
			p := piece{pieces.Get().(*[pieceBytes]byte), int(min(pieceBytes, end-offset)), make(chan error, 1)}
			ahead = append(ahead, p)
			go func(offset int64) { p.done <- fill(f, p.buffer[:p.size], offset) }(offset)
		}
		if len(ahead) == 0 {
			return err
		}
		p := ahead[0]
		ahead = ahead[1:]
		if readErr := <-p.done; err == nil {
			err = readErr
		}
		if err == nil {
			err = c.inCaller(func() error {
				_, err := w.Write(p.buffer[:p.size])
				return err
			})
		}
		pieces.Put(p.buffer)
	}
}

// fill asks again after a short answer, which the libraries take for the end of the file.
func fill(f File, p []byte, offset int64) error {
	for len(p) > 0 {
		n, err := f.ReadAt(p, offset)
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		if n == 0 {
			return fmt.Errorf("%w: the file has no byte at %d, within its size", driver.ErrCorrupt, offset)
		}
		p, offset = p[n:], offset+int64(n)
	}
	return nil
}
