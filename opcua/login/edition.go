package login

import "crypto/sha256"

// Edition is the users at one time. Two are equal if nothing has changed between them. The zero
// Edition has no users.
type Edition struct{ list *list }

// Edition looks at the file, and returns the users of now.
func (u *Users) Edition() Edition { return Edition{u.current()} }

// Password returns the user of a name, and a stamp that is another whenever his password is set.
// The stamp is empty if no such user has a password.
func (e Edition) Password(name string) (user User, stamp string) {
	if e.list == nil {
		return User{}, ""
	}
	entry, ok := e.list.passwords[name]
	if !ok {
		return User{}, ""
	}
	sum := sha256.Sum256([]byte(entry.hash.String()))
	return entry.User, string(sum[:])
}

// Certificate returns the user of a certificate by its SHA-256 in lower-case hex. Whether the
// certificate itself is good is for others to say.
func (e Edition) Certificate(fingerprint string) (User, bool) {
	if e.list == nil {
		return User{}, false
	}
	user, ok := e.list.certificates[fingerprint]
	return user, ok
}

// Lost returns the names of the users who had a login in an earlier edition that this one lacks.
func (e Edition) Lost(earlier Edition) map[string]bool {
	if earlier.list == nil || earlier == e {
		return nil
	}
	lost := map[string]bool{}
	for name, was := range earlier.list.passwords {
		if is, ok := e.list.passwords[name]; !ok || string(is.hash.key) != string(was.hash.key) {
			lost[name] = true
		}
	}
	for fingerprint, was := range earlier.list.certificates {
		if e.list.certificates[fingerprint].Name != was.Name {
			lost[was.Name] = true
		}
	}
	return lost
}
