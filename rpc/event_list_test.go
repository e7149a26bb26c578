package rpc

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"quorate/fsm"
	"quorate/node"
	"quorate/pki"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/story"
)

// told lists with recall, in pages of two, and returns the sentences, newest first, with the last page.
func told(t *testing.T, conn *grpc.ClientConn, request *quoratev1.ListEventsRequest) (string, *quoratev1.ListEventsResponse) {
	t.Helper()
	request = proto.CloneOf(request)
	request.Recall, request.Limit = true, 2
	var sentences []string
	for {
		page, err := quoratev1.NewEventServiceClient(conn).ListEvents(testContext(t), request)
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range page.GetEvents() {
			sentences = append(sentences, story.Tell(e).Sentence())
			request.BeforeRevision, request.BeforeSequence = e.GetRevision(), e.GetSequence()
		}
		if page.GetComplete() {
			return strings.Join(sentences, "; "), page
		}
	}
}

// twoSets has each server of lineA in a set of its own.
func twoSets() *quoratev1.Topology {
	servers := lineA().GetSets()[0].GetServers()
	servers[1].Role = "Primary"
	return &quoratev1.Topology{Sets: []*quoratev1.RedundantSet{{Id: "line-a", Mode: "NONE", Servers: servers[:1]}, {Id: "line-b", Mode: "NONE", Servers: servers[1:]}}}
}

func swappedLineA() *quoratev1.Topology {
	topology := lineA()
	topology.Sets[0].Servers[0].Role, topology.Sets[0].Servers[1].Role = "Backup", "Primary"
	return topology
}

// The answers are the same from a member that remembers all, and from one whose memory a busy night has filled.
func TestWhoChangedWhat(t *testing.T) {
	t.Parallel()
	for _, memory := range []int{1000, 9, 2} {
		n := openNode(t, node.Limits{WatchEvents: memory})
		conn := serve(t, Config{Node: n}).dial(t, nil)
		as := func(name string, c *logv1.Command, hour int64) {
			t.Helper()
			c.RequestId, c.Actor, c.WallTime = fmt.Sprint("r", hour), &quoratev1.Actor{Name: name, Role: "operator"}, &timestamppb.Timestamp{Seconds: hour * 3600}
			if outcome, err := n.Propose(testContext(t), c); err != nil || (outcome.GetRefusal() != nil) != (name == "eve") {
				t.Fatal(outcome, err)
			}
		}
		publish := func(expected uint64, topology *quoratev1.Topology) *logv1.Command {
			return &logv1.Command{Body: &logv1.Command_PublishTopology{PublishTopology: &logv1.PublishTopology{ExpectedGeneration: expected, Topology: topology}}}
		}
		maintain := func(server string, active bool) *logv1.Command {
			return &logv1.Command{Body: &logv1.Command_SetMaintenance{SetMaintenance: &logv1.SetMaintenance{Server: server, Active: active}}}
		}
		moved := twoSets()
		moved.Sets[1].Servers[0].EndpointUrl = "opc.tcp://b:1"
		as("otto", publish(0, swappedLineA()), 1)
		as("ada", publish(1, lineA()), 2)
		as("otto", maintain("m2", true), 3)
		as("eve", maintain("m9", true), 4)
		as("otto", publish(2, twoSets()), 5)
		as("ada", publish(3, moved), 6)
		as("ada", maintain("m2", false), 7)
		const endpoint = "endpoint_url of server m2 opc.tcp://127.0.0.1:4842 → opc.tcp://b:1, by ada"
		for want, request := range map[string]*quoratev1.ListEventsRequest{
			"maintenance ended, by ada; " + endpoint + "; Primary m2 → m1, by ada":                                                 {Actor: "Ada"},
			"in maintenance, by otto; Primary m2 → m1, by ada":                                                                     {ByPeople: true, Since: &timestamppb.Timestamp{Seconds: 2 * 3600}, Until: &timestamppb.Timestamp{Seconds: 5 * 3600}},
			"maintenance ended, by ada; in maintenance, by otto":                                                                   {Kinds: []string{"maintenance_changed"}},
			"mode WARM → NONE, and 1 more change, by otto; Primary m2 → m1, by ada; set line-a added, and 2 more changes, by otto": {ByPeople: true, Set: "line-a"},
			"maintenance ended, by ada; " + endpoint + "; set line-b added, and 1 more change, by otto; in maintenance, by otto":   {ByPeople: true, Set: "line-b"},
			"Primary m2 → m1, by ada": {Actor: "ada", Server: "m1"},
			"":                        {Actor: "eve"},
		} {
			got, page := told(t, conn, request)
			if got != want {
				t.Errorf("with a memory of %d, %v:\n%s\nwant %s", memory, request, got, want)
			}
			h := page.GetHorizon()
			if forgot := memory < 1000; h == nil || forgot != (h.GetEverything().GetSeconds() > 3600) || forgot != (h.GetChanges().GetSeconds() == 3600) {
				t.Errorf("with a memory of %d the horizon is %v", memory, h)
			}
		}
	}
}

func TestAPublishWhoseDifferenceIsGoneIsListedUnderEverySet(t *testing.T) {
	t.Parallel()
	conn := serve(t, Config{Node: openNode(t, node.Limits{WatchEvents: 2})}).dial(t, nil)
	for i := range uint64(fsm.MaxGenerationsWhole + 1) {
		mustPublish(t, conn, fmt.Sprint("p", i), i, lineA())
	}
	got, _ := told(t, conn, &quoratev1.ListEventsRequest{Set: "line-a", ByPeople: true})
	if want := "generation 2 published, by anonymous; generation 1 published, by anonymous"; got != want {
		t.Errorf("%s\nwant %s", got, want)
	}
}

// recorded puts accepted changes into the audit trail, the first at hour 1 and each further one an hour later.
func recorded(t *testing.T, n Node, hours *int64, class string, methods ...string) {
	t.Helper()
	var records []*quoratev1.AuditRecord
	for _, method := range methods {
		*hours++
		records = append(records, &quoratev1.AuditRecord{
			Class: class, Method: method, Object: "x", Result: fsm.AuditAccepted, Actor: &quoratev1.Actor{Name: "anna", Role: "administrator"},
			Time: &timestamppb.Timestamp{Seconds: *hours * 3600},
		})
	}
	command := &logv1.Command{RequestId: fmt.Sprint("audit-", *hours), Body: &logv1.Command_RecordAudit{RecordAudit: &logv1.RecordAudit{Records: records}}}
	if outcome, err := n.Propose(testContext(t), command); err != nil || outcome.GetRefusal() != nil {
		t.Fatal(outcome, err)
	}
}

func TestRecallTellsNobodyMoreThanEventsDo(t *testing.T) {
	t.Parallel()
	n := openNode(t, node.Limits{WatchEvents: 1})
	h := serve(t, Config{Node: n})
	recorded(t, n, new(int64), fsm.AuditChanges, "RemoveMember", "RevokeAccess", "ChangeTrust", "PinFile", "SaveSnapshot", "Call", "RemoveAdapter")
	mustPublish(t, h.dial(t, nil), "p1", 0, lineA())
	for role, want := range map[pki.Role]string{
		pki.RoleViewer: "[RemoveAdapter]", pki.RoleOperator: "[RemoveAdapter PinFile]",
		pki.RoleAdministrator: "[RemoveAdapter PinFile ChangeTrust RevokeAccess RemoveMember]",
	} {
		list, err := (&eventService{server: h.Server}).ListEvents(withCaller(testContext(t), caller{role: role}), &quoratev1.ListEventsRequest{Recall: true, Actor: "anna"})
		var got []string
		for _, e := range list.GetEvents() {
			got = append(got, e.GetDeed().GetMethod())
		}
		if err != nil || fmt.Sprint(got) != want {
			t.Errorf("%s is told %v, %v", role, got, err)
		}
	}
}

func TestTheHorizonIsWhereTheTrailHasDropped(t *testing.T) {
	t.Parallel()
	n := openNode(t, node.Limits{WatchEvents: 1})
	conn, hours := serve(t, Config{Node: n}).dial(t, nil), new(int64)
	recorded(t, n, hours, fsm.AuditChanges, "RemoveAdapter")
	// Nine blocks, of which the class keeps eight.
	for range 9 {
		recorded(t, n, hours, fsm.AuditRoutine, slices.Repeat([]string{"PinFile"}, fsm.MaxAuditBatch)...)
	}
	mustPublish(t, conn, "p1", 0, lineA())
	list, err := quoratev1.NewEventServiceClient(conn).ListEvents(testContext(t), &quoratev1.ListEventsRequest{Recall: true, Actor: "anna", Limit: 1000})
	if h := list.GetHorizon(); err != nil || h.GetChanges().GetSeconds() != 3600 || h.GetRoutine().GetSeconds() != 258*3600 || h.GetPartitions() != nil {
		t.Fatalf("%v, %v", h, err)
	}
	for i, e := range list.GetEvents() {
		if e.GetWallTime().GetSeconds() != (*hours-int64(i))*3600 {
			t.Fatalf("event %d is %v", i, e)
		}
	}
	if len(list.GetEvents()) != 1000 || list.GetComplete() {
		t.Errorf("%d events, complete %v", len(list.GetEvents()), list.GetComplete())
	}
}
