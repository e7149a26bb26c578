package endpoint

import (
	"context"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"
	"google.golang.org/grpc"

	"quorate/opcua/certstore"
	"quorate/opcua/login"
	"quorate/opcua/server"
	"quorate/opcua/session"
	"quorate/opcua/wire"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

func TestSubjectOfASigningRequest(t *testing.T) {
	for text, want := range map[string]string{
		`CN=m1/O="Plant, A/B"`: `O=Plant\, A/B,CN=m1`, `/cn=m1, S=Bayern , C=DE`: "C=DE,ST=Bayern,CN=m1", "CN=Süd": "CN=Süd",
		"m1": "", "CN=": "", "X=1": "", `CN="m1`: "", "/": "", "CN=a\x00": "", "DC=ü": "", "CN=" + strings.Repeat("a", maxSubjectBytes): "",
	} {
		var names pkix.RDNSequence
		der := parseSubject(text)
		if _, err := asn1.Unmarshal(der, &names); (err != nil) != (want == "") || names.String() != want {
			t.Errorf("%q: %q, %v, want %q", text, names, err, want)
		}
	}
}

func TestPushClosesAHandleThatIsNotUsed(t *testing.T) {
	list := filepath.Join(t.TempDir(), "list")
	const password = "correct horse battery staple"
	if err := login.Add(list, server.RoleNames(), login.User{Name: "ada", Role: "administrator"}, []byte(password)); err != nil {
		t.Fatal(err)
	}
	users, err := login.Open(list, login.Options{Roles: server.RoleNames()})
	if err != nil {
		t.Fatal(err)
	}
	e, client := serve(t, listen(t), "m1", newGroup(t, "m1"), &fitness{}, func(c *Config) { c.Users, c.Push = users, &Push{} })
	own := certificateOf(t, uriOf("m2"))
	s, err := session.Open(within(t), client.Endpoint, session.Options{
		Policy: session.Basic256Sha256, Certificate: own.der, Key: own.key, User: "ada", Password: password,
	})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	for i, want := range []ua.StatusCode{ua.StatusOK, ua.StatusBadNotWritable, ua.StatusOK} {
		answer, err := session.Call[*ua.CallResponse](within(t), s, &ua.CallRequest{MethodsToCall: []*ua.CallMethodRequest{{
			ObjectID:       standard(id.ServerConfiguration_CertificateGroups_DefaultApplicationGroup_TrustList).NodeID(),
			MethodID:       standard(id.ServerConfiguration_CertificateGroups_DefaultApplicationGroup_TrustList_Open).NodeID(),
			InputArguments: []*ua.Variant{ua.MustVariant(byte(ua.OpenFileModeWrite | ua.OpenFileModeEraseExisting))},
		}}})
		if err != nil || answer.Results[0].StatusCode != want {
			t.Fatalf("Open %d: %v, %v, want %v", i, answer, err, want)
		}
		e.push.files.lock()
		for _, f := range e.push.files.open {
			f.used = f.used.Add(-time.Duration(i) * (trustFileIdle + time.Second))
		}
		e.push.files.mu.Unlock()
	}
}

// noTrust is a group whose lists are empty.
type noTrust struct{ quoratev1.TrustServiceClient }

func (noTrust) ListTrust(context.Context, *quoratev1.ListTrustRequest, ...grpc.CallOption) (*quoratev1.ListTrustResponse, error) {
	return &quoratev1.ListTrustResponse{}, nil
}

// gopcua can't encode an array of ByteStrings, so the method is called directly.
func TestPushTakesIssuersInTheirOwnArgument(t *testing.T) {
	own := certificateOf(t, uriOf("m1"))
	authority := func(c *x509.Certificate) { c.IsCA, c.KeyUsage = true, x509.KeyUsageCertSign }
	root := testkit.NewCertificate(t, "urn:demo:root", nil, own.key, authority)
	between := testkit.NewCertificate(t, "urn:demo:between", &root, own.key, authority)
	issued := testkit.NewCertificate(t, uriOf("m1"), &between, own.key, func(c *x509.Certificate) { c.ExtKeyUsage = nil })
	p := &pusher{cfg: &Config{ApplicationURI: uriOf("m1"), Certificate: own.give, Now: time.Now, Push: &Push{
		Trust: func(server.Identity, string) (quoratev1.TrustServiceClient, error) { return noTrust{}, nil },
	}}}
	tooMany := [][]byte{between.Raw, root.Raw}
	for len(tooMany) < certstore.MaxChain {
		tooMany = append(tooMany, testkit.NewCertificate(t, "urn:demo:other", nil, own.key).Raw)
	}
	for want, issuers := range map[ua.StatusCode][][]byte{
		ua.StatusBadCertificateChainIncomplete: {root.Raw}, ua.StatusBadCertificateInvalid: tooMany, ua.StatusOK: {between.Raw, root.Raw, root.Raw},
	} {
		list, err := wire.ByteStrings(issuers)
		if err != nil {
			t.Fatal(err)
		}
		if _, status := p.updateCertificate(t.Context(), pushCall{args: []*ua.Variant{nil, nil, ua.MustVariant(issued.Raw), list, nil, nil}}); status != want {
			t.Errorf("%v, want %v", status, want)
		}
	}
}

func FuzzPushSubject(f *testing.F) {
	f.Add(`CN=m1/O="Plant, A/B",DC=example`)
	f.Fuzz(func(t *testing.T, text string) {
		if der := parseSubject(text); der != nil {
			var names pkix.RDNSequence
			if rest, err := asn1.Unmarshal(der, &names); err != nil || len(rest) > 0 || len(names) == 0 {
				t.Fatalf("%q gives %x: %v", text, der, err)
			}
		}
	})
}

func FuzzPushTrustList(f *testing.F) {
	f.Add((&trustList{{certificateOf(f, uriOf("m1")).der}}).encode(allTrustLists))
	f.Fuzz(func(t *testing.T, content []byte) {
		l, masks, status := decodeTrustList(content)
		if status != ua.StatusOK {
			return
		}
		again, _, status := decodeTrustList(l.encode(masks))
		if status != ua.StatusOK || !reflect.DeepEqual(again.encode(masks), l.encode(masks)) {
			t.Fatalf("what was read is not read again: %v", status)
		}
	})
}
