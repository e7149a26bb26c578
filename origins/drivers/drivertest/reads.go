package drivertest

import (
	"bytes"
	"errors"
	"os"
	"sync"
	"time"

	"quorate/origins/driver"
)

func ranges(s *suite) {
	const size = 3<<20 + 17
	data := content(1, size)
	s.write("ranges/file", data)
	version := s.version("ranges/file")
	for _, r := range [][2]int{
		{0, size}, {0, 1}, {1, 1}, {size - 1, 1}, {0, 0}, {5, 0}, {size, 0}, {1, size - 1}, {0, size - 1},
		{32<<10 - 1, 2}, {0, 64 << 10}, {1 << 20, 1 << 20}, {1<<20 - 1, 1<<20 + 2}, {3 << 20, 17},
	} {
		s.reads("ranges/file", version, int64(r[0]), data[r[0]:r[0]+r[1]])
	}
	s.write("ranges/empty", nil)
	s.reads("ranges/empty", s.version("ranges/empty"), 0, nil)
}

func farEnd(s *suite) {
	const size int64 = 5 << 30
	data := content(1, 4096)
	offsets := []int64{1<<31 - 2048, 1<<32 - 2048, size - 4096}
	f, err := os.Create(s.file("sparse"))
	s.must(err)
	defer func() { s.must(os.Remove(f.Name())) }()
	for _, offset := range offsets {
		_, err := f.WriteAt(data, offset)
		s.must(err)
	}
	s.must(f.Close())
	s.stamp("sparse", written)
	version := s.version("sparse")
	if listed := s.entries("")["sparse"]; version.Size != size || listed.Size != size {
		s.Fatalf("the size is %d, and %d in a listing, want %d", version.Size, listed.Size, size)
	}
	for _, offset := range offsets {
		s.reads("sparse", version, offset, data)
	}
	s.reads("sparse", version, size-8192, append(make([]byte, 4096), data...))
}

// change is a way in which a file of some size gets another version.
type change struct {
	name    string
	inPlace bool
	make    func(s *suite, path string, size int64)
}

var changes = []change{
	{"replaced", false, func(s *suite, path string, size int64) {
		s.must(os.WriteFile(s.file(path+".new"), content(99, int(size)), 0o644))
		s.must(os.Rename(s.file(path+".new"), s.file(path)))
		s.stamp(path, written.Add(time.Hour))
	}},
	{"overwritten", true, func(s *suite, path string, size int64) {
		f, err := os.OpenFile(s.file(path), os.O_WRONLY, 0)
		s.must(err)
		_, err = f.WriteAt(content(99, 8), size-8)
		s.must(errors.Join(err, f.Close()))
		s.stamp(path, written.Add(time.Hour))
	}},
	{"grown", true, func(s *suite, path string, size int64) {
		s.must(os.Truncate(s.file(path), size+1))
		s.stamp(path, written)
	}},
	{"cut", true, func(s *suite, path string, _ int64) {
		s.must(os.Truncate(s.file(path), 1))
		s.stamp(path, written)
	}},
}

func changedBefore(s *suite) {
	for _, c := range changes {
		path := "before/" + c.name
		s.write(path, content(1, 100))
		old := s.version(path)
		s.reads(path, old, 0, content(1, 100))
		c.make(s, path, 100)
		for _, r := range [][2]int64{{0, 100}, {90, 10}, {0, 0}} {
			err := s.driver.Read(s.ctx, path, old, r[0], r[1], &bytes.Buffer{})
			s.fails("Read of a file that was "+c.name, err, driver.ErrChanged)
		}
		now, err := os.ReadFile(s.file(path))
		s.must(err)
		s.reads(path, s.version(path), 0, now)
	}
}

func changedDuring(s *suite) {
	data := content(1, large)
	for _, c := range changes {
		if s.Objects && c.inPlace {
			continue
		}
		path := "during/" + c.name
		s.write(path, data)
		version := s.version(path)
		var got bytes.Buffer
		begun, goOn, done := make(chan struct{}), make(chan struct{}), make(chan error, 1)
		pause := sync.OnceFunc(func() { close(begun); <-goOn })
		go func() {
			done <- s.driver.Read(s.ctx, path, version, 0, large, writer(func(p []byte) error {
				pause()
				got.Write(p)
				return nil
			}))
		}()
		select {
		case <-begun:
		case err := <-done:
			s.Fatalf("Read ended before its first byte: %v", err)
		}
		c.make(s, path, large)
		close(goOn)
		if err := <-done; !(s.Objects && err == nil && bytes.Equal(got.Bytes(), data)) {
			s.fails("Read of a file that is "+c.name+" meanwhile", err, driver.ErrChanged)
		}
		s.must(os.Remove(s.file(path)))
	}
}

func concurrency(s *suite) {
	const size, callers = 1 << 20, 16
	data := content(1, size)
	s.write("concurrent/file", data)
	version := s.version("concurrent/file")
	s.driver = s.open() // So that they also connect at once.
	var all sync.WaitGroup
	for i := range callers {
		all.Go(func() {
			for round := range 3 {
				offset := i*50_000 + round
				s.reads("concurrent/file", version, int64(offset), data[offset:offset+200_000])
				entry, err := s.driver.Stat(s.ctx, "concurrent/file")
				err = errors.Join(err, s.driver.List(s.ctx, "concurrent", ignore), s.driver.Check(s.ctx))
				if err != nil || !entry.Is(version) {
					s.Errorf("among %d callers: %+v, %v", callers, entry, err)
				}
			}
		})
	}
	all.Wait()
}
