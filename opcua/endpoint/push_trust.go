package endpoint

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha1" //nolint:gosec // Part 12 §7.8.2.7 names certificates by their SHA-1 thumbprint.
	"encoding/binary"
	"encoding/hex"
	"slices"
	"strings"

	"github.com/gopcua/opcua/ua"

	"quorate/fsm"
	"quorate/opcua/appcert"
	"quorate/opcua/certstore"
	"quorate/opcua/wire"
	quoratev1 "quorate/proto/quorate/v1"
)

// trustList has the lists of a TrustListDataType (Part 12 §7.8.2.8), in the order of their fields and
// of their bits in TrustListMasks.
type trustList [4][][]byte

const (
	trustedCertificates = iota
	trustedCRLs
	issuerCertificates
	issuerCRLs

	allTrustLists = uint32(ua.TrustListMasksAll)
	// maxTrustChanges is how many entries one command of the group adds, and how many it removes.
	maxTrustChanges = 256
)

var trustKinds = [4]string{fsm.TrustKindTrusted, fsm.TrustKindCRL, fsm.TrustKindIssuer, fsm.TrustKindCRL}

func sameAs(der []byte) func([]byte) bool {
	return func(other []byte) bool { return bytes.Equal(der, other) }
}

// sharedOf returns what the group has for applications.
func sharedOf(items []*quoratev1.TrustItem) *certstore.Shared {
	s := &certstore.Shared{}
	lists := map[string]*[][]byte{fsm.TrustKindTrusted: &s.Trusted, fsm.TrustKindIssuer: &s.Issuers, fsm.TrustKindCRL: &s.RevocationLists}
	for _, item := range items {
		if list := lists[item.GetKind()]; list != nil && item.GetStore() == fsm.StoreApplications {
			*list = append(*list, item.GetDer())
		}
	}
	return s
}

func trustListSize(items []*quoratev1.TrustItem) uint64 {
	size := uint64(emptyTrustListSize)
	for _, item := range items {
		if item.GetStore() == fsm.StoreApplications {
			size += 4 + uint64(len(item.GetDer()))
		}
	}
	return size
}

// trustListOf sorts the group's revocation lists, which are of one kind, by who issued them.
func trustListOf(items []*quoratev1.TrustItem) *trustList {
	s := sharedOf(items)
	l := &trustList{trustedCertificates: s.Trusted, issuerCertificates: s.Issuers}
	issuers := subjectsOf(s.Issuers)
	for _, der := range s.RevocationLists {
		i := trustedCRLs
		if issuers[issuerOfList(der)] {
			i = issuerCRLs
		}
		l[i] = append(l[i], der)
	}
	return l
}

func subjectsOf(certificates ...[][]byte) map[string]bool {
	subjects := map[string]bool{}
	for _, der := range slices.Concat(certificates...) {
		if c, err := appcert.Parse(der); err == nil {
			subjects[string(c.RawSubject)] = true
		}
	}
	return subjects
}

func issuerOfList(der []byte) string {
	list, err := appcert.ParseRevocationList(der)
	if err != nil {
		return ""
	}
	return string(list.RawIssuer)
}

func (l *trustList) encode(masks uint32) []byte {
	b := binary.LittleEndian.AppendUint32(nil, masks)
	for i, list := range l {
		if masks&(1<<i) == 0 {
			list = nil
		}
		b = binary.LittleEndian.AppendUint32(b, uint32(len(list)))
		for _, der := range list {
			b = append(binary.LittleEndian.AppendUint32(b, uint32(len(der))), der...)
		}
	}
	return b
}

// decodeTrustList returns the lists that are specified, each entry of which can be used.
func decodeTrustList(content []byte) (l trustList, masks uint32, status ua.StatusCode) {
	var given ua.TrustListDataType
	if wire.Decode(content, &given, wire.DefaultLimits) != nil {
		return l, 0, ua.StatusBadDecodingError
	}
	if masks = given.SpecifiedLists; masks > allTrustLists {
		return l, 0, ua.StatusBadInvalidArgument
	}
	for i, list := range (trustList{given.TrustedCertificates, given.TrustedCrls, given.IssuerCertificates, given.IssuerCrls}) {
		if masks&(1<<i) == 0 {
			continue
		}
		for _, der := range list {
			if status := checkTrustEntry(i, der); status != ua.StatusOK {
				return l, 0, status
			}
		}
		l[i] = list
	}
	return l, masks, ua.StatusOK
}

func checkTrustEntry(list int, der []byte) ua.StatusCode {
	check := certstore.CheckCertificate
	if trustKinds[list] == fsm.TrustKindCRL {
		check = certstore.CheckRevocationList
	}
	switch {
	case len(der) > fsm.MaxTrustItemBytes:
		return ua.StatusBadRequestTooLarge
	case check(der) != nil:
		return ua.StatusBadCertificateInvalid
	}
	return ua.StatusOK
}

// items returns each entry once, by its fingerprint. What is both trusted and an issuer is trusted.
func (l *trustList) items() (list []*quoratev1.TrustItem, kinds map[string]string) {
	kinds = map[string]string{}
	for i, entries := range l {
		for _, der := range entries {
			if fingerprint := certstore.Fingerprint(der); kinds[fingerprint] == "" {
				kinds[fingerprint] = trustKinds[i]
				list = append(list, &quoratev1.TrustItem{Store: fsm.StoreApplications, Kind: trustKinds[i], Der: der})
			}
		}
	}
	return list, kinds
}

// groupItems asks the group, since this member's state may lag.
func (p *pusher) groupItems(ctx context.Context, c pushCall) ([]*quoratev1.TrustItem, ua.StatusCode) {
	service, err := p.cfg.Push.Trust(c.user, c.session.Address())
	if err != nil {
		return nil, statusOf(err)
	}
	answer, err := service.ListTrust(ctx, &quoratev1.ListTrustRequest{})
	return answer.GetItems(), statusOf(err)
}

// changeTrust has the group make the difference that edit makes, in one command.
func (p *pusher) changeTrust(ctx context.Context, c pushCall, edit func(*trustList) ua.StatusCode) ua.StatusCode {
	if p.files.beingWritten() {
		return ua.StatusBadInvalidState
	}
	items, status := p.groupItems(ctx, c)
	if status != ua.StatusOK {
		return status
	}
	l := trustListOf(items)
	before, had := l.items()
	if status := edit(l); status != ua.StatusOK {
		return status
	}
	after, has := l.items()
	request := &quoratev1.ChangeTrustRequest{RequestId: "opcua-" + rand.Text()}
	for _, item := range before {
		if fingerprint := certstore.Fingerprint(item.GetDer()); has[fingerprint] == "" {
			request.RemoveItems = append(request.RemoveItems, &quoratev1.TrustItemName{Store: fsm.StoreApplications, Fingerprint: fingerprint})
		}
	}
	for _, item := range after {
		if had[certstore.Fingerprint(item.GetDer())] != item.GetKind() {
			request.PutItems = append(request.PutItems, item)
		}
	}
	switch most := max(len(request.GetPutItems()), len(request.GetRemoveItems())); {
	case most == 0:
		return ua.StatusOK
	case most > maxTrustChanges:
		return ua.StatusBadRequestTooLarge
	}
	if status := p.staysTrusted(before, after); status != ua.StatusOK {
		return status
	}
	service, err := p.cfg.Push.Trust(c.user, c.session.Address())
	if err == nil {
		_, err = service.ChangeTrust(ctx, request)
	}
	return statusOf(err)
}

// staysTrusted refuses a change after which the other members would turn this one's probes away.
func (p *pusher) staysTrusted(before, after []*quoratev1.TrustItem) ua.StatusCode {
	der, _ := p.cfg.Certificate()
	own, err := appcert.ParseChain(der)
	if err != nil || p.cfg.Applications == nil || p.cfg.Applications.VerifyAsPeer(own[:1], sharedOf(before)) != ua.StatusOK {
		return ua.StatusOK
	}
	return p.cfg.Applications.VerifyAsPeer(own[:1], sharedOf(after))
}

func listFor(trusted bool) int {
	if trusted {
		return trustedCertificates
	}
	return issuerCertificates
}

// addCertificate is AddCertificate (Part 12 §7.8.2.6), which takes no issuers: these come with their
// revocation lists, by Write.
func (p *pusher) addCertificate(ctx context.Context, c pushCall) (any, ua.StatusCode) {
	der := argument[[]byte](c, 0)
	if !argument[bool](c, 1) {
		return nil, ua.StatusBadCertificateInvalid
	}
	if status := checkTrustEntry(trustedCertificates, der); status != ua.StatusOK {
		return nil, status
	}
	return nil, p.changeTrust(ctx, c, func(l *trustList) ua.StatusCode {
		l[trustedCertificates] = append(l[trustedCertificates], der)
		return ua.StatusOK
	})
}

// removeCertificate is RemoveCertificate (Part 12 §7.8.2.7). An authority's revocation lists go with it.
func (p *pusher) removeCertificate(ctx context.Context, c pushCall) (any, ua.StatusCode) {
	thumbprint, from := argument[string](c, 0), listFor(argument[bool](c, 1))
	return nil, p.changeTrust(ctx, c, func(l *trustList) ua.StatusCode {
		i := slices.IndexFunc(l[from], func(der []byte) bool {
			sum := sha1.Sum(der) //nolint:gosec // See the import.
			return strings.EqualFold(hex.EncodeToString(sum[:]), thumbprint)
		})
		if i < 0 {
			return ua.StatusBadInvalidArgument
		}
		removed := subjectsOf(l[from][i : i+1])
		l[from] = slices.Delete(l[from], i, i+1)
		left := subjectsOf(l[trustedCertificates], l[issuerCertificates])
		l[from+1] = slices.DeleteFunc(l[from+1], func(der []byte) bool {
			issuer := issuerOfList(der)
			return removed[issuer] && !left[issuer]
		})
		return ua.StatusOK
	})
}
