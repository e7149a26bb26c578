package interop

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"testing"
	"time"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/opcua/session"
	"quorate/testkit"
)

// largeDoubles is the length of the server's large array: 10 MB.
const largeDoubles = 1_250_000

// nodeServer runs node-opcua's server until the test ends, and returns its URL.
func nodeServer(t *testing.T) string {
	t.Helper()
	requireClient(t)
	if _, err := os.Stat("node_modules/node-opcua-server"); err != nil {
		const missing = "node-opcua's server is not installed: run `make test`, or `npm ci` in opcua/interop"
		if os.Getenv("CI") == "true" {
			t.Fatal(missing)
		}
		t.Skip(missing)
	}
	own, port := newIdentity(t, "urn:quorate:interop:server", testkit.RSAKey(t, 2048), nil), testkit.Ports(t)+1
	data := t.TempDir()
	for _, folder := range []string{"pki", "users"} { // With a key in them, none is made.
		if err := os.CopyFS(data+"/"+folder, os.DirFS(own.pki)); err != nil {
			t.Fatal(err)
		}
	}
	options, err := json.Marshal(map[string]any{
		"port": port, "data": data, "uri": own.uri, "certificateFile": own.cert, "privateKeyFile": own.pem,
		"policies": session.PolicyNames(), "user": "ada", "password": "secret", "doubles": largeDoubles,
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), scenarioLimit)
	var log bytes.Buffer
	cmd := exec.CommandContext(ctx, nodeBinary, "server.mjs", string(options))
	cmd.Stderr = &log
	_, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr, cmd.Start()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cancel()
		_ = cmd.Wait() // It is killed.
		if t.Failed() {
			t.Logf("the server said:\n%s", log.Bytes())
		}
	})
	if _, err := bufio.NewReader(out).ReadString('\n'); err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("opc.tcp://127.0.0.1:%d", port)
}

// TestOurClientAtNodeOPCUA is the other way round: package session talks to a third party's server.
func TestOurClientAtNodeOPCUA(t *testing.T) {
	t.Parallel()
	url := nodeServer(t)
	application, person := newIdentity(t, "urn:quorate:interop:client", testkit.RSAKey(t, 3072), nil), newIdentity(t, "urn:ada", testkit.RSAKey(t, 2048), nil)
	base := session.Options{Certificate: application.der, Key: application.key, RequestTimeout: testkit.Patience}
	state, large := ua.NewNumericNodeID(0, id.Server_ServerStatus_State), ua.NewStringNodeID(1, "large")
	read := func(o session.Options, nodes ...*ua.NodeID) ([]*ua.DataValue, error) {
		s, err := session.Open(t.Context(), url, o)
		if err != nil {
			return nil, err
		}
		defer s.Close()
		return s.Read(t.Context(), nodes...)
	}
	for _, offer := range offers() {
		o := base
		if o.Policy = offer.Policy; o.Policy != session.None {
			o.Mode = offer.Mode
		}
		named, certified := o, o
		named.User, named.Password = "ada", "secret"
		certified.UserCertificate, certified.UserKey = person.der, person.key
		for login, o := range map[string]session.Options{"anonymous": o, "by name": named, "by certificate": certified} {
			nodes := []*ua.NodeID{state}
			if login == "anonymous" { // Several chunks each way.
				nodes = slices.Repeat(nodes, 5000)
			}
			if got, err := read(o, nodes...); err != nil || got[len(got)-1].Value.Value() != int32(ua.ServerStateRunning) {
				t.Errorf("%v, %s: %v", offer, login, err)
			}
		}
	}
	wrong := base
	wrong.User, wrong.Password = "ada", "guessed"
	if _, err := read(wrong, state); !errors.Is(err, ua.StatusBadUserAccessDenied) {
		t.Errorf("a wrong password: %v", err)
	}
	got, err := read(base, large)
	if err != nil {
		t.Fatal(err)
	}
	if all, _ := got[0].Value.Value().([]float64); len(all) != largeDoubles || all[largeDoubles-1] != largeDoubles-1 {
		t.Errorf("%d doubles, %v", len(all), got[0].Status)
	}
	t.Run("renewal", func(t *testing.T) { publishThroughRenewals(t, url, base) })
}

// publishThroughRenewals follows the server's clock for longer than a token is accepted.
func publishThroughRenewals(t *testing.T, url string, o session.Options) {
	o.TokenLifetime, o.SessionTimeout = tokenLife, time.Minute
	s, err := session.Open(t.Context(), url, o)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if s.Timeout() != time.Minute {
		t.Errorf("the session's time-out is %v", s.Timeout())
	}
	created, err := session.Call[*ua.CreateSubscriptionResponse](t.Context(), s, &ua.CreateSubscriptionRequest{
		RequestedPublishingInterval: 50, RequestedLifetimeCount: 1000, RequestedMaxKeepAliveCount: 2, PublishingEnabled: true,
	})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := session.Call[*ua.CreateMonitoredItemsResponse](t.Context(), s, &ua.CreateMonitoredItemsRequest{
		SubscriptionID: created.SubscriptionID, ItemsToCreate: []*ua.MonitoredItemCreateRequest{{
			ItemToMonitor:  &ua.ReadValueID{NodeID: ua.NewNumericNodeID(0, id.Server_ServerStatus_CurrentTime), AttributeID: ua.AttributeIDValue},
			MonitoringMode: ua.MonitoringModeReporting,
		}},
	}); err != nil {
		t.Fatal(err)
	}
	changes, answered := 0, make(chan error, 1)
	for began := time.Now(); time.Since(began) < tokenLife*4/3; {
		err := s.Send(t.Context(), &ua.PublishRequest{}, func(r ua.Response, err error) {
			if published, ok := r.(*ua.PublishResponse); ok {
				changes += len(published.NotificationMessage.NotificationData)
			}
			answered <- err
		})
		if err == nil {
			err = <-answered
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if changes == 0 || s.Err() != nil {
		t.Errorf("%d changes, %v", changes, s.Err())
	}
}
