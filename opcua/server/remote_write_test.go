package server

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gopcua/opcua/ua"
)

// slowWriter takes as long as the name of a node says, and notes who has changed which.
type slowWriter struct{ done []string }

func (w *slowWriter) change(by RemoteCaller, node *ua.NodeID) {
	d, _ := time.ParseDuration(node.StringID())
	time.Sleep(d)
	w.done = append(w.done, by.Name+" "+node.StringID())
}

func (w *slowWriter) Write(_ context.Context, by RemoteCaller, values []*ua.WriteValue) []ua.StatusCode {
	for _, v := range values {
		w.change(by, v.NodeID)
	}
	return slices.Repeat([]ua.StatusCode{ua.StatusGoodClamped}, len(values))
}

func (w *slowWriter) Call(_ context.Context, by RemoteCaller, methods []*ua.CallMethodRequest) (results []*ua.CallMethodResult) {
	for _, m := range methods {
		w.change(by, m.ObjectID)
		results = append(results, &ua.CallMethodResult{OutputArguments: m.InputArguments})
	}
	return results
}

func TestRemoteWritesAndCallsKeepTheirOrder(t *testing.T) {
	withRemote(t, slowRemote{}, func(t *testing.T, r *rig) {
		w := &slowWriter{}
		r.v.cfg.RemoteWriter = w
		auditor, _ := r.auditor("SourceName", "ClientUserId")
		r.become("ada")
		write := func(nodes ...*ua.NodeID) *ua.WriteRequest {
			req := &ua.WriteRequest{}
			for _, n := range nodes {
				req.NodesToWrite = append(req.NodesToWrite, &ua.WriteValue{NodeID: n, AttributeID: ua.AttributeIDValue, Value: &ua.DataValue{}})
			}
			return req
		}
		unknown := ua.NewStringNodeID(1, "none")
		r.post(r.ch, r.auth, write(ua.NewStringNodeID(3, "3s")))
		called := want[*ua.CallResponse](t, r.await(&ua.CallRequest{MethodsToCall: []*ua.CallMethodRequest{
			{ObjectID: unknown, MethodID: ua.NewStringNodeID(3, "m")},
			{ObjectID: ua.NewStringNodeID(3, "2s"), MethodID: unknown, InputArguments: []*ua.Variant{ua.MustVariant("echo")}},
		}})).Results
		if called[0].StatusCode != ua.StatusBadNodeIDUnknown || called[1].OutputArguments[0].Value() != "echo" {
			t.Errorf("got %+v and %+v", called[0], called[1])
		}
		written := want[*ua.WriteResponse](t, r.await(write(ua.NewStringNodeID(3, "1s"), unknown))).Results
		if !slices.Equal(written, []ua.StatusCode{ua.StatusGoodClamped, ua.StatusBadNodeIDUnknown}) {
			t.Errorf("got %v", written)
		}
		synctest.Wait() // For the audit events.
		if !slices.Equal(w.done, []string{"ada 3s", "ada 2s", "ada 1s"}) {
			t.Errorf("done: %q", w.done)
		}
		audited := map[any]int{}
		for _, event := range auditor.nextEvents() {
			if event[2] == "ada" {
				audited[event[1]]++
			}
		}
		if audited["Attribute/Write"] != 3 || audited["Attribute/Call"] != 2 {
			t.Errorf("audit events: %v", audited)
		}
	})
}
