// Package login knows the users of an OPC UA server: who they are, what they may do, and how they prove it.
//
// Users stand in a file, one on each line, which [Add], [Remove] and any editor may change while the server runs:
//
//	NAME:ROLE:$argon2id$v=19$m=19456,t=2,p=1$SALT$KEY   logs in by password
//	NAME:ROLE:x509-sha256=FINGERPRINT                   logs in by the certificate of that SHA-256
//
// Guessing passwords is made slow, and must not keep anybody out. A password is compared with
// argon2id (RFC 9106), one at a time, so that logins take one processor at most. Failures count
// against a client (Part 4 §7.40.2.1): its application where that is proven, else its address and
// the name together. After some, its logins wait before they are tried, right and wrong ones alike.
// A wrong password that a client repeats is no new guess: it is refused at once, and not counted.
//
// Addresses and names are cheap. So a client without an application also waits, less long, for
// failures at its name from anywhere and from its address at any name, until it has logged in once.
//
// Passwords that were right are remembered as a keyed hash, in memory only, so that a thousand sessions of one user that come
// back after a failover cost one argon2.
package login

import (
	"cmp"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// The limits of logins.
const (
	// MaxFileBytes and MaxUsers bound the file.
	MaxFileBytes = 1 << 20
	MaxUsers     = 4_000
	// MaxNameBytes and MaxPasswordBytes bound a user's name and password.
	MaxNameBytes     = 256
	MaxPasswordBytes = 1024
	// MinPasswordBytes is the least that Add takes.
	MinPasswordBytes = 8
	// MaxHashWait is how long a login waits for its turn until it is told that the server is busy.
	MaxHashWait = 3 * time.Second
	// maxRemembered bounds each memo.
	maxRemembered = 1_024
)

var (
	// ErrDenied says that there is no such user with such a password.
	ErrDenied = errors.New("login: denied")
	// ErrBusy says that too many are logging in, or guessing; the password was not tried.
	ErrBusy = errors.New("login: too many are logging in")
)

// User is somebody who may log in.
type User struct {
	Name, Role string
}

// Options are how users are judged. Roles is required.
type Options struct {
	// Roles are the names that a line may have as role.
	Roles []string
	// Shared, if set, is asked at each login, and gives the same pointer until something changes.
	Shared func() *Shared
	// Logger gets what an administrator should know, never a secret; nil is silence.
	Logger *slog.Logger
	// Now is the clock of the delays; nil means time.Now.
	Now func() time.Time
}

// Users are the users of a file. They may be used by many goroutines.
type Users struct {
	file string
	o    Options
	turn chan struct{} // held by whoever calculates an argon2

	clients, addresses, names *guard
	// remembered has passwords that were right, wrong those that were not for a client, and
	// welcome the clients that have logged in.
	remembered, wrong, welcome memo

	mu     sync.Mutex
	seen   os.FileInfo // what was on disk when it was last read, well or badly; nil if nothing was
	list   *list
	secret [sha256.Size]byte // the key of what is remembered

	union atomic.Pointer[union]
}

// Open reads the users of a file. One that isn't there has no users, and may be made later. The error names the line that is wrong.
func Open(file string, o Options) (*Users, error) {
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.Now == nil {
		o.Now = time.Now
	}
	u := &Users{
		file: file, o: o, turn: make(chan struct{}, 1), list: &list{},
		clients:   newGuard(freeClientFailures, maxClientDelay, o.Now),
		addresses: newGuard(freeSharedFailures, maxSharedDelay, o.Now),
		names:     newGuard(freeSharedFailures, maxSharedDelay, o.Now),
	}
	_, _ = rand.Read(u.secret[:]) // Never fails; see crypto/rand.
	u.seen, _ = os.Stat(file)
	l, err := readList(file, o.Roles)
	if err != nil {
		return nil, err
	}
	u.list = l
	return u, nil
}

// own returns the users of the file, which is looked at, and read again if it is another. One that has a mistake is
// refused as a whole, and the users before stay.
func (u *Users) own() *list {
	u.mu.Lock()
	defer u.mu.Unlock()
	seen, err := os.Stat(u.file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return u.list
	}
	if same(seen, u.seen) {
		return u.list
	}
	u.seen = seen
	l, err := readList(u.file, u.o.Roles)
	if err != nil {
		u.o.Logger.Error("the changed list of users is refused, the one before stays in use", "error", err)
		return u.list
	}
	u.list = l
	return l
}

func same(a, b os.FileInfo) bool {
	if a == nil || b == nil {
		return a == nil && b == nil
	}
	return os.SameFile(a, b) && a.ModTime().Equal(b.ModTime()) && a.Size() == b.Size()
}

// Password returns the user of that name and password. address is where the attempt comes from: HOST or HOST:PORT. The
// error is ErrDenied or ErrBusy.
func (u *Users) Password(name string, password []byte, address string) (User, error) {
	return u.ApplicationPassword(name, password, "", address)
}

// count is a key of a guard.
type count struct {
	*guard
	key string
}

// ApplicationPassword is Password for a client that has proven to be a trusted application, which
// the fingerprint of its certificate names. An empty one is no application.
func (u *Users) ApplicationPassword(name string, password []byte, application, address string) (User, error) {
	if len(name) > MaxNameBytes || len(password) > MaxPasswordBytes {
		return User{}, ErrDenied
	}
	address = addressKey(address)
	client := cmp.Or(application, address+" "+name)
	entry := u.current().passwords[name]
	if u.wrong.has(u.memory(client, name, password, entry)) {
		return User{}, ErrDenied
	}
	counts := []count{{u.clients, client}}
	if application == "" && !u.welcome.has(u.memory(client, name, nil, entry)) {
		counts = append(counts, count{u.addresses, address}, count{u.names, name})
	}
	late := time.After(maxGuardWait)
	for _, c := range counts {
		leave := c.enter(c.key, late)
		if leave == nil {
			return User{}, ErrBusy
		}
		defer leave()
	}
	user, err := u.try(client, name, password)
	// No good login is a pardon: a guesser could have an account of its own, or share the key.
	if errors.Is(err, errWrong) {
		for _, c := range counts {
			c.failed(c.key)
		}
		u.o.Logger.Warn("a login was refused", "user", name, "address", address, "application", application)
		return User{}, ErrDenied
	}
	return user, err
}

// errWrong is ErrDenied for a password that the client has not tried before.
var errWrong = errors.New("login: wrong password")

// try compares a password with that of the user as he is now, after whatever wait.
func (u *Users) try(client, name string, password []byte) (User, error) {
	entry, known := u.current().passwords[name]
	right, wrong := u.memory("", name, password, entry), u.memory(client, name, password, entry)
	if u.wrong.has(wrong) {
		return User{}, ErrDenied
	}
	if !known || !u.remembered.has(right) {
		select {
		case u.turn <- struct{}{}:
			defer func() { <-u.turn }()
		case <-time.After(MaxHashWait):
			return User{}, ErrBusy
		}
		hash := entry.hash
		if !known {
			hash = nobody // Takes as long, so that it can't be told whether there is such a user.
		}
		// Whoever had the turn before may have had the same password.
		if matches := u.remembered.has(right) || hash.matches(password); !matches || !known {
			u.wrong.add(wrong)
			return User{}, errWrong
		}
		u.remembered.add(right)
	}
	u.welcome.add(u.memory(client, name, nil, entry))
	return entry.User, nil
}

// memory is by what a password is remembered. The hash is in it, so a password that was changed is forgotten.
func (u *Users) memory(client, name string, password []byte, e passwordEntry) (key [sha256.Size]byte) {
	mac := hmac.New(sha256.New, u.secret[:])
	for _, part := range [][]byte{[]byte(client), []byte(name), e.hash.salt, e.hash.key, password} {
		sum := sha256.Sum256(part) // Of equal length, so that no two lists of parts look the same.
		mac.Write(sum[:])
	}
	mac.Sum(key[:0])
	return key
}
