package drivers

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"quorate/origins/driver"
	"quorate/origins/testbed"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

const private = "the member's own"

// machine has a member whose own files lie within the directory that it allows, as on a machine
// with one disk, and a file that is neither allowed nor forbidden.
type machine struct {
	*testing.T
	*Opener
	top string
}

func newMachine(t *testing.T) machine {
	top := t.TempDir()
	for _, name := range []string{"srv/member/data/wal/key", "srv/keys/key", "srv/etc/key", "srv/secrets/key", "other/key", "srv2/key"} {
		write(t, filepath.Join(top, name), private)
	}
	write(t, top+"/srv/files/key", "for all")
	return machine{t, &Opener{
		Directories: []string{top + "/srv"},
		Forbidden:   []string{top + "/srv/member/data", top + "/srv/keys", top + "/srv/etc/key", top + "/srv/cache/not/made/yet", ""},
		Secrets:     []Secret{{Name: "file", File: top + "/srv/secrets/key"}, {Name: "variable", Variable: "X"}},
	}, top}
}

func localAt(path string) *quoratev1.Origin {
	return &quoratev1.Origin{Type: "local", Local: &quoratev1.LocalOrigin{Path: path}}
}

func nfsAt(path string) *quoratev1.Origin {
	return &quoratev1.Origin{Type: "nfs", Nfs: &quoratev1.NfsOrigin{Path: path, Marker: "key"}}
}

func (m machine) open(origin *quoratev1.Origin) driver.Driver {
	m.Helper()
	d, err := m.Open(origin)
	must(m.T, err)
	m.Cleanup(func() { d.Close() })
	return d
}

// link makes or changes a link in one step.
func (m machine) link(name, target string) {
	must(m.T, os.Symlink(target, m.top+"/link.new"))
	must(m.T, os.Rename(m.top+"/link.new", m.top+name))
}

func read(ctx context.Context, d driver.Driver, path string) (string, error) {
	var got bytes.Buffer
	entry, err := d.Stat(ctx, path)
	if err == nil {
		err = d.Read(ctx, path, entry.Version, 0, entry.Size, &got)
	}
	return got.String(), err
}

func (m machine) serves(d driver.Driver) {
	m.Helper()
	if got, err := read(m.Context(), d, "key"); got != "for all" || err != nil {
		m.Errorf("got %q, %v", got, err)
	}
}

// refuses checks that no call of a driver tells anything.
func (m machine) refuses(d driver.Driver, says string) {
	m.Helper()
	ctx, cancel := context.WithTimeout(m.Context(), testkit.Patience)
	defer cancel()
	_, stat := d.Stat(ctx, "key")
	errs := []error{
		stat, d.Check(ctx), d.Read(ctx, "key", driver.Version{}, 0, 0, &bytes.Buffer{}),
		d.List(ctx, "", func(e driver.Entry) error { return errors.New("listed " + e.Name) }),
	}
	if n, ok := d.(driver.Notifier); ok {
		errs = append(errs, n.Notify(ctx, "", cancel, func(string) {}))
	}
	for _, err := range errs {
		if !errors.Is(err, driver.ErrUnreachable) || !strings.Contains(err.Error(), says) {
			m.Errorf("got %v, want a refusal with %q", err, says)
		}
	}
}

const outOfBounds, own = "origins.directories", "member's own"

var forbiddenRoots = map[string]string{
	"": outOfBounds, "/other": outOfBounds, "/srv2": outOfBounds, "/srv/files/../../other": outOfBounds,
	"/srv": own, "/srv/": own, "/srv/files/..": own, "/srv/keys": own, "/srv//keys/.": own, "/srv/etc": own, "/srv/secrets": own,
	"/srv/member": own, "/srv/member/data": own, "/srv/member/data/wal": own, "/srv/cache": own,
}

func TestOriginCannotNameMembersFiles(t *testing.T) {
	m := newMachine(t)
	for _, at := range []func(string) *quoratev1.Origin{localAt, nfsAt} {
		m.serves(m.open(at(m.top + "/srv/files")))
		refused := func(o *Opener, path, says string) {
			if _, err := o.Open(at(path)); err == nil || !strings.Contains(err.Error(), says) {
				t.Errorf("%q: got %v, want a refusal with %q", path, err, says)
			}
		}
		for path, says := range forbiddenRoots {
			refused(m.Opener, m.top+path, says)
		}
		refused(m.Opener, "/", outOfBounds)
		refused(m.Opener, "", "not absolute")
		refused(m.Opener, "srv/files", "not absolute")
		refused(&Opener{}, m.top+"/srv/files", outOfBounds)
		for _, path := range []string{"/", "/proc", "/proc/self/root" + m.top, "/sys/kernel", "/dev", "/dev/fd"} {
			refused(&Opener{Directories: []string{"/"}}, path, "no setting allows")
		}
	}
}

func TestLinkCannotLeadOriginToMembersFiles(t *testing.T) {
	m := newMachine(t)
	must(t, os.Mkdir(m.top+"/srv/cache", 0o755))
	for _, d := range []driver.Driver{m.open(localAt(m.top + "/srv/link")), m.open(nfsAt(m.top + "/srv/link"))} {
		for path, says := range forbiddenRoots {
			m.link("/srv/link", "files")
			m.serves(d)
			m.link("/srv/link", m.top+path)
			m.refuses(d, says)
		}
		m.link("/srv/link", "/proc/self/root"+m.top+"/srv/keys")
		m.refuses(d, own)
	}
	m.link("/srv/link", "..")
	m.refuses(m.open(localAt(m.top+"/srv/link/other")), outOfBounds)

	m.link("/srv/link", "/proc/self")
	m.Opener = &Opener{Directories: []string{"/"}}
	m.refuses(m.open(localAt(m.top+"/srv/link")), "no setting allows")
}

func TestLinksOfMembersSettingsAreResolved(t *testing.T) {
	m := newMachine(t)
	m.link("/allowed", "srv")
	m.link("/tls", "srv/keys")
	m.link("/var", "other")
	t.Chdir(m.top)
	m.Opener = &Opener{Directories: []string{"allowed"}, Forbidden: []string{"tls", "var/not/made/yet"}}
	files := m.open(localAt(m.top + "/allowed/files"))
	m.serves(files)
	m.refuses(m.open(localAt(m.top+"/allowed/keys")), own)

	// The member's files move into an origin that is in use.
	m.link("/var", "srv/files")
	m.refuses(files, own)
	m.link("/var", "other")
	m.serves(files)
	must(t, os.Rename(m.top+"/srv/keys", m.top+"/srv/files/keys"))
	m.link("/tls", "srv/files/keys")
	m.refuses(files, own)
}

func TestNothingInOriginLeadsToMembersFiles(t *testing.T) {
	m := newMachine(t)
	m.link("/srv/files/relative", "../keys/key")
	m.link("/srv/files/absolute", m.top+"/srv/keys/key")
	m.link("/srv/files/directory", "../keys")
	for _, dir := range []string{"keys", "etc", "secrets"} {
		must(t, os.Link(m.top+"/srv/"+dir+"/key", m.top+"/srv/files/hard-"+dir))
	}
	for i := range maxOwnFiles - 1 {
		write(t, fmt.Sprint(m.top, "/srv/keys/", i), private)
	}
	must(t, os.Link(m.top+"/srv/files/key", m.top+"/srv/files/hard"))
	for _, d := range []driver.Driver{m.open(localAt(m.top + "/srv/files")), m.open(nfsAt(m.top + "/srv/files"))} {
		m.serves(d)
		for _, path := range []string{
			"../keys/key", m.top + "/srv/keys/key", `..\keys\key`, "relative", "absolute", "directory/key",
			"hard-keys", "hard-etc", "hard-secrets",
		} {
			if got, err := read(t.Context(), d, path); got != "" || !errors.Is(err, driver.ErrDenied) {
				t.Errorf("%s: got %q, %v", path, got, err)
			}
		}
	}
}

func TestLinkThatFlipsGivesNothingAway(t *testing.T) {
	m := newMachine(t)
	d := m.open(localAt(m.top + "/srv/link"))
	ctx, cancel := context.WithCancel(t.Context())
	var flipper sync.WaitGroup
	defer flipper.Wait()
	defer cancel()
	flipper.Go(func() {
		for ctx.Err() == nil {
			m.link("/srv/link", "files")
			m.link("/srv/link", "../other")
		}
	})
	for served, refused := 0, 0; served < 300 || refused < 300; {
		switch entry, err := d.Stat(ctx, "key"); {
		case err != nil:
			refused++
		case entry.Size == int64(len(private)):
			t.Fatal("the file outside was described")
		default:
			served++
		}
	}
}

func TestRootThatIsFIFOIsRefused(t *testing.T) {
	m := newMachine(t)
	must(t, syscall.Mkfifo(m.top+"/srv/fifo", 0o644))
	m.refuses(m.open(localAt(m.top+"/srv/fifo")), "not a directory")
}

func TestDeadMountHoldsUpNothingElse(t *testing.T) {
	m := newMachine(t)
	mount := testbed.StartFUSE(t, m.top+"/srv/files")
	m.Directories = append([]string{mount.Path}, m.Directories...)
	mount.Hang()
	dead := m.open(nfsAt(mount.Path))
	m.serves(m.open(localAt(m.top + "/srv/files")))
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	if err := dead.Check(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v", err)
	}
	mount.Resume()
	m.serves(dead)
}
