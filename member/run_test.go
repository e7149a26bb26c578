package member

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"
	"go.uber.org/goleak"

	"quorate/opcua/login"
	"quorate/opcua/server"
	"quorate/opcua/session"
	"quorate/pki"
	"quorate/testkit"
)

// TestServerStateChangeGoesThroughTheLog declares maintenance over OPC UA, as an administrator who logs in by password, and looks for it in the
// replicated state, with the name of who did it. An anonymous session may not.
func TestServerStateChangeGoesThroughTheLog(t *testing.T) {
	all := devSettings(t, 1)
	s := all[0]
	const password = "correct horse battery staple"
	if err := login.Add(UserFile(s.DataDir), server.RoleNames(), login.User{Name: "ada", Role: "administrator"}, []byte(password)); err != nil {
		t.Fatal(err)
	}
	m := run(t, s)
	ctx, stop := context.WithTimeout(t.Context(), testkit.Patience)
	defer stop()
	publishSet(ctx, t, m, all)
	certificate, key, err := pki.EnsureApplicationCertificate(t.TempDir(), "urn:quorate:test", []string{"localhost"}, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	call := func(user, password string, state ua.ServerState) ua.StatusCode {
		t.Helper()
		c, err := session.Open(ctx, s.OPCUA.EndpointURL, session.Options{
			Policy: session.Basic256Sha256, Certificate: certificate, Key: key, User: user, Password: password,
		})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		answer, err := session.Call[*ua.CallResponse](ctx, c, &ua.CallRequest{MethodsToCall: []*ua.CallMethodRequest{{
			ObjectID: ua.NewNumericNodeID(0, id.Server), MethodID: ua.NewNumericNodeID(0, id.Server_RequestServerStateChange),
			InputArguments: []*ua.Variant{ua.MustVariant(int32(state)), ua.MustVariant(time.Now().Add(time.Hour)), ua.MustVariant(uint32(0)),
				ua.MustVariant(ua.NewLocalizedText("new bearings")), ua.MustVariant(false)},
		}}})
		if err != nil {
			t.Fatal(err)
		}
		return answer.Results[0].StatusCode
	}
	if status := call("", "", ua.ServerStateSuspended); status != ua.StatusBadUserAccessDenied {
		t.Errorf("anonymous: %v, want BadUserAccessDenied", status)
	}
	if status := call("ada", password, ua.ServerStateSuspended); status != ua.StatusOK {
		t.Fatalf("administrator: %v", status)
	}
	declared, _ := m.node.Local().State.Maintenance("m1")
	if !declared.GetActive() || declared.GetReason() != "new bearings" || declared.GetActor().GetName() != "ada" || declared.GetEstimatedReturn() == nil {
		t.Errorf("the state has %v", declared)
	}
	if from := declared.GetActor().GetAddress(); !strings.HasPrefix(from, "127.0.0.1:") {
		t.Errorf("it came from %q", from)
	}
	if status := call("ada", password, ua.ServerStateRunning); status != ua.StatusOK {
		t.Errorf("and back: %v", status)
	}
	if declared, _ := m.node.Local().State.Maintenance("m1"); declared.GetActive() {
		t.Errorf("still in maintenance: %v", declared)
	}
}

func TestServeEndsWithItsContext(t *testing.T) {
	defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
	m := open(t, devSettings(t, 1)[0])
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := m.RunUntil(ctx); err != nil {
		t.Error(err)
	}
}

func TestServeEndsWithTheFailureOfAPart(t *testing.T) {
	defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
	m := open(t, devSettings(t, 1)[0])
	m.failures <- errors.New("node: the disk is gone")
	err := m.RunUntil(t.Context())
	if err == nil || err.Error() != "the member can't go on: node: the disk is gone" {
		t.Errorf("error %v", err)
	}
}

// A listener that dies takes the member with it: half a member would look alive.
func TestAPartThatEndsByItselfIsAFailure(t *testing.T) {
	defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
	m := open(t, devSettings(t, 1)[0])
	if err := m.rpc.Shutdown(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := m.RunUntil(t.Context()); err == nil || !strings.Contains(err.Error(), "ended by itself") {
		t.Errorf("error %v", err)
	}
}

func TestEachPortInUseIsNamed(t *testing.T) {
	defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
	s := devSettings(t, 1)[0]
	for key, address := range map[string]string{
		"grpc.address": s.GRPC.Address, "http.address": s.HTTP.Address, "opcua.address": s.OPCUA.Address, "raft.address": s.Raft.Address,
	} {
		taken, err := net.Listen("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := Open(s, "test", NewLogger(s, io.Discard)); err == nil || !strings.HasPrefix(err.Error(), key+": ") {
			t.Errorf("%s is in use: error %v", key, err)
		}
		taken.Close()
	}
	// Nothing holds on to the ports after the failures.
	m, err := Open(s, "test", NewLogger(s, io.Discard))
	if err != nil {
		t.Fatal(err)
	}
	if err := m.Stop(t.Context()); err != nil {
		t.Error(err)
	}
}

// TestStopIsBounded: what hangs is not waited for.
func TestStopIsBounded(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		failure := errors.New("it failed")
		if err := within(stopLimit, func() error { return failure }); !errors.Is(err, failure) {
			t.Errorf("it is %v, want %v", err, failure)
		}
		release := make(chan struct{})
		defer close(release)
		began := time.Now()
		err := within(stopLimit, func() error {
			<-release
			return nil
		})
		if took := time.Since(began); err == nil || took != stopLimit {
			t.Errorf("a stop that hangs: %v after %v", err, took)
		}
	})
}
