package endpoint

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/certstore"
	"quorate/opcua/channel"
	"quorate/testkit"
)

// discoveryServer notes the registrations that it gets.
type discoveryServer struct {
	url         string
	certificate certificate
	offer       channel.SecurityOffer
	old         bool // has no RegisterServer2

	mu    sync.Mutex
	heard []string
}

func newDiscoveryServer(t *testing.T, offer channel.SecurityOffer, old bool) *discoveryServer {
	t.Helper()
	l := listen(t)
	d := &discoveryServer{url: "opc.tcp://" + l.Addr().String(), certificate: certificateOf(t, "urn:demo:lds"), offer: offer, old: old}
	s, err := channel.NewServer(channel.Config{Offers: []channel.SecurityOffer{offer}, Certificate: d.certificate.give}, d)
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- s.Serve(l) }()
	t.Cleanup(func() {
		_ = s.Shutdown(context.Background())
		<-done
	})
	return d
}

func (d *discoveryServer) Closed(*channel.Channel) {}

func (d *discoveryServer) Serve(ch *channel.Channel, requestID uint32, req ua.Request) {
	note := func(s *ua.RegisteredServer, capabilities []string) {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.heard = append(d.heard, fmt.Sprint(s.ServerURI, " ", s.DiscoveryURLs, capabilities, s.IsOnline, ch.SecurityMode() == d.offer.Mode))
	}
	var resp ua.Response = &ua.ServiceFault{}
	status := ua.StatusOK
	switch r := req.(type) {
	case *ua.GetEndpointsRequest:
		resp = &ua.GetEndpointsResponse{Endpoints: []*ua.EndpointDescription{{
			EndpointURL: d.url, SecurityPolicyURI: d.offer.PolicyURI, SecurityMode: d.offer.Mode, ServerCertificate: d.certificate.der,
			Server: &ua.ApplicationDescription{ApplicationURI: "urn:demo:lds", ApplicationName: ua.NewLocalizedText("LDS")},
		}}}
	case *ua.RegisterServer2Request:
		if d.old {
			status = ua.StatusBadServiceUnsupported
			break
		}
		note(r.Server, r.DiscoveryConfiguration[0].Value.(*ua.MdnsDiscoveryConfiguration).ServerCapabilities)
		resp = &ua.RegisterServer2Response{ConfigurationResults: []ua.StatusCode{ua.StatusBadNotSupported}}
	case *ua.RegisterServerRequest:
		note(r.Server, nil)
		resp = &ua.RegisterServerResponse{}
	default:
		status = ua.StatusBadServiceUnsupported
	}
	resp.SetHeader(&ua.ResponseHeader{RequestHandle: req.Header().RequestHandle, ServiceResult: status})
	_ = ch.Send(requestID, resp)
}

func (d *discoveryServer) await(t *testing.T, capabilities string, online bool) {
	t.Helper()
	want := fmt.Sprintf("urn:demo:m1 [opc.tcp://m1:4840] [%s] %v true", capabilities, online)
	testkit.Eventually(t, want, func() bool {
		d.mu.Lock()
		defer d.mu.Unlock()
		return slices.Contains(d.heard, want)
	})
}

func (d *discoveryServer) use(c *Config) {
	c.Registration = Registration{DiscoveryURL: d.url, EndpointURL: "opc.tcp://m1:4840", Interval: 100 * time.Millisecond}
}

var encrypted = channel.SecurityOffer{PolicyURI: ua.SecurityPolicyURIBasic256Sha256, Mode: ua.MessageSecurityModeSignAndEncrypt}

func TestRegistrationIsRenewedAndWithdrawn(t *testing.T) {
	d, g := newDiscoveryServer(t, encrypted, false), newGroup(t, "m1", "m2")
	e, _ := serve(t, listen(t), "m1", g, &fitness{}, d.use)
	d.await(t, "DA", true)
	g.publish("WARM", serverNamed("m1", "Primary"), serverNamed("m2", "Backup"))
	d.await(t, "DA NTRS", true)
	if err := e.Shutdown(within(t)); err != nil {
		t.Fatal(err)
	}
	d.await(t, "DA NTRS", false)
}

func TestRegistrationWithAnOldDiscoveryServer(t *testing.T) {
	d := newDiscoveryServer(t, encrypted, true)
	serve(t, listen(t), "m1", newGroup(t, "m1"), &fitness{}, d.use)
	d.await(t, "", true)
}

func TestRegistrationNeedsTrustAndSecurity(t *testing.T) {
	store, err := certstore.Open(t.TempDir(), certstore.Options{})
	if err != nil {
		t.Fatal(err)
	}
	d := newDiscoveryServer(t, encrypted, false)
	e, _ := serve(t, listen(t), "m1", newGroup(t, "m1"), &fitness{}, d.use, func(c *Config) { c.Applications = store })
	if err := e.register(within(t), true, testkit.Patience); err == nil || !strings.Contains(err.Error(), "BadCertificateUntrusted") {
		t.Errorf("with one that is not trusted: %v", err)
	}
	trust(t, store, d.certificate)
	d.await(t, "DA", true)

	open := newDiscoveryServer(t, channel.SecurityOffer{PolicyURI: ua.SecurityPolicyURINone, Mode: ua.MessageSecurityModeNone}, false)
	e, _ = serve(t, listen(t), "m1", newGroup(t, "m1"), &fitness{}, open.use)
	if err := e.register(within(t), true, testkit.Patience); err == nil || !strings.Contains(err.Error(), "no endpoint with security") {
		t.Errorf("with one that has no security: %v", err)
	}
}
