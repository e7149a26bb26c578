package channel

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gopcua/opcua/ua"

	"quorate/testkit"
)

var plainClient = ClientConfig{PolicyURI: ua.SecurityPolicyURINone, Mode: ua.MessageSecurityModeNone, RequestTimeout: testkit.Patience}

func securedClient(o SecurityOffer, own, server identity) ClientConfig {
	return ClientConfig{PolicyURI: o.PolicyURI, Mode: o.Mode, Certificate: own.cert, Key: own.key, ServerCertificate: server.cert, RequestTimeout: testkit.Patience}
}

func mustOpen(t *testing.T, addr string, cfg ClientConfig) *Client {
	t.Helper()
	c, err := Dial(t.Context(), "opc.tcp://"+addr, cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// readOf asks for n nodes of a name; echo answers with as many times the name.
func readOf(name string, n int) *ua.ReadRequest {
	r := new(ua.ReadRequest)
	for range n {
		r.NodesToRead = append(r.NodesToRead, &ua.ReadValueID{NodeID: ua.NewStringNodeID(1, name)})
	}
	return r
}

func echoed(ctx context.Context, c *Client, name string, n int) error {
	response, err := c.Call(ctx, nil, readOf(name, n))
	if err != nil {
		return err
	}
	if got := response.(*ua.ReadResponse).Results; len(got) != n || got[n-1].Value.Value() != "ns=1;s="+name {
		return fmt.Errorf("%d results that are not those of %.20s", len(got), name)
	}
	return nil
}

func TestClientHasEveryPolicyAndKeySize(t *testing.T) {
	for _, bits := range [][2]int{{2048, 4096}, {4096, 2048}} {
		own, server := newIdentity(t, "client", bits[0]), newIdentity(t, "server", bits[1])
		_, addr := start(t, Config{Certificate: server.certificate, Limits: Limits{MaxChunkSize: MinChunkSize}}, &echo{})
		for _, o := range allOffers() {
			c := mustOpen(t, addr, securedClient(o, own, server))
			if err := errors.Join(echoed(t.Context(), c, "a", 1), echoed(t.Context(), c, strings.Repeat("b", 1000), 300)); err != nil {
				t.Errorf("%v, %v: %v", bits, o, err)
			}
		}
	}
}

func TestClientRenewsUnderLoad(t *testing.T) {
	var tokens atomic.Int64
	_, addr := start(t, Config{Events: Events{Opened: func(net.Addr, string, ua.MessageSecurityMode, bool) { tokens.Add(1) }}, Now: new(clock).now}, &echo{})
	cfg := securedClient(allOffers()[2], newIdentity(t, "client", 2048), newIdentity(t, "server", 2048))
	cfg.TokenLifetime = time.Second
	c := mustOpen(t, addr, cfg)
	ctx, cancel := context.WithTimeout(t.Context(), testkit.Patience)
	defer cancel()
	var callers sync.WaitGroup
	for i := range 8 {
		callers.Go(func() {
			for tokens.Load() < 3 {
				if err := echoed(ctx, c, fmt.Sprint("caller", i), 1+i); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	callers.Wait()
}

// A client that was silent through one renewal and sends during the next does so with a token
// that the server has not seen in use.
func TestATokenThatWasNeverUsedOutlivesTheNextRenewal(t *testing.T) {
	at := &clock{}
	_, addr := start(t, Config{Now: at.now}, &echo{})
	r := dialRaw(t, addr).hello()
	r.open(ua.SecurityTokenRequestTypeIssue, time.Minute)
	at.advance(45 * time.Second)
	second := r.open(ua.SecurityTokenRequestTypeRenew, time.Minute).SecurityToken.TokenID
	at.advance(45 * time.Second)
	r.open(ua.SecurityTokenRequestTypeRenew, time.Minute)
	r.tokenID = second
	r.alive()
}

func TestClientTellsWhyTheServerRefused(t *testing.T) {
	_, addr := start(t, Config{Verify: func([]byte) ua.StatusCode { return ua.StatusBadCertificateRevoked }}, &echo{})
	_, err := Dial(t.Context(), "opc.tcp://"+addr, securedClient(allOffers()[1], newIdentity(t, "client", 2048), newIdentity(t, "server", 2048)))
	if !errors.Is(err, ua.StatusBadCertificateRevoked) || !strings.Contains(err.Error(), "client certificate is not accepted") {
		t.Error(err)
	}
}

func TestClientRefusesAChangedResponse(t *testing.T) {
	_, addr := start(t, Config{}, &echo{})
	cfg := securedClient(allOffers()[1], newIdentity(t, "client", 2048), newIdentity(t, "server", 2048))
	for _, kind := range []string{"OPNF", "MSGF"} {
		nc, err := net.Dial("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		c, err := newClient(cfg)
		if err != nil {
			t.Fatal(err)
		}
		if err = c.start(t.Context(), flipping{nc, kind}, "opc.tcp://"+addr); err == nil {
			err = echoed(t.Context(), c, "a", 1)
		}
		c.Close()
		if !errors.Is(err, ua.StatusBadSecurityChecksFailed) {
			t.Errorf("%s: %v", kind, err)
		}
	}
}

// flipping changes the last bit of what is read, if that begins with a chunk of a kind.
type flipping struct {
	net.Conn
	kind string
}

func (f flipping) Read(b []byte) (int, error) {
	n, err := f.Conn.Read(b)
	if bytes.HasPrefix(b[:n], []byte(f.kind)) {
		b[n-1] ^= 1
	}
	return n, err
}

func TestClientCallsCostFewAllocations(t *testing.T) {
	answer := readResponse(&ua.ReadRequest{RequestHeader: &ua.RequestHeader{}, NodesToRead: readOf("a", 1).NodesToRead})
	_, addr := start(t, Config{}, &echo{serve: func(ch *Channel, id uint32, _ ua.Request) { _ = ch.Send(id, answer) }})
	c, request := mustOpen(t, addr, plainClient), readOf("a", 1)
	got := testing.AllocsPerRun(500, func() {
		if _, err := c.Call(t.Context(), nil, request); err != nil {
			t.Fatal(err)
		}
	})
	t.Logf("%v allocations, the server's included", got)
	if got > 16 {
		t.Errorf("%v allocations", got)
	}
}
