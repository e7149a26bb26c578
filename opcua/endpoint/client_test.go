package endpoint

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gopcua/opcua/ua"

	uaclient "quorate/opcua/client"
	"quorate/redundancy"
)

func TestReadRefusesWhatItCannotAsk(t *testing.T) {
	if _, err := uaclient.Read(within(t), uaclient.Config{Endpoint: "opc.tcp://127.0.0.1:1"}); err == nil || !strings.Contains(err.Error(), "nodes: 0 given") {
		t.Errorf("no nodes: %v", err)
	}
	if _, err := uaclient.Read(within(t), uaclient.Config{}, slices.Repeat([]string{"i=1"}, uaclient.MaxNodes+1)...); err == nil || !strings.Contains(err.Error(), "nodes: 1001 given") {
		t.Errorf("too many nodes: %v", err)
	}
	l := listen(t)
	closed := "opc.tcp://" + l.Addr().String()
	l.Close()
	if _, err := uaclient.Read(within(t), uaclient.Config{Endpoint: closed}, "i=2267"); err == nil {
		t.Error("a server that is not there was read")
	}
	if err := uaclient.Watch(within(t), uaclient.Config{Endpoint: closed}, 0, []string{"i=2267"}, func(uaclient.Reading) {}); err == nil || errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("a server that is not there was watched: %v", err)
	}
	if err := uaclient.Watch(within(t), uaclient.Config{}, time.Hour, []string{"i=2267"}, nil); err == nil || !strings.Contains(err.Error(), "interval: 1h0m0s") {
		t.Errorf("interval: %v", err)
	}
}

// watching watches a node until the test ends, and gives what it sees.
func watching(t *testing.T, cfg uaclient.Config, nodes ...string) <-chan uaclient.Reading {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	seen := make(chan uaclient.Reading, 10_000)
	done := make(chan error, 1)
	go func() {
		done <- uaclient.Watch(ctx, cfg, 10*time.Millisecond, nodes, func(r uaclient.Reading) { seen <- r })
	}()
	t.Cleanup(func() {
		cancel()
		if err := <-done; !errors.Is(err, context.Canceled) {
			t.Errorf("Watch: %v", err)
		}
	})
	return seen
}

func next(t *testing.T, seen <-chan uaclient.Reading) uaclient.Reading {
	t.Helper()
	select {
	case r := <-seen:
		return r
	case <-time.After(10 * time.Second):
		t.Fatal("nothing was seen for 10 s")
		return uaclient.Reading{}
	}
}

func TestWatchSeesEveryChangeOfTheLevel(t *testing.T) {
	g := newGroup(t, "m1", "m2")
	g.publish("WARM", serverNamed("m1", redundancy.Primary), serverNamed("m2", redundancy.Backup))
	f := &fitness{}
	f.move(healthyPrimary)
	_, cfg := serve(t, listen(t), "m1", g, f)
	seen := watching(t, cfg, "ServiceLevel")
	if r := next(t, seen); r.Value != byte(255) || r.Node != "ServiceLevel" || r.Status != "Good" || r.SourceTimestamp == nil || r.ServerTimestamp == nil {
		t.Fatalf("first value %+v", r)
	}
	for i := range 100 {
		in, want := healthyPrimary, byte(255)
		if in.MidApply = i%2 == 0; in.MidApply {
			want = 200
		}
		f.move(in)
		if r := next(t, seen); r.Value != want {
			t.Fatalf("change %d: %+v, want %d", i, r, want)
		}
	}
}

func TestWatchSeesWhatTheGroupApplies(t *testing.T) {
	g := newGroup(t, "m1", "m2")
	f := &fitness{}
	f.move(healthyPrimary)
	_, cfg := serve(t, listen(t), "m1", g, f)
	seen := watching(t, cfg, "RedundancySupport")
	if r := next(t, seen); r.Value != int32(0) {
		t.Fatalf("before the first publish: %+v", r)
	}
	for i, mode := range []string{"WARM", "HOT", "COLD"} {
		g.publish(mode, serverNamed("m1", redundancy.Primary), serverNamed("m2", redundancy.Backup))
		if r := next(t, seen); r.Value != []int32{2, 3, 1}[i] {
			t.Errorf("after publishing %s: %+v", mode, r)
		}
	}
}

func TestWatchReconnects(t *testing.T) {
	g := newGroup(t, "m1", "m2")
	f := &fitness{}
	f.move(healthyPrimary)
	l := listen(t)
	e, cfg := serve(t, l, "m1", g, f)
	seen := watching(t, cfg, "ServiceLevel", "i=99999")
	unknown := next(t, seen)
	if unknown.Status != "BadNodeIdUnknown" || unknown.Node != "i=99999" {
		t.Errorf("unknown node: %+v", unknown)
	}
	if r := next(t, seen); r.Value != byte(255) {
		t.Errorf("first value %+v", r)
	}
	if err := e.Shutdown(within(t)); err != nil {
		t.Fatal(err)
	}
	for _, node := range []string{"ServiceLevel", "i=99999"} {
		if r := next(t, seen); r.Status != "BadNoCommunication" || r.Node != node {
			t.Errorf("after the server's end: %+v", r)
		}
	}
	again, err := net.Listen("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	serve(t, again, "m1", g, f)
	if r := next(t, seen); r.Status != "BadNodeIdUnknown" {
		t.Errorf("after the restart: %+v", r)
	}
	if r := next(t, seen); r.Value != byte(255) {
		t.Errorf("after the restart: %+v", r)
	}
}

func TestShutdownIsAnnounced(t *testing.T) {
	g := newGroup(t, "m1", "m2")
	f := &fitness{}
	f.move(healthyPrimary)
	e, cfg := serve(t, listen(t), "m1", g, f, func(c *Config) { c.ShutdownNotice = time.Second })
	seen := watching(t, cfg, "State", "ShutdownReason")
	got := map[string]any{}
	for range 2 {
		r := next(t, seen)
		got[r.Node] = r.Value
	}
	if got["State"] != int32(ua.ServerStateRunning) || got["ShutdownReason"] != "" {
		t.Errorf("before the end: %v", got)
	}
	ended := make(chan error, 1)
	ctx := within(t)
	go func() { ended <- e.Shutdown(ctx) }()
	for range 2 {
		r := next(t, seen)
		got[r.Node] = r.Value
	}
	if got["State"] != int32(ua.ServerStateShutdown) || got["ShutdownReason"] != "The member is stopping." {
		t.Errorf("at the end: %v", got)
	}
	if err := <-ended; err != nil {
		t.Error(err)
	}
}
