// Package drivertest is the conformance suite that every driver passes: a test for each sentence
// of driver.Driver's comments. The storage under test serves a directory of this machine, which
// the suite fills and changes itself. No product code imports it.
package drivertest

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"quorate/origins/driver"
	"quorate/testkit"
)

// Subject is a driver with its storage. Only Dir and Open are required.
type Subject struct {
	// Dir is an empty directory, which is the origin's root. The suite also writes beside it, to
	// have something outside the root, so its parent is the test's own too.
	Dir string
	// Open makes a driver. The suite closes it.
	Open func() (driver.Driver, error)
	// Stop takes the storage away, and Start brings it back at the same address.
	Stop, Start func()
	// Hang has the storage answer nothing, old connections and new, until Resume.
	Hang, Resume func()
	// Written is told the absolute name of each file that the suite has written, for a server that
	// keeps records of its own, such as ETags. One of the files has 5 GiB.
	Written func(file string)
	// Secrets are texts that no error may hold.
	Secrets []string

	// Clock is the step of the storage's times, if it is coarser than a microsecond.
	Clock time.Duration
	// Objects says that the storage has neither links, FIFOs and devices nor empty directories, and
	// replaces files whole, so that a read that has begun may end with the bytes it began with.
	Objects bool
	// HidesSpecialFiles says that the server itself calls links out of the root, FIFOs and devices
	// missing, so that the driver can't know that they are to be denied.
	HidesSpecialFiles bool
	// EmptySpecialFiles says that the server shows FIFOs and devices as empty files, as Samba does.
	EmptySpecialFiles bool
	// WindowsNames says that the storage has no names with characters that Windows forbids.
	WindowsNames bool
}

// Run tests the subject. Each test has a driver of its own, and they run one after the other.
func Run(t *testing.T, subject Subject) {
	for _, test := range []struct {
		name string
		run  func(*suite)
	}{
		{"EmptyRoot", emptyRoot}, // First, before anything is written.
		{"Stat", stat},
		{"List", list},
		{"ListOfManyEntries", listMany},
		{"Names", names},
		{"NotFound", notFound},
		{"Ranges", ranges},
		{"FarEndOfSparseFile", farEnd},
		{"ChangedBeforeRead", changedBefore},
		{"ChangedDuringRead", changedDuring},
		{"RefusedPaths", refusedPaths},
		{"LinksOutOfRoot", linksOut},
		{"LinksWithinRoot", linksWithin},
		{"SpecialFiles", specialFiles},
		{"ErrorsOfCaller", callersErrors},
		{"EndedContext", endedContext},
		{"Concurrency", concurrency},
		{"MissingRoot", missingRoot},
		{"UnreachableAndBack", unreachable},
		{"Hang", hang},
		{"Close", closing},
		{"Notify", notify},
	} {
		t.Run(test.name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 2*testkit.Patience)
			defer cancel()
			s := &suite{T: t, Subject: subject, ctx: ctx}
			s.driver = s.open()
			test.run(s)
		})
	}
}

// suite is one test of a subject.
type suite struct {
	*testing.T
	Subject
	ctx    context.Context
	driver driver.Driver
}

// written is the time of every file, unless a test changes it.
var written = time.Date(2024, 5, 6, 7, 8, 9, 123456000, time.UTC)

// large is more than the buffers between a server and a driver hold.
const large = 24 << 20

func (s *suite) open() driver.Driver {
	s.Helper()
	d, err := s.Open()
	s.must(err)
	s.Cleanup(func() { _ = d.Close() })
	return d
}

func (s *suite) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

// file returns the name on this machine of a path of the origin.
func (s *suite) file(path string) string { return filepath.Join(s.Dir, filepath.FromSlash(path)) }

func (s *suite) write(path string, data []byte) {
	s.Helper()
	s.must(os.MkdirAll(filepath.Dir(s.file(path)), 0o755))
	s.must(os.WriteFile(s.file(path), data, 0o644))
	s.stamp(path, written)
}

// stamp ends the writing of a file.
func (s *suite) stamp(path string, modified time.Time) {
	s.Helper()
	s.must(os.Chtimes(s.file(path), modified, modified))
	if s.Written != nil {
		s.Written(s.file(path))
	}
}

// content returns bytes that differ at every offset and for every seed.
func content(seed byte, size int) []byte {
	data := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(data)
	return data
}

func (s *suite) version(path string) driver.Version {
	s.Helper()
	entry, err := s.driver.Stat(s.ctx, path)
	if err != nil {
		s.Fatalf("Stat(%q): %v", path, err)
	}
	return entry.Version
}

func (s *suite) entries(dir string) map[string]driver.Entry {
	s.Helper()
	all := map[string]driver.Entry{}
	if err := s.driver.List(s.ctx, dir, func(e driver.Entry) error {
		if _, twice := all[e.Name]; twice {
			s.Errorf("List(%q) has %q twice", dir, e.Name)
		}
		all[e.Name] = e
		return nil
	}); err != nil {
		s.Fatalf("List(%q): %v", dir, err)
	}
	return all
}

// reads checks that a range of a file has these bytes.
func (s *suite) reads(path string, version driver.Version, offset int64, want []byte) {
	s.Helper()
	var got bytes.Buffer
	if err := s.driver.Read(s.ctx, path, version, offset, int64(len(want)), &got); err != nil {
		s.Errorf("Read(%q, %d, %d): %v", path, offset, len(want), err)
	} else if !bytes.Equal(got.Bytes(), want) {
		s.Errorf("Read(%q, %d, %d) gave %d bytes, and not the file's", path, offset, len(want), got.Len())
	}
}

var classes = []error{
	driver.ErrNotFound, driver.ErrDenied, driver.ErrUnreachable,
	driver.ErrBusy, driver.ErrChanged, driver.ErrCorrupt,
}

// fails checks that an error is one of those wanted, of one class at most, and holds no secret.
func (s *suite) fails(what string, err error, wanted ...error) {
	s.Helper()
	if count(err, wanted) == 0 {
		s.Errorf("%s: got %v, want one of %q", what, err, wanted)
	}
	if count(err, classes) > 1 {
		s.Errorf("%s: %v is of several classes", what, err)
	}
	for _, secret := range s.Secrets {
		if err != nil && strings.Contains(err.Error(), secret) {
			s.Errorf("%s: the error holds a secret", what)
		}
	}
}

func count(err error, targets []error) (n int) {
	for _, target := range targets {
		if errors.Is(err, target) {
			n++
		}
	}
	return n
}

// allFail checks that Stat, List and Read of a path fail, and give nothing.
func (s *suite) allFail(ctx context.Context, path string, version driver.Version, wanted ...error) {
	s.Helper()
	_, err := s.driver.Stat(ctx, path)
	s.fails("Stat of "+path, err, wanted...)
	s.listFails(ctx, path, wanted...)
	s.readFails(ctx, path, version, wanted...)
}

func (s *suite) listFails(ctx context.Context, dir string, wanted ...error) {
	s.Helper()
	s.fails("List of "+dir, s.driver.List(ctx, dir, func(e driver.Entry) error {
		s.Errorf("List(%q) gave %q", dir, e.Name)
		return nil
	}), wanted...)
}

func (s *suite) readFails(ctx context.Context, path string, version driver.Version, wanted ...error) {
	s.Helper()
	var got bytes.Buffer
	s.fails("Read of "+path, s.driver.Read(ctx, path, version, 0, version.Size, &got), wanted...)
	if got.Len() > 0 {
		s.Errorf("Read(%q) gave %d bytes", path, got.Len())
	}
}

// writer is a function as an io.Writer.
type writer func([]byte) error

func (w writer) Write(p []byte) (int, error) {
	if err := w(p); err != nil {
		return 0, err
	}
	return len(p), nil
}

func ignore(driver.Entry) error { return nil }
