package login

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"quorate/testkit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var (
	roles = []string{"viewer", "operator"}
	ada   = User{"ada", "operator"}
)

const (
	right = "lovelace"
	home  = "192.0.2.1:40000"
)

// adaHash is made once: it takes long, most of all under the race detector.
var adaHash = sync.OnceValue(func() string { return newHash([]byte(right)).String() })

// cheapHash is what other tools might write, and fast.
func cheapHash() string { return hash{8, 1, 1, make([]byte, 8), make([]byte, 8)}.String() }

type opened struct{ *Users }

func open(t *testing.T, lines ...string) *opened {
	t.Helper()
	file := filepath.Join(t.TempDir(), "users")
	if err := os.WriteFile(file, []byte(strings.Join(lines, "\n")), 0o600); err != nil {
		t.Fatal(err)
	}
	u := &opened{}
	var err error
	if u.Users, err = Open(file, Options{Roles: roles}); err != nil {
		t.Fatal(err)
	}
	return u
}

func (u *opened) try(t *testing.T, name, password, address string, want error) {
	t.Helper()
	got, err := u.Password(name, []byte(password), address)
	if !errors.Is(err, want) || err == nil && got.Name != name {
		t.Errorf("%s from %s: %v, %v, want %v", name, address, got, err, want)
	}
}

func TestPasswords(t *testing.T) {
	u := open(t, "# People of the plant", "", "ada:operator:"+adaHash(), "bob:viewer:"+certificatePrefix+strings.Repeat("0a", 32))
	if got, err := u.Password("ada", []byte(right), home); err != nil || got != ada {
		t.Errorf("%v, %v", got, err)
	}
	u.try(t, "ada", "byron", home, ErrDenied)
	u.try(t, "bob", "", home, ErrDenied)
	u.try(t, "eve", right, home, ErrDenied)
	u.try(t, "", right, home, ErrDenied)
	u.try(t, strings.Repeat("n", MaxNameBytes+1), right, home, ErrDenied)
	u.try(t, "ada", strings.Repeat("p", MaxPasswordBytes+1), home, ErrDenied)
	if got, ok := u.Edition().Certificate(strings.Repeat("0a", 32)); !ok || got != (User{"bob", "viewer"}) {
		t.Errorf("%v, %v", got, ok)
	}
	if _, ok := u.Edition().Certificate(strings.Repeat("0b", 32)); ok {
		t.Error("an unknown certificate is somebody's")
	}
}

func TestFileIsReadAgain(t *testing.T) {
	file := filepath.Join(t.TempDir(), "below", "users")
	u, err := Open(file, Options{Roles: roles})
	if err != nil {
		t.Fatal(err)
	}
	try := func(password string, want error) {
		t.Helper()
		if _, err := u.Password("ada", []byte(password), home); !errors.Is(err, want) {
			t.Errorf("%q: %v, want %v", password, err, want)
		}
	}
	try(right, ErrDenied)
	if err := Add(file, roles, ada, []byte(right)); err != nil {
		t.Fatal(err)
	}
	try(right, nil)
	try(right, nil) // From memory.
	if len(u.remembered.keys) != 1 {
		t.Errorf("%d remembered", len(u.remembered.keys))
	}
	if err := os.WriteFile(file, []byte("ada:king:nonsense"), 0o600); err != nil {
		t.Fatal(err)
	}
	try(right, nil) // The list before stays.
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	if err := Add(file, roles, ada, []byte("countess")); err != nil {
		t.Fatal(err)
	}
	try(right, ErrDenied)
	try("countess", nil)
	if err := Remove(file, roles, "ada"); err != nil {
		t.Fatal(err)
	}
	try("countess", ErrDenied)
}

func TestLoginsTakeTurns(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		u := open(t, "ada:operator:"+adaHash())
		u.turn <- struct{}{} // Somebody's argon2 takes for ever.
		start := time.Now()
		u.try(t, "ada", right, home, ErrBusy)
		if waited := time.Since(start); waited != MaxHashWait {
			t.Errorf("waited %v", waited)
		}
		<-u.turn
		u.try(t, "ada", right, home, nil)
		u.turn <- struct{}{}
		u.try(t, "ada", right, home, nil) // What is remembered needs no turn.
		<-u.turn
	})
}

func TestMemoryIsBounded(t *testing.T) {
	u := open(t)
	for i := range maxRemembered + 1 {
		u.remembered.add([32]byte{byte(i), byte(i >> 8)})
	}
	if len(u.remembered.keys) != 1 {
		t.Errorf("%d remembered", len(u.remembered.keys))
	}
}

func TestAddressKeys(t *testing.T) {
	for address, want := range map[string]string{
		"192.0.2.1:80": "192.0.2.1", "192.0.2.1": "192.0.2.1", "[::ffff:192.0.2.1]:80": "192.0.2.1",
		"[2001:db8::1]:80": "2001:db8::/64", "[fe80::1%eth0]:80": "fe80::/64", "pipe": "pipe",
	} {
		if got := addressKey(address); got != want {
			t.Errorf("%s: %s, want %s", address, got, want)
		}
	}
}
