package login

import (
	"errors"
	"fmt"
	"maps"
	"slices"
)

// Login is one way for a user to log in, as a line of the file has it: by a hash, which is a secret,
// or by the fingerprint of a certificate.
type Login struct {
	User
	Hash, Fingerprint string
}

func (l Login) line() string {
	if l.Fingerprint != "" {
		return l.Name + ":" + l.Role + ":" + certificatePrefix + l.Fingerprint
	}
	return l.Name + ":" + l.Role + ":" + l.Hash
}

// Check says what is wrong with a login, and quotes no hash.
func (l Login) Check(roles []string) error {
	if err := l.check(roles); err != nil {
		return err
	}
	return newList().add(l.line(), roles)
}

// Hash returns a new hash of a password, with a salt of its own.
func Hash(password []byte) (string, error) {
	if len(password) < MinPasswordBytes || len(password) > MaxPasswordBytes {
		return "", fmt.Errorf("login: password: want %d to %d bytes, got %d", MinPasswordBytes, MaxPasswordBytes, len(password))
	}
	return newHash(password).String(), nil
}

// Export returns the logins of a file, in no order.
func Export(file string, roles []string) ([]Login, error) {
	l, err := readList(file, roles)
	if err != nil {
		return nil, err
	}
	var logins []Login
	for _, e := range l.passwords {
		logins = append(logins, Login{User: e.User, Hash: e.hash.String()})
	}
	for fingerprint, user := range l.certificates {
		logins = append(logins, Login{User: user, Fingerprint: fingerprint})
	}
	return logins, nil
}

// Shared are users beside those of the file: those that all servers of a group have. Where both
// have a password for a name, or a user for a certificate, the shared one alone counts.
type Shared struct{ list *list }

// NewShared returns the logins that are right, and says what is wrong with the others.
func NewShared(logins []Login, roles []string) (*Shared, error) {
	shared := &Shared{newList()}
	var errs []error
	for _, l := range logins {
		if err := shared.list.add(l.line(), roles); err != nil {
			errs = append(errs, fmt.Errorf("login: %q: %w", l.Name, err))
		}
	}
	return shared, errors.Join(errs...)
}

// union is the file's users and the shared ones, and what it was made of.
type union struct {
	own    *list
	shared *Shared
	both   *list
}

// current returns the users of now.
func (u *Users) current() *list {
	own := u.own()
	if u.o.Shared == nil {
		return own
	}
	shared := u.o.Shared()
	if shared == nil {
		return own
	}
	if made := u.union.Load(); made != nil && made.own == own && made.shared == shared {
		return made.both
	}
	both := newList()
	for _, l := range []*list{own, shared.list} {
		maps.Copy(both.passwords, l.passwords)
		maps.Copy(both.certificates, l.certificates)
	}
	u.union.Store(&union{own, shared, both})
	return both
}

// Logins returns the logins that are in force, without their hashes: passwords by name, and then
// certificates by fingerprint.
func (u *Users) Logins() []Login {
	l := u.current()
	logins := make([]Login, 0, len(l.passwords)+len(l.certificates))
	for _, name := range slices.Sorted(maps.Keys(l.passwords)) {
		logins = append(logins, Login{User: l.passwords[name].User})
	}
	for _, fingerprint := range slices.Sorted(maps.Keys(l.certificates)) {
		logins = append(logins, Login{User: l.certificates[fingerprint], Fingerprint: fingerprint})
	}
	return logins
}
