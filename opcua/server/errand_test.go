package server

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/space"
)

// slowBranch has a variable for each duration, such as ns=1;s=slow/3s, which takes that long to
// find and whose value is the name of who reads it.
type slowBranch struct{ visits atomic.Int64 }

func (*slowBranch) Root() space.Key { return folderKey }

func (*slowBranch) Owns(k space.Key) bool {
	name, _ := k.Text()
	return strings.HasPrefix(name, "slow/")
}

func (b *slowBranch) Enter(who Identity) Visit {
	b.visits.Add(1)
	return slowVisit{b, who}
}

type slowVisit struct {
	branch *slowBranch
	who    Identity
}

func (s slowVisit) Close() { s.branch.visits.Add(-1) }

func (s slowVisit) View(ctx context.Context, wait func(func())) View {
	return &slowView{slowVisit: s, ctx: ctx, wait: wait}
}

type slowView struct {
	slowVisit
	ctx    context.Context
	wait   func(func())
	status ua.StatusCode
}

func (v *slowView) Sources() []space.Source { return []space.Source{v} }

func (v *slowView) Method(_, _ space.Key) BranchMethod { return nil }

func (v *slowView) Status() (status ua.StatusCode) {
	status, v.status = v.status, ua.StatusOK
	return status
}

func (v *slowView) References(space.Key, space.Cursor, int) ([]space.Reference, space.Cursor) {
	return nil, ""
}

func (v *slowView) Node(k space.Key) (*space.Node, bool) {
	name, _ := k.Text()
	v.wait(func() {
		d, err := time.ParseDuration(strings.TrimPrefix(name, "slow/"))
		if err != nil {
			panic(err)
		}
		select {
		case <-time.After(d):
		case <-v.ctx.Done():
			v.status = ua.StatusBadTimeout
		}
	})
	value, _ := space.Constant(v.who.Name)
	return &space.Node{Key: k, Class: ua.NodeClassVariable, AccessLevel: space.AccessCurrentRead, Value: value}, v.status == ua.StatusOK
}

func withBranch(t *testing.T, fn func(t *testing.T, r *rig, b *slowBranch)) {
	inBubble(t, Limits{}, func(t *testing.T, r *rig) {
		b := &slowBranch{}
		r.v.cfg.Branch = b
		fn(t, r, b)
		r.v.shutdown()
		r.v.errands.running.Wait()
		if all := &r.v.errands; b.visits.Load() != 0 || all.bytes != 0 || all.sessions != 0 || len(all.turn) != 0 {
			t.Errorf("left behind: %d visits, %d bytes, %d sessions, %d turns", b.visits.Load(), all.bytes, all.sessions, len(all.turn))
		}
	})
}

func slowNode(d string) *ua.NodeID { return ua.NewStringNodeID(1, "slow/"+d) }

func readOf(node *ua.NodeID) *ua.ReadRequest {
	return &ua.ReadRequest{NodesToRead: []*ua.ReadValueID{{NodeID: node, AttributeID: ua.AttributeIDValue}}}
}

func TestErrandsHoldUpNothingElse(t *testing.T) {
	withBranch(t, func(t *testing.T, r *rig, _ *slowBranch) {
		r.become("ada")
		sub := r.subscribe().SubscriptionID
		r.monitor(sub, levelKey.NodeID(), 1)
		if got := r.monitor(sub, slowNode("1s"), 1).StatusCode; got != ua.StatusBadNotSupported {
			t.Errorf("monitoring the branch: %v", got)
		}
		first := r.post(r.ch, r.auth, &ua.BrowseRequest{NodesToBrowse: []*ua.BrowseDescription{{NodeID: slowNode("5s")}}})
		second := r.post(r.ch, r.auth, readOf(slowNode("1ms")))
		other := &fakeChannel{}
		r.post(other, r.connect(other), readOf(slowNode("1ms")))
		published := r.publish()
		if got := r.after(time.Second); len(got) != 1 || got[0].id != published || len(other.take()) != 1 {
			t.Fatalf("the Publish request, or the other session, had to wait: %v", got)
		}
		want[*ua.ReadResponse](t, r.call(readOf(levelKey.NodeID())))
		want[*ua.BrowseResponse](t, r.call(&ua.BrowseRequest{NodesToBrowse: []*ua.BrowseDescription{{NodeID: objectsKey.NodeID()}}}))
		got := r.after(5 * time.Second)
		if len(got) != 2 || got[0].id != first || got[1].id != second {
			t.Fatalf("want both errands, in order: %v", got)
		}
		if name := want[*ua.ReadResponse](t, got[1].resp).Results[0].Value.Value(); name != "ada" {
			t.Errorf("it was read as %v", name)
		}
	})
}

func TestErrandsEndInTime(t *testing.T) {
	withBranch(t, func(t *testing.T, r *rig, _ *slowBranch) {
		for _, hint := range []time.Duration{0, time.Second} {
			req, limit := readOf(slowNode("1h")), errandTimeout
			if req.SetHeader(&ua.RequestHeader{TimeoutHint: uint32(hint.Milliseconds())}); hint > 0 {
				limit = hint
			}
			begun := time.Now()
			r.post(r.ch, r.auth, req)
			got := r.after(2 * errandTimeout)
			if status := want[*ua.ReadResponse](t, got[0].resp).Results[0].Status; status != ua.StatusBadTimeout || got[0].at.Sub(begun) != limit {
				t.Errorf("%v after %v, want BadTimeout after %v", status, got[0].at.Sub(begun), limit)
			}
		}
	})
}

func TestVisitEndsWithItsSessionAndItsUser(t *testing.T) {
	for name, end := range map[string]ua.Request{"session": &ua.CloseSessionRequest{}, "user": &ua.ActivateSessionRequest{}} {
		t.Run(name, func(t *testing.T) {
			withBranch(t, func(t *testing.T, r *rig, b *slowBranch) {
				r.become("ada")
				r.post(r.ch, r.auth, readOf(slowNode("1h")))
				r.post(r.ch, r.auth, readOf(slowNode("1ms")))
				r.after(time.Second)
				r.call(end)
				got := r.after(0)
				if len(got) != 2 || b.visits.Load() != 0 {
					t.Fatalf("%d answers, %d visits", len(got), b.visits.Load())
				}
				for _, m := range got {
					wantFault(t, m.resp, ua.StatusBadRequestInterrupted)
				}
			})
		})
	}
}

func TestErrandsAreBounded(t *testing.T) {
	// fill makes sessions with an errand of that size each, and returns what one more is told.
	fill := func(r *rig, sessions, size int) ua.Response {
		for range sessions {
			ch := &fakeChannel{size: size}
			if r.post(ch, r.connect(ch), readOf(slowNode("1h"))); len(ch.take()) > 0 {
				r.t.Fatal("refused below the limit")
			}
		}
		return r.call(readOf(slowNode("1h")))
	}
	withBranch(t, func(t *testing.T, r *rig, _ *slowBranch) {
		r.ch.size = maxSessionErrandBytes + 1
		wantFault(t, r.call(readOf(slowNode("1s"))), ua.StatusBadRequestTooLarge)
		r.ch.size = 0
		const most = maxSessionErrandBytes / minErrandBytes
		for range most {
			r.post(r.ch, r.auth, readOf(slowNode("1ms")))
		}
		wantFault(t, r.call(readOf(slowNode("1ms"))), ua.StatusBadTooManyOperations)
		got := r.after(time.Second)
		if len(got) != most || slices.ContainsFunc(got, func(m sent) bool { return isBad(m.resp.Header().ServiceResult) }) {
			t.Errorf("%d answers, or bad ones", len(got))
		}
		wantFault(t, fill(r, maxErrandBytes/maxSessionErrandBytes, maxSessionErrandBytes), ua.StatusBadResourceUnavailable)
	})
	withBranch(t, func(t *testing.T, r *rig, _ *slowBranch) {
		wantFault(t, fill(r, maxErrandSessions, 0), ua.StatusBadResourceUnavailable)
	})
}

func TestPanicOfAnErrandEndsItsConnection(t *testing.T) {
	withBranch(t, func(t *testing.T, r *rig, _ *slowBranch) {
		other := &fakeChannel{}
		r.post(other, r.connect(other), readOf(slowNode("never")))
		r.post(r.ch, r.auth, readOf(slowNode("1ms")))
		want[*ua.ReadResponse](t, r.after(time.Second)[0].resp)
		if other.reason != ua.StatusBadTCPInternalError {
			t.Errorf("the connection ended with %v", other.reason)
		}
	})
}

func TestErrandsAreCancelled(t *testing.T) {
	withBranch(t, func(t *testing.T, r *rig, _ *slowBranch) {
		underWay := r.post(r.ch, r.auth, readOf(slowNode("30s")))
		waiting := r.post(r.ch, r.auth, readOf(slowNode("30s")))
		kept := r.post(r.ch, r.auth, readOf(slowNode("2s")))
		r.after(time.Second)
		for _, handle := range []uint32{waiting, underWay} {
			cancel := r.post(r.ch, r.auth, &ua.CancelRequest{RequestHandle: handle})
			got := r.after(time.Millisecond)
			if len(got) != 2 {
				t.Fatalf("%+v", got)
			}
			if got[0].id == cancel {
				slices.Reverse(got)
			}
			wantFault(t, got[0].resp, ua.StatusBadRequestCancelledByClient)
			if n := want[*ua.CancelResponse](t, got[1].resp).CancelCount; n != 1 || got[0].id != handle {
				t.Errorf("cancelled %d, and answered %d in place of %d", n, got[0].id, handle)
			}
		}
		if got := r.after(3 * time.Second); len(got) != 1 || got[0].id != kept || got[0].resp.Header().ServiceResult != ua.StatusOK {
			t.Fatalf("%+v", got)
		}

		call := r.post(r.ch, r.auth, &ua.CallRequest{MethodsToCall: []*ua.CallMethodRequest{{ObjectID: slowNode("1s"), MethodID: slowNode("1s")}}})
		for _, handle := range []uint32{kept, call} {
			if n := want[*ua.CancelResponse](t, r.call(&ua.CancelRequest{RequestHandle: handle})).CancelCount; n != 0 {
				t.Errorf("cancelled %d of what is answered, or a Call under way", n)
			}
		}
		want[*ua.CallResponse](t, r.after(time.Minute)[0].resp)
	})
}
