package fsm

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"quorate/fsm/tree"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// TrustVersion is the command version that brought the group's trust lists and users.
const TrustVersion = 7

// Limits of the group's trust. One answer lists all of it.
const (
	// MaxTrustItems and MaxTrustListBytes bound certificates and revocation lists together.
	MaxTrustItems     = 2048
	MaxTrustListBytes = 2 << 20
	// MaxTrustItemBytes bounds one of them.
	MaxTrustItemBytes = 256 << 10
	MaxLogins         = 4000
	// MaxLoginBytes bounds a user's name, and a hash.
	MaxLoginBytes = 256
)

// Reasons of refusals that concern trust.
const (
	ReasonInvalidTrust = "INVALID_TRUST"
	ReasonNotTrusted   = "NOT_TRUSTED"
	ReasonUnknownUser  = "UNKNOWN_USER"
	ReasonTrustFull    = "TRUST_FULL"
)

// The stores and kinds of a TrustItem.
const (
	StoreApplications = "applications"
	StoreUsers        = "users"

	TrustKindTrusted = "trusted"
	TrustKindIssuer  = "issuer"
	TrustKindCRL     = "crl"
)

// trust is whom all members let in over OPC UA (docs/security.md). Certificates, revocation lists
// and hashes are opaque here: parsers change between versions, so rpc reads them before it proposes.
type trust struct {
	items  tree.Map[string, *quoratev1.TrustItem] // by itemKey
	logins tree.Map[string, *quoratev1.Login]     // by loginKey
	// revision is that of the last change; 0 if there never was one.
	revision uint64
}

// trustSection is the number of its section in the digest.
const trustSection = 23

var trustResource = resource{
	name: "trust",
	create: func(s *State) {
		s.trust = trust{items: tree.NewStrings[*quoratev1.TrustItem](), logins: tree.NewStrings[*quoratev1.Login]()}
	},
	share:    func(from, to *State) { to.trust = from.trust.snapshot() },
	commands: []command{publicCommand(TrustVersion, (*application).changeTrust)},
	records: []record{
		recordOf((*State).writeTrustRecord, (*State).restoreTrustRecord),
		recordsIn(func(s *State) *tree.Map[string, *quoratev1.TrustItem] { return &s.trust.items }, itemKey),
		recordsIn(func(s *State) *tree.Map[string, *quoratev1.Login] { return &s.trust.logins }, loginKey),
	},
	digest: func(s *State, d *digester) {
		if d.section(trustSection, s.trust.revision != 0) {
			d.uint(s.trust.revision)
			digestList(d, &s.trust.items)
			digestList(d, &s.trust.logins)
		}
	},
	check: (*State).checkTrust,
}

func (t *trust) snapshot() trust {
	return trust{items: t.items.Snapshot(), logins: t.logins.Snapshot(), revision: t.revision}
}

func itemName(item *quoratev1.TrustItem) *quoratev1.TrustItemName {
	sum := sha256.Sum256(item.GetDer())
	return &quoratev1.TrustItemName{Store: item.GetStore(), Fingerprint: hex.EncodeToString(sum[:])}
}

func nameKey(n *quoratev1.TrustItemName) string { return n.GetStore() + "/" + n.GetFingerprint() }

func itemKey(item *quoratev1.TrustItem) string { return nameKey(itemName(item)) }

// loginKey gives a name one password, and a certificate one user.
func loginKey(l *quoratev1.Login) string {
	if l.GetFingerprint() != "" {
		return "certificate/" + l.GetFingerprint()
	}
	return "password/" + l.GetName()
}

// ListedLogin returns what may be shown of a login.
func ListedLogin(l *quoratev1.Login) *quoratev1.ListedLogin {
	return &quoratev1.ListedLogin{Name: l.GetName(), Role: l.GetRole(), Fingerprint: l.GetFingerprint()}
}

// trustDraft is a copy of the trust with the changes of one command, which may yet be refused.
type trustDraft struct {
	trust
	changes []*quoratev1.TrustChange
}

func (a *application) changeTrust(c *logv1.ChangeTrust) (*logv1.Outcome, *Refusal) {
	if r := CheckTrustChange(c); r != nil {
		return nil, r
	}
	d := &trustDraft{trust: a.trust.snapshot()}
	for i, name := range c.GetRemoveItems() {
		if !a.trust.items.Has(nameKey(name)) {
			return nil, refuse(logv1.Kind_KIND_NOT_FOUND, ReasonNotTrusted, fmt.Sprintf("remove_items[%d]", i),
				"the group has no %s among those of %s: list what it has", quote(name.GetFingerprint()), quote(name.GetStore()))
		}
		d.removeItem(nameKey(name))
	}
	for i, name := range c.GetRemoveUsers() {
		if !d.removeUser(&a.trust, name) {
			return nil, refuse(logv1.Kind_KIND_NOT_FOUND, ReasonUnknownUser, fmt.Sprintf("remove_users[%d]", i),
				"the group has no user %s: one in a member's folders is removed there", quote(name))
		}
	}
	for _, item := range c.GetPutItems() {
		item = &quoratev1.TrustItem{Store: item.GetStore(), Kind: item.GetKind(), Der: slices.Clone(item.GetDer())}
		if change := putChanged(&d.items, itemKey(item), item); change != "" {
			d.changes = append(d.changes, &quoratev1.TrustChange{Change: change, Item: itemName(item), Kind: item.GetKind()})
		}
	}
	for _, l := range c.GetPutLogins() {
		l = &quoratev1.Login{Name: l.GetName(), Role: l.GetRole(), PasswordHash: l.GetPasswordHash(), Fingerprint: l.GetFingerprint()}
		if change := putChanged(&d.logins, loginKey(l), l); change != "" {
			d.changes = append(d.changes, &quoratev1.TrustChange{Change: change, Login: ListedLogin(l)})
		}
	}
	if r := d.checkSize(); r != nil {
		return nil, r
	}
	if len(d.changes) > 0 {
		a.trust, a.trust.revision = d.trust, a.clock.revision
	}
	for _, change := range d.changes {
		a.emit(&quoratev1.Event{Body: &quoratev1.Event_TrustChanged{TrustChanged: change}})
	}
	return done(), nil
}

// putChanged sets a value, and returns the word for the change: empty if there was none.
func putChanged[M proto.Message](in *tree.Map[string, M], key string, m M) string {
	if before, ok := in.Get(key); ok && proto.Equal(before, m) {
		return ""
	}
	if in.Set(key, m) {
		return "changed"
	}
	return "added"
}

func (d *trustDraft) removeItem(key string) {
	if item, ok := d.items.Get(key); ok {
		d.items.Delete(key)
		d.changes = append(d.changes, &quoratev1.TrustChange{Change: "removed", Item: itemName(item), Kind: item.GetKind()})
	}
}

// removeUser removes the logins that a name had before, and reports whether there were any. Their
// certificates go too, which would let the user in as a viewer.
func (d *trustDraft) removeUser(before *trust, name string) (found bool) {
	for key, l := range before.logins.All() {
		if l.GetName() != name {
			continue
		}
		found = true
		if d.logins.Delete(key) {
			d.changes = append(d.changes, &quoratev1.TrustChange{Change: "removed", Login: ListedLogin(l)})
			d.removeItem(nameKey(&quoratev1.TrustItemName{Store: StoreUsers, Fingerprint: l.GetFingerprint()}))
		}
	}
	return found
}

func (t *trust) checkSize() *Refusal {
	bytes := 0
	for _, item := range t.items.All() {
		bytes += len(item.GetDer())
	}
	switch {
	case t.items.Len() > MaxTrustItems || bytes > MaxTrustListBytes:
		return refuse(logv1.Kind_KIND_EXHAUSTED, ReasonTrustFull, "put_items",
			"a group keeps %d certificates and revocation lists of %d bytes together: remove some, or trust their authority",
			MaxTrustItems, MaxTrustListBytes)
	case t.logins.Len() > MaxLogins:
		return refuse(logv1.Kind_KIND_EXHAUSTED, ReasonTrustFull, "put_logins", "a group keeps %d logins: remove some", MaxLogins)
	}
	return nil
}

// CheckTrustChange refuses what is wrong with a change whatever the state. It quotes no hash.
func CheckTrustChange(c *logv1.ChangeTrust) *Refusal {
	for i, item := range c.GetPutItems() {
		if why := wrongItem(item); why != "" {
			return refuse(logv1.Kind_KIND_INVALID, ReasonInvalidTrust, fmt.Sprintf("put_items[%d]", i), "%s", why)
		}
	}
	for i, l := range c.GetPutLogins() {
		if why := wrongLogin(l); why != "" {
			return refuse(logv1.Kind_KIND_INVALID, ReasonInvalidTrust, fmt.Sprintf("put_logins[%d]", i), "%s", why)
		}
	}
	return nil
}

func wrongItem(item *quoratev1.TrustItem) string {
	switch size := len(item.GetDer()); {
	case item.GetStore() != StoreApplications && item.GetStore() != StoreUsers:
		return "the store must be applications or users"
	case !slices.Contains([]string{TrustKindTrusted, TrustKindIssuer, TrustKindCRL}, item.GetKind()):
		return "the kind must be trusted, issuer or crl"
	case size == 0 || size > MaxTrustItemBytes:
		return fmt.Sprintf("a certificate or revocation list must have 1 to %d bytes, and this has %d", MaxTrustItemBytes, size)
	}
	return ""
}

func wrongLogin(l *quoratev1.Login) string {
	switch hash, fingerprint := l.GetPasswordHash(), l.GetFingerprint(); {
	case l.GetName() == "" || checkText("", l.GetName(), MaxLoginBytes) != nil:
		return fmt.Sprintf("the name must be a text of 1 to %d bytes", MaxLoginBytes)
	case !slices.Contains([]string{"viewer", "operator", "administrator"}, l.GetRole()):
		return "the role must be viewer, operator or administrator"
	case (hash == "") == (fingerprint == ""):
		return "a login has either the hash of a password or the fingerprint of a certificate"
	case hash != "" && (!strings.HasPrefix(hash, "$argon2id$") || len(hash) > MaxLoginBytes || !graphic(hash)):
		return fmt.Sprintf("the hash must be one of argon2id, of at most %d bytes", MaxLoginBytes)
	case fingerprint != "" && (len(fingerprint) != 2*sha256.Size || strings.Trim(fingerprint, "0123456789abcdef") != ""):
		return "the fingerprint must be 64 lower-case hex digits"
	}
	return ""
}

// TrustRevision is the revision of the last change of trust; 0 if there never was one.
func (s *State) TrustRevision() uint64 { return s.trust.revision }

// TrustItems returns the group's certificates and revocation lists, by store and fingerprint.
func (s *State) TrustItems() (items []*quoratev1.TrustItem) {
	putAll(&s.trust.items, func(item *quoratev1.TrustItem) { items = append(items, item) })
	return items
}

// Logins returns the group's logins with their hashes, which nobody may be shown: see ListedLogin.
func (s *State) Logins() (logins []*quoratev1.Login) {
	putAll(&s.trust.logins, func(l *quoratev1.Login) { logins = append(logins, l) })
	return logins
}

func (s *State) writeTrustRecord(put func(*logv1.TrustRecord)) {
	if s.trust.revision != 0 {
		put(&logv1.TrustRecord{Revision: s.trust.revision})
	}
}

func (s *State) restoreTrustRecord(r *logv1.TrustRecord) error {
	if s.trust.revision != 0 || r.GetRevision() == 0 {
		return fmt.Errorf("%w: the revision of trust is there twice, or is 0", ErrCorrupt)
	}
	s.trust.revision = r.GetRevision()
	return nil
}

func (s *State) checkTrust() error {
	t := &s.trust
	if t.revision > s.clock.revision || t.revision == 0 && t.items.Len()+t.logins.Len() > 0 || t.checkSize() != nil {
		return errors.New("trust: it is too large, or its revision is missing or from the future")
	}
	for key, item := range t.items.All() {
		if wrongItem(item) != "" || key != itemKey(item) {
			return fmt.Errorf("trust: item %q is not valid, or is misplaced", key)
		}
	}
	for key, l := range t.logins.All() {
		if wrongLogin(l) != "" || key != loginKey(l) {
			return fmt.Errorf("trust: login %q is not valid, or is misplaced", key)
		}
	}
	return nil
}
