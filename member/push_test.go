package member

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"net"
	"os"
	"reflect"
	"slices"
	"testing"
	"time"

	gopcua "github.com/gopcua/opcua"
	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/fsm"
	"quorate/opcua/endpoint"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

// pushGroup is a group that trusts its members and one client, with the administrator ada and the viewer bob.
type pushGroup struct {
	t       *testing.T
	all     []*Settings
	members []*Member
	key     *rsa.PrivateKey // of the client, and of whatever else needs one
	client  testkit.Certificate
}

func newPushGroup(t *testing.T, members int) *pushGroup {
	t.Helper()
	g := &pushGroup{t: t, key: testkit.RSAKey(t, 2048), all: devSettings(t, members, "opcua.trustAll=false", "opcua.allowNone=false", "opcua.allowAnonymous=false")}
	g.members, g.client = openAll(t, g.all...), testkit.NewCertificate(t, "urn:demo:manager", nil, g.key)
	request := &quoratev1.ChangeTrustRequest{PutLogins: loginsOf(t, "ada", "bob")}
	request.PutLogins[0].Role = "administrator"
	trusted := [][]byte{g.client.Raw}
	for i := range g.all {
		trusted = append(trusted, g.served(i).ServerCertificate)
	}
	for _, der := range trusted {
		request.PutItems = append(request.PutItems, &quoratev1.TrustItem{Store: fsm.StoreApplications, Kind: fsm.TrustKindTrusted, Der: der})
	}
	changeTrust(t, g.members, request)
	return g
}

func (g *pushGroup) served(member int) *ua.EndpointDescription {
	g.t.Helper()
	endpoints, err := gopcua.GetEndpoints(g.t.Context(), g.all[member].OPCUA.EndpointURL)
	must(g.t, err)
	return endpoints[slices.IndexFunc(endpoints, func(e *ua.EndpointDescription) bool { return e.SecurityPolicyURI == ua.SecurityPolicyURIBasic256Sha256 })]
}

func (g *pushGroup) dial(member int, application []byte, user string, mode ua.MessageSecurityMode) (*certificateManager, error) {
	g.t.Helper()
	served := g.served(member)
	served.SecurityMode = mode
	c, err := gopcua.NewClient(g.all[member].OPCUA.EndpointURL, gopcua.AutoReconnect(false), gopcua.RequestTimeout(testkit.Patience), gopcua.Certificate(application),
		gopcua.PrivateKey(g.key), gopcua.AuthUsername(user, somePassword), gopcua.SecurityFromEndpoint(served, ua.UserTokenTypeUserName))
	must(g.t, err)
	g.t.Cleanup(func() { _ = c.Close(context.Background()) })
	return &certificateManager{g.t, c}, c.Connect(g.t.Context())
}

func (g *pushGroup) ada(member int) *certificateManager {
	g.t.Helper()
	m, err := g.dial(member, g.client.Raw, "ada", ua.MessageSecurityModeSignAndEncrypt)
	must(g.t, err)
	return m
}

func (g *pushGroup) authority(name string) *testkit.Certificate {
	c := testkit.NewCertificate(g.t, name, nil, g.key, func(c *x509.Certificate) { c.IsCA, c.KeyUsage = true, x509.KeyUsageCertSign|x509.KeyUsageCRLSign })
	return &c
}

// issue makes a certificate that is good for the first member.
func (g *pushGroup) issue(by *testkit.Certificate, key *rsa.PrivateKey, changes ...func(*x509.Certificate)) testkit.Certificate {
	return testkit.NewCertificate(g.t, g.all[0].OPCUA.ApplicationURI, by, key, append([]func(*x509.Certificate){func(c *x509.Certificate) {
		c.IPAddresses, c.ExtKeyUsage = []net.IP{net.IPv4(127, 0, 0, 1)}, append(c.ExtKeyUsage, x509.ExtKeyUsageServerAuth)
	}}, changes...)...)
}

type certificateManager struct {
	t *testing.T
	*gopcua.Client
}

var null = ua.NewNumericNodeID(0, 0)

// call finds a method of ServerConfiguration or of the TrustList by its name, and returns its output.
func (m *certificateManager) call(want ua.StatusCode, name string, args ...any) any {
	m.t.Helper()
	request := &ua.CallMethodRequest{}
	for _, object := range []uint32{id.ServerConfiguration, id.ServerConfiguration_CertificateGroups_DefaultApplicationGroup_TrustList} {
		node := m.Node(ua.NewNumericNodeID(0, object))
		if method, err := node.TranslateBrowsePathInNamespaceToNodeID(m.t.Context(), 0, name); err == nil {
			request.ObjectID, request.MethodID = node.ID, method
		}
	}
	if request.MethodID == nil {
		m.t.Fatalf("there is no method %s", name)
	}
	for _, a := range args {
		request.InputArguments = append(request.InputArguments, ua.MustVariant(a))
	}
	result, err := m.Call(m.t.Context(), request)
	must(m.t, err)
	if result.StatusCode != want {
		m.t.Fatalf("%s: %v, want %v", name, result.StatusCode, want)
	}
	if len(result.OutputArguments) == 0 {
		return nil
	}
	return result.OutputArguments[0].Value()
}

func (m *certificateManager) value(nodeID uint32) any {
	m.t.Helper()
	v, err := m.Node(ua.NewNumericNodeID(0, nodeID)).Value(m.t.Context())
	must(m.t, err)
	return v.Value()
}

// update puts the issuers after the certificate, since gopcua can't encode an array of ByteStrings.
func (m *certificateManager) update(want ua.StatusCode, key []byte, certificate []byte, issuers ...[]byte) any {
	m.t.Helper()
	return m.call(want, "UpdateCertificate", null, null, slices.Concat(certificate, slices.Concat(issuers...)), [][]byte{}, "PEM", key)
}

func pemOf(key *rsa.PrivateKey) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)})
}

func TestPushedCertificateServesAndProbesAndIsKept(t *testing.T) {
	t.Parallel()
	g := newPushGroup(t, 2)
	publishSet(t.Context(), t, g.members[0], g.all)
	m, ca, old := g.ada(0), g.authority("urn:demo:ca"), g.served(0).ServerCertificate
	m.call(ua.StatusOK, "AddCertificate", ca.Raw, true)
	request, err := x509.ParseCertificateRequest(m.call(ua.StatusOK, "CreateSigningRequest", null, null, "CN=m1/O=Plant", true, make([]byte, 32)).([]byte))
	must(t, err)
	must(t, request.CheckSignature())
	if request.Subject.String() != "CN=m1,O=Plant" || bytes.Contains(old, request.RawSubjectPublicKeyInfo) {
		t.Errorf("the request is of %s, or for the old key", request.Subject)
	}
	template := g.issue(ca, g.key).Certificate
	template.RawSubject, template.URIs, template.IPAddresses = request.RawSubject, request.URIs, request.IPAddresses
	issued, err := x509.CreateCertificate(rand.Reader, template, ca.Certificate, request.PublicKey, ca.Key)
	must(t, err)
	if required := m.update(ua.StatusOK, nil, issued, ca.Raw); required != true || !bytes.Equal(g.served(0).ServerCertificate, old) {
		t.Fatalf("ApplyChangesRequired is %v, or the certificate is in use before", required)
	}
	m.call(ua.StatusOK, "ApplyChanges")
	if !bytes.Equal(g.served(0).ServerCertificate, issued) {
		t.Fatal("new channels get another certificate")
	}
	m.call(ua.StatusBadNothingToDo, "ApplyChanges") // The old channel goes on.
	g.ada(0).call(ua.StatusOK, "RemoveCertificate", thumbprintOf(old), true)
	changeTrust(t, g.members, &quoratev1.ChangeTrustRequest{PutLogins: loginsOf(t, "eve")}) // All have applied the removal.

	for _, restarted := range []int{1, 0} { // So that all probes connect anew.
		stopMember(t, g.members[restarted])
		g.members[restarted] = openAll(t, g.all[restarted])[0]
		since := time.Now()
		for i, member := range g.members {
			testkit.Eventually(t, "the members probe each other", func() bool {
				peer, _ := member.manager.Load().Peer(g.all[1-i].Member)
				return peer.LastSeen.After(since)
			})
		}
	}
	if !bytes.Equal(g.served(0).ServerCertificate, issued) {
		t.Error("a restart brings another certificate")
	}
}

func TestPushRefusesBadCertificatesBeforeAnythingChanges(t *testing.T) {
	t.Parallel()
	g := newPushGroup(t, 1)
	m, ca, stranger, old, key := g.ada(0), g.authority("urn:demo:ca"), g.authority("urn:demo:other"), g.served(0).ServerCertificate, pemOf(g.key)
	m.call(ua.StatusOK, "AddCertificate", ca.Raw, true)
	for want, change := range map[ua.StatusCode]func(*x509.Certificate){
		ua.StatusBadCertificateURIInvalid:      func(c *x509.Certificate) { c.URIs = g.client.URIs },
		ua.StatusBadCertificateHostNameInvalid: func(c *x509.Certificate) { c.IPAddresses = nil },
		ua.StatusBadCertificateTimeInvalid:     func(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Minute) },
		ua.StatusBadCertificateUseNotAllowed:   func(c *x509.Certificate) { c.ExtKeyUsage = c.ExtKeyUsage[:1] },
		ua.StatusBadCertificateInvalid:         func(c *x509.Certificate) { c.DNSNames = slices.Repeat([]string{"some.host.example"}, 2000) },
	} {
		m.update(want, key, g.issue(ca, g.key, change).Raw)
	}
	good := g.issue(ca, g.key).Raw
	m.update(ua.StatusBadCertificateInvalid, key, []byte("text"))
	m.update(ua.StatusBadCertificatePolicyCheckFailed, key, g.issue(ca, testkit.RSAKey(t, 1024)).Raw)
	m.update(ua.StatusBadCertificateChainIncomplete, key, g.issue(stranger, g.key).Raw, stranger.Raw)
	m.update(ua.StatusBadCertificateUntrusted, key, g.issue(nil, g.key).Raw)
	m.update(ua.StatusBadSecurityChecksFailed, nil, good)
	m.update(ua.StatusBadSecurityChecksFailed, key, old)
	m.update(ua.StatusBadNotSupported, []byte("text"), good)
	m.update(ua.StatusBadNotSupported, append(pemOf(g.key), make([]byte, 16<<10)...), good)
	m.call(ua.StatusBadNotSupported, "UpdateCertificate", null, null, good, [][]byte{}, "PFX", key)
	m.call(ua.StatusBadInvalidArgument, "UpdateCertificate", ua.NewNumericNodeID(0, id.Server), null, good, [][]byte{}, "PEM", key)
	m.call(ua.StatusBadInvalidArgument, "CreateSigningRequest", null, null, "no subject", false, []byte{})
	m.call(ua.StatusBadInvalidArgument, "CreateSigningRequest", null, null, "", true, make([]byte, 31))
	m.call(ua.StatusBadNothingToDo, "ApplyChanges")

	other := g.ada(0)
	other.update(ua.StatusOK, key, good)
	m.update(ua.StatusBadTransactionPending, key, good)
	m.call(ua.StatusBadSessionIDInvalid, "ApplyChanges")
	must(t, other.Close(t.Context()))
	m.call(ua.StatusBadNothingToDo, "ApplyChanges")
	m.update(ua.StatusOK, key, good)
	m.call(ua.StatusOK, "CancelChanges")
	m.call(ua.StatusBadNothingToDo, "ApplyChanges")
	m.update(ua.StatusOK, key, good)
	m.call(ua.StatusOK, "RemoveCertificate", thumbprintOf(ca.Raw), true)
	m.call(ua.StatusBadCertificateChainIncomplete, "ApplyChanges")
	stored, err := os.ReadFile(pki.ApplicationCertificateFile(OPCUADir(g.all[0].DataDir)))
	if err != nil || !bytes.Equal(stored, old) || !bytes.Equal(g.served(0).ServerCertificate, old) {
		t.Fatalf("the certificate has changed: %v", err)
	}
	m.call(ua.StatusOK, "AddCertificate", ca.Raw, true)
	m.call(ua.StatusOK, "ApplyChanges")
	request := g.ada(0).call(ua.StatusOK, "CreateSigningRequest", null, null, "", false, []byte{}).([]byte)
	if !bytes.Contains(request, g.client.RawSubjectPublicKeyInfo) {
		t.Error("the key that came with the certificate is not in use")
	}
}

func TestPushTakesAnAdministratorAndEncryption(t *testing.T) {
	t.Parallel()
	g := newPushGroup(t, 1)
	viewer, err := g.dial(0, g.client.Raw, "bob", ua.MessageSecurityModeSignAndEncrypt)
	must(t, err)
	signed, err := g.dial(0, g.client.Raw, "ada", ua.MessageSecurityModeSign)
	must(t, err)
	one, none := uint32(1), []byte{}
	for name, args := range map[string][]any{
		"CreateSigningRequest": {null, null, "", false, none}, "UpdateCertificate": {null, null, none, [][]byte{}, "", none},
		"ApplyChanges": nil, "CancelChanges": nil, "GetRejectedList": nil, "Open": {byte(1)}, "OpenWithMasks": {one}, "Read": {one, int32(1)},
		"Write": {one, none}, "GetPosition": {one}, "SetPosition": {one, uint64(0)}, "Close": {one}, "CloseAndUpdate": {one},
		"AddCertificate": {none, true}, "RemoveCertificate": {"", true},
	} {
		viewer.call(ua.StatusBadUserAccessDenied, name, args...)
		signed.call(ua.StatusBadSecurityModeInsufficient, name, args...)
	}
	if viewer.value(id.ServerConfiguration_CertificateGroups_DefaultApplicationGroup_TrustList_UserWritable) != false {
		t.Error("the trust list is said to be writable by a viewer")
	}
	m := g.ada(0)
	for nodeID, want := range map[uint32]any{
		id.ServerConfiguration_ApplicationURI: g.all[0].OPCUA.ApplicationURI, id.ServerConfiguration_ServerCapabilities: []string{"DA"},
		id.ServerConfiguration_SupportedPrivateKeyFormats: []string{"PEM"}, id.ServerConfiguration_MulticastDnsEnabled: false,
		id.ServerConfiguration_MaxTrustListSize:                                                 uint32(endpoint.MaxTrustListSize),
		id.ServerConfiguration_CertificateGroups_DefaultApplicationGroup_TrustList_UserWritable: true,
	} {
		if got := m.value(nodeID); !reflect.DeepEqual(got, want) {
			t.Errorf("i=%d is %v, want %v", nodeID, got, want)
		}
	}
}
