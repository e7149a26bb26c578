package rpc

import (
	"fmt"
	"slices"
	"sync"
	"testing"

	"quorate/node"
	quoratev1 "quorate/proto/quorate/v1"
)

// Each attempt is recorded once: by the state machine, or else by way of Config.Trail.
func TestTheTrailIsToldWhatTheLogHasNotSeen(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	var gathered, applied []string
	words := func(r *quoratev1.AuditRecord) string {
		return fmt.Sprint(r.GetClass(), " ", r.GetActor().GetRole(), " ", r.GetMethod(), " ", r.GetResult())
	}
	people := newSite(t)
	h := serve(t, Config{Node: openNode(t, node.Limits{}), Credentials: people.member, Trail: func(r *quoratev1.AuditRecord) {
		mu.Lock()
		defer mu.Unlock()
		gathered = append(gathered, words(r))
	}})
	ctx, viewer := testContext(t), h.dial(t, people.viewer)
	asOperator := quoratev1.NewTopologyServiceClient(h.dial(t, people.operator))
	for _, id := range []string{"p1", "p1", "p2", ""} {
		_, _ = asOperator.PublishTopology(ctx, publish(id, 0, lineA()))
	}
	_, _ = quoratev1.NewTopologyServiceClient(viewer).PublishTopology(ctx, publish("p4", 1, lineA()))
	if stream, err := quoratev1.NewSnapshotServiceClient(viewer).SaveSnapshot(ctx, &quoratev1.SaveSnapshotRequest{}); err == nil {
		_, _ = stream.Recv()
	}
	answer, err := quoratev1.NewAuditServiceClient(h.dial(t, people.administrator)).ListAuditRecords(ctx, &quoratev1.ListAuditRecordsRequest{})
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range answer.GetRecords() {
		applied = append(applied, words(r))
	}
	if want := []string{"changes operator PublishTopology accepted", "refusals operator PublishTopology refused"}; !slices.Equal(applied, want) {
		t.Errorf("the state has %q, want %q", applied, want)
	}
	mu.Lock()
	defer mu.Unlock()
	want := []string{"refusals operator PublishTopology refused", "refusals viewer PublishTopology refused", "refusals viewer SaveSnapshot refused"}
	if !slices.Equal(gathered, want) {
		t.Errorf("gathered %q, want %q", gathered, want)
	}
}

func TestTheTrailIsToldOfRequestsThatReachNoService(t *testing.T) {
	t.Parallel()
	people, records := newSite(t), make(chan *quoratev1.AuditRecord, 8)
	h := serve(t, Config{
		Node: openNode(t, node.Limits{}), Credentials: people.member, Metrics: newMetrics(t),
		Trail: func(r *quoratev1.AuditRecord) { records <- r },
	})
	client, base := h.httpClient(t, people.proxy)
	get(t, client, base+metricsPath+"?token=secret")
	get(t, client, base+"/v1/topology")
	for _, want := range []string{"refusals proxy HTTP GET /metrics", "refusals proxy GetTopology "} {
		if len(records) == 0 {
			t.Fatalf("%q is missing", want)
		}
		if r := <-records; fmt.Sprint(r.GetClass(), " ", r.GetActor().GetRole(), " ", r.GetMethod(), " ", r.GetObject()) != want {
			t.Errorf("got %v, want %q", r, want)
		}
	}
}
