package member

import (
	"crypto/rand"
	"crypto/sha1" //nolint:gosec // The standard's thumbprint.
	"crypto/x509"
	"fmt"
	"math/big"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/fsm"
	"quorate/opcua/endpoint"
	"quorate/testkit"
)

const toRead, toWrite = byte(1), byte(6)

func thumbprintOf(der []byte) string { return fmt.Sprintf("%X", sha1.Sum(der)) } //nolint:gosec // See the import.

func (m *certificateManager) readList(masks ua.TrustListMasks) *ua.TrustListDataType {
	m.t.Helper()
	handle := m.call(ua.StatusOK, "OpenWithMasks", uint32(masks))
	var content []byte
	for {
		piece, _ := m.call(ua.StatusOK, "Read", handle, int32(1000)).([]byte)
		if content = append(content, piece...); len(piece) == 0 {
			break
		}
	}
	m.call(ua.StatusOK, "Close", handle)
	list := &ua.TrustListDataType{}
	_, err := ua.Decode(content, list)
	must(m.t, err)
	return list
}

func (m *certificateManager) writeList(want ua.StatusCode, list *ua.TrustListDataType) {
	m.t.Helper()
	content, err := ua.Encode(list)
	must(m.t, err)
	handle := m.call(ua.StatusOK, "Open", toWrite)
	for piece := range slices.Chunk(content, 30_000) {
		m.call(ua.StatusOK, "Write", handle, piece)
	}
	if required := m.call(want, "CloseAndUpdate", handle); required == true {
		m.t.Error("ApplyChanges is said to be required")
	}
}

func TestPushedTrustListHoldsOnEveryMember(t *testing.T) {
	t.Parallel()
	g := newPushGroup(t, 2)
	first, second, ca := g.ada(0), g.ada(1), g.authority("urn:demo:ca")
	panel := testkit.NewCertificate(t, "urn:demo:panel", ca, g.key)
	admitted := func(want bool) {
		t.Helper()
		second.readList(ua.TrustListMasksNone) // It has applied all that was answered.
		if _, err := g.dial(1, panel.Raw, "bob", ua.MessageSecurityModeSignAndEncrypt); (err == nil) != want {
			t.Fatalf("the panel connects: %v, want %v", err, want)
		}
	}
	admitted(false)
	if rejected, _ := first.call(ua.StatusOK, "GetRejectedList").([][]byte); len(rejected) > 0 {
		t.Errorf("the first member has rejected %x", rejected)
	}
	stranger := testkit.NewCertificate(t, "urn:demo:a-stranger-with-a-longer-name", nil, g.key).Raw
	if _, err := g.dial(1, stranger, "bob", ua.MessageSecurityModeSignAndEncrypt); err == nil {
		t.Error("a stranger connects")
	}
	rejected, _ := second.call(ua.StatusOK, "GetRejectedList").([][]byte)
	slices.SortFunc(rejected, func(a, b []byte) int { return len(a) - len(b) })
	if !reflect.DeepEqual(rejected, [][]byte{panel.Raw, stranger}) {
		t.Errorf("rejected are %x", rejected)
	}
	began := time.Now().Truncate(time.Microsecond)
	first.call(ua.StatusOK, "AddCertificate", panel.Raw, true)
	issuers := &ua.TrustListDataType{SpecifiedLists: uint32(ua.TrustListMasksIssuerCertificates | ua.TrustListMasksIssuerCrls), IssuerCertificates: [][]byte{ca.Raw}}
	first.writeList(ua.StatusOK, issuers)
	admitted(true)
	if rejected := second.call(ua.StatusOK, "GetRejectedList"); !reflect.DeepEqual(rejected, [][]byte{stranger}) {
		t.Error("what is trusted is listed as rejected")
	}
	testkit.Eventually(t, "LastUpdateTime moves", func() bool {
		return second.value(id.ServerConfiguration_CertificateGroups_DefaultApplicationGroup_TrustList_LastUpdateTime).(time.Time).After(began)
	})
	crl, err := x509.CreateRevocationList(rand.Reader, &x509.RevocationList{
		Number: big.NewInt(1), NextUpdate: ca.NotAfter, RevokedCertificateEntries: []x509.RevocationListEntry{{SerialNumber: panel.SerialNumber, RevocationTime: began}},
	}, ca.Certificate, ca.Key)
	must(t, err)
	issuers.IssuerCrls = [][]byte{crl}
	first.writeList(ua.StatusOK, issuers)
	admitted(false)
	all := second.readList(ua.TrustListMasksAll)
	if len(all.TrustedCertificates) != 4 || len(all.TrustedCrls) != 0 || !reflect.DeepEqual(all.IssuerCrls, issuers.IssuerCrls) || len(all.IssuerCertificates) != 1 {
		t.Errorf("the other member reads %v", all)
	}
	content, err := ua.Encode(all)
	if size := second.value(id.ServerConfiguration_CertificateGroups_DefaultApplicationGroup_TrustList_Size); err != nil || size != uint64(len(content)) {
		t.Errorf("Size is %v, want %d: %v", size, len(content), err)
	}
	second.call(ua.StatusOK, "RemoveCertificate", thumbprintOf(ca.Raw), false)
	if left := first.readList(ua.TrustListMasks(issuers.SpecifiedLists)); len(left.IssuerCertificates)+len(left.IssuerCrls)+len(left.TrustedCertificates) != 0 {
		t.Errorf("left are %v", left)
	}
}

func TestPushRefusesBadTrustListsBeforeAnythingChanges(t *testing.T) {
	t.Parallel()
	g := newPushGroup(t, 1)
	m, other, revision := g.ada(0), g.ada(0), g.members[0].node.Local().State.TrustRevision()
	issuers := func(list ...[]byte) *ua.TrustListDataType {
		return &ua.TrustListDataType{SpecifiedLists: uint32(ua.TrustListMasksIssuerCertificates), IssuerCertificates: list}
	}
	var many [][]byte
	for range 257 {
		many = append(many, g.authority("urn:demo:ca").Raw)
	}
	m.writeList(ua.StatusBadRequestTooLarge, issuers(many...))
	m.writeList(ua.StatusBadRequestTooLarge, issuers(make([]byte, fsm.MaxTrustItemBytes+1)))
	m.writeList(ua.StatusBadCertificateInvalid, issuers(many[0], []byte("text")))
	m.writeList(ua.StatusBadCertificateInvalid, &ua.TrustListDataType{SpecifiedLists: 15, TrustedCrls: many[:1]})
	m.writeList(ua.StatusBadInvalidArgument, &ua.TrustListDataType{SpecifiedLists: 16})
	m.writeList(ua.StatusBadCertificateUntrusted, &ua.TrustListDataType{SpecifiedLists: 15}) // It would lock the probes out.
	m.call(ua.StatusBadCertificateUntrusted, "RemoveCertificate", thumbprintOf(g.served(0).ServerCertificate), true)
	m.call(ua.StatusBadInvalidArgument, "RemoveCertificate", thumbprintOf(g.client.Raw), false)
	m.call(ua.StatusBadCertificateInvalid, "AddCertificate", []byte("text"), true)
	m.call(ua.StatusBadCertificateInvalid, "AddCertificate", many[0], false)
	m.call(ua.StatusBadNotSupported, "Open", byte(2))
	m.call(ua.StatusBadInvalidArgument, "OpenWithMasks", uint32(16))

	handle := m.call(ua.StatusOK, "Open", toWrite)
	other.call(ua.StatusBadNotReadable, "Open", toRead)
	other.call(ua.StatusBadInvalidArgument, "Close", handle)
	other.call(ua.StatusBadInvalidState, "AddCertificate", many[0], true)
	m.call(ua.StatusBadInvalidState, "Read", handle, int32(1))
	for piece := range slices.Chunk(slices.Repeat([]byte{1}, endpoint.MaxTrustListSize), 60_000) {
		m.call(ua.StatusOK, "Write", handle, piece)
	}
	m.call(ua.StatusBadRequestTooLarge, "Write", handle, []byte{0})
	m.call(ua.StatusBadDecodingError, "CloseAndUpdate", handle)
	if now := g.members[0].node.Local().State.TrustRevision(); now != revision {
		t.Fatalf("the trust went from revision %d to %d", revision, now)
	}

	m.writeList(ua.StatusOK, issuers(many[1:]...))
	for range 8 {
		handle = other.call(ua.StatusOK, "Open", toRead)
	}
	other.call(ua.StatusOK, "SetPosition", handle, uint64(4))
	other.call(ua.StatusOK, "Read", handle, int32(1<<20))
	if at := other.call(ua.StatusOK, "GetPosition", handle); at != uint64(4+64<<10) {
		t.Errorf("one Read leads to %v", at)
	}
	other.call(ua.StatusBadInvalidState, "CloseAndUpdate", handle)
	m.call(ua.StatusBadResourceUnavailable, "Open", toRead)
	m.call(ua.StatusBadNotWritable, "Open", toWrite)
	const openCount = id.ServerConfiguration_CertificateGroups_DefaultApplicationGroup_TrustList_OpenCount
	before := m.value(openCount)
	must(t, other.Close(t.Context()))
	if after := m.value(openCount); before != uint16(8) || after != uint16(0) {
		t.Errorf("OpenCount is %v, and %v after the session", before, after)
	}
}
