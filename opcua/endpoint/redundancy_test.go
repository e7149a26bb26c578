package endpoint

import (
	"context"
	"slices"
	"testing"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/redundancy"
	"quorate/testkit"
)

func TestServerRedundancyIsOfTheTypeThatFits(t *testing.T) {
	g := newGroup(t, "m1", "m2", "m3")
	_, cfg := serve(t, listen(t), "m3", g, &fitness{})
	object := connect(t, cfg.Endpoint).Node(ua.NewNumericNodeID(0, id.Server_ServerRedundancy))
	becomes := func(what string, want ...uint32) {
		t.Helper()
		slices.Sort(want)
		testkit.Eventually(t, what, func() bool {
			references, err := object.References(within(t), id.References, ua.BrowseDirectionForward, ua.NodeClassAll, true)
			if err != nil {
				t.Fatal(err)
			}
			var got []uint32
			for _, r := range references {
				got = append(got, r.NodeID.NodeID.IntID())
			}
			slices.Sort(got)
			return slices.Equal(got, want)
		})
	}
	plain := []uint32{id.ServerRedundancyType, redundancySupport, redundantServerArray}
	becomes("plain before the first publish", plain...)
	for _, step := range []struct {
		mode, second string
		want         []uint32
	}{
		{"WARM", "m3", []uint32{id.NonTransparentRedundancyType, redundancySupport, redundantServerArray, serverURIArray}},
		{"NONE", "m3", plain},
		{"HOT", "m3", []uint32{id.NonTransparentRedundancyType, redundancySupport, redundantServerArray, serverURIArray}},
		{"HOT", "m2", plain},
	} {
		g.publish(step.mode, serverNamed("m1", redundancy.Primary), serverNamed(step.second, redundancy.Backup))
		becomes("the type for "+step.mode+" with "+step.second, step.want...)
	}
}

func TestLevelFallsBeforeConnectionsAreCut(t *testing.T) {
	g := newGroup(t, "m1", "m2")
	g.publish("WARM", serverNamed("m1", redundancy.Primary), serverNamed("m2", redundancy.Backup))
	f := &fitness{}
	f.move(healthyPrimary)
	e, cfg := serve(t, listen(t), "m1", g, f, func(c *Config) { c.ShutdownNotice = MaxShutdownNotice })
	seen := watching(t, cfg, "ServiceLevel")
	next := func(want byte) {
		t.Helper()
		select {
		case r := <-seen:
			if r.Value != want {
				t.Fatalf("%+v, want %d", r, want)
			}
		case <-within(t).Done():
			t.Fatalf("the level did not become %d", want)
		}
	}
	next(255)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- e.Shutdown(ctx) }()
	defer func() { cancel(); <-ended }()
	next(1)
	expectValues(t, cfg, []any{"NoData", []any{
		&ua.RedundantServerDataType{ServerID: "urn:demo:m1", ServiceLevel: 1, ServerState: ua.ServerStateShutdown},
		&ua.RedundantServerDataType{ServerID: "urn:demo:m2", ServiceLevel: 1, ServerState: ua.ServerStateUnknown},
	}}, "ns=2;s=servers/m1/Band", "RedundantServerArray")
	// Maintenance is lower still, and tells clients when to come back.
	down := healthyPrimary
	down.Maintenance = true
	f.move(down)
	next(0)
}
