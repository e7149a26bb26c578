package server

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/space"
)

// slowRemote has a holder for each namespace from 3, and there a variable for each duration, such
// as ns=3;s=5s, which takes that long to read and has its name as value.
type slowRemote struct{ Remote }

var plantTime = time.Date(1999, 1, 1, 0, 0, 0, 0, time.UTC)

func (slowRemote) Owns(k space.Key) bool          { return k.Namespace() >= 3 }
func (slowRemote) Holder(namespace uint16) string { return fmt.Sprint(namespace) }

func (slowRemote) Cached(n *ua.ReadValueID, maxAge float64) *ua.DataValue {
	if maxAge == 0 {
		return nil
	}
	return &ua.DataValue{Value: ua.MustVariant("cached"), SourceTimestamp: plantTime}
}

func (slowRemote) Read(ctx context.Context, _ float64, nodes []*ua.ReadValueID) []*ua.DataValue {
	values := make([]*ua.DataValue, len(nodes))
	for i, n := range nodes {
		d, err := time.ParseDuration(n.NodeID.StringID())
		if err != nil {
			panic(err)
		}
		value := map[ua.AttributeID]any{
			ua.AttributeIDValue: n.NodeID.StringID(), ua.AttributeIDNodeClass: int32(ua.NodeClassVariable),
			ua.AttributeIDUserAccessLevel: byte(0x0f), ua.AttributeIDUserExecutable: true, ua.AttributeIDUserWriteMask: uint32(4),
		}[n.AttributeID]
		select {
		case <-time.After(d):
			values[i] = &ua.DataValue{Value: ua.MustVariant(value), SourceTimestamp: plantTime}
		case <-ctx.Done():
			values[i] = &ua.DataValue{Status: ua.StatusBadTimeout}
		}
	}
	return values
}

func withRemote(t *testing.T, remote Remote, fn func(t *testing.T, r *rig)) {
	withBranch(t, func(t *testing.T, r *rig, _ *slowBranch) {
		r.v.cfg.Remote = remote
		fn(t, r)
		r.v.shutdown()
		r.v.trips.running.Wait()
		if left := r.v.trips.bytes; len(left) != 0 {
			t.Errorf("left behind: %v", left)
		}
	})
}

func readOfAll(nodes ...*ua.NodeID) *ua.ReadRequest {
	req := &ua.ReadRequest{}
	for _, n := range nodes {
		req.NodesToRead = append(req.NodesToRead, &ua.ReadValueID{NodeID: n, AttributeID: ua.AttributeIDValue})
	}
	return req
}

// await sends a request, and moves the clock until it is answered.
func (r *rig) await(req ua.Request) ua.Response {
	r.t.Helper()
	id := r.post(r.ch, r.auth, req)
	for range 2 * tripTimeout / (100 * time.Millisecond) {
		synctest.Wait()
		for _, s := range r.ch.take() {
			if s.id == id {
				return s.resp
			}
		}
		time.Sleep(100 * time.Millisecond)
	}
	r.t.Fatalf("no answer to %T", req)
	return nil
}

func TestRemoteReadsAreAnsweredInTheOrderOfTheirOperations(t *testing.T) {
	withRemote(t, slowRemote{}, func(t *testing.T, r *rig) {
		r.become("ada")
		req := readOfAll(ua.NewStringNodeID(3, "2s"), slowNode("1s"), ua.NewStringNodeID(4, "1s"), levelKey.NodeID())
		got := want[*ua.ReadResponse](t, r.await(req)).Results
		for i, value := range []string{"2s", "ada", "1s"} {
			if got[i].Value.Value() != value {
				t.Errorf("result %d: %+v, want %s", i, got[i], value)
			}
		}
		if got[3].Status != ua.StatusOK || got[3].Value.Type() == ua.TypeIDString || !got[0].SourceTimestamp.Equal(plantTime) || !got[0].ServerTimestamp.IsZero() {
			t.Errorf("got %+v and %+v", got[0], got[3])
		}
		req = readOfAll(levelKey.NodeID(), ua.NewStringNodeID(3, "2s"))
		req.MaxAge, req.TimestampsToReturn = 100, ua.TimestampsToReturnServer
		if got := want[*ua.ReadResponse](t, r.ask(r.ch, r.auth, req)).Results[1]; got.Value.Value() != "cached" || got.EncodingMask != ua.DataValueValue|ua.DataValueServerTimestamp {
			t.Errorf("what is cached is answered at once: %+v", got)
		}
		req.MaxAge = -1
		if got := r.ask(r.ch, r.auth, req).Header().ServiceResult; got != ua.StatusBadMaxAgeInvalid {
			t.Errorf("a negative age: %v", got)
		}
	})
}

func TestASlowHolderHoldsUpNothingElse(t *testing.T) {
	withRemote(t, slowRemote{}, func(t *testing.T, r *rig) {
		slow := func() *ua.ReadRequest { return readOfAll(ua.NewStringNodeID(3, "1h")) }
		fill := func(ch *fakeChannel, auth *ua.NodeID) {
			for range maxSessionTripBytes / minTripBytes {
				r.post(ch, auth, slow())
			}
		}
		fill(r.ch, r.auth)
		if got := r.ask(r.ch, r.auth, slow()).Header().ServiceResult; got != ua.StatusBadTooManyOperations {
			t.Errorf("beyond the session's limit: %v", got)
		}
		other := &fakeChannel{size: maxTripBytes - maxSessionTripBytes}
		r.post(other, r.connect(other), slow())
		if got := r.ask(other, r.connect(other), slow()).Header().ServiceResult; got != ua.StatusBadResourceUnavailable {
			t.Errorf("beyond the holder's limit: %v", got)
		}
		start := time.Now()
		for _, node := range []*ua.NodeID{levelKey.NodeID(), slowNode("0s"), ua.NewStringNodeID(4, "0s")} {
			if got := want[*ua.ReadResponse](t, r.await(readOfAll(node))).Results[0]; got.Status != ua.StatusOK || time.Since(start) > 0 {
				t.Errorf("%v: %v after %v", node, got.Status, time.Since(start))
			}
		}
		time.Sleep(tripTimeout + time.Millisecond)
		if got := r.ch.take(); len(got) != maxSessionTripBytes/minTripBytes || want[*ua.ReadResponse](t, got[0].resp).Results[0].Status != ua.StatusBadTimeout {
			t.Errorf("%d answers after the time-out", len(got))
		}
	})
}

func TestTripsEndByTimeOutCancelAndClose(t *testing.T) {
	withRemote(t, slowRemote{}, func(t *testing.T, r *rig) {
		s := r.v.sessions.find(r.auth)
		post := func(node string, handle, hint uint32) {
			req := readOfAll(ua.NewStringNodeID(3, node))
			req.RequestHeader = &ua.RequestHeader{AuthenticationToken: r.auth, RequestHandle: handle, TimeoutHint: hint}
			r.v.serve(r.ch, 1000+handle, req)
		}
		post("1h", 1, 500)
		post("1h", 2, 0)
		post("1h", 3, 0)
		time.Sleep(time.Second)
		if n := want[*ua.CancelResponse](t, r.ask(r.ch, r.auth, &ua.CancelRequest{RequestHandle: 2})).CancelCount; n != 1 {
			t.Errorf("cancelled %d", n)
		}
		synctest.Wait()
		post("no duration", 4, 0)
		synctest.Wait()
		if r.ch.reason != ua.StatusBadTCPInternalError {
			t.Errorf("a panic ended the connection with %v", r.ch.reason)
		}
		r.ch.gone = false
		r.v.close(s, endSubscriptions)
		synctest.Wait()
		got := r.ch.take()
		if len(got) != 3 || want[*ua.ReadResponse](t, got[0].resp).Results[0].Status != ua.StatusBadTimeout ||
			got[1].resp.Header().ServiceResult != ua.StatusBadRequestCancelledByClient || got[2].resp.Header().ServiceResult != ua.StatusBadRequestInterrupted {
			t.Errorf("got %+v", got)
		}
	})
}

func TestOrderedTripsKeepTheirOrderAtEachHolder(t *testing.T) {
	withRemote(t, slowRemote{}, func(t *testing.T, r *rig) {
		s := r.v.sessions.find(r.auth)
		var mu sync.Mutex
		var done []uint32
		start := func(handle uint32, d time.Duration, holders string) {
			req := &ua.WriteRequest{RequestHeader: &ua.RequestHeader{RequestHandle: handle}}
			r.v.startTrip(s, r.ch, handle, req, &trip{
				holders: strings.Split(holders, ""), ordered: true,
				run: func(context.Context, func() (ua.Response, ua.StatusCode)) (ua.Response, ua.StatusCode) {
					time.Sleep(d)
					mu.Lock()
					defer mu.Unlock()
					done = append(done, handle)
					return &ua.WriteResponse{}, ua.StatusOK
				},
			})
		}
		start(1, 5*time.Second, "a")
		start(2, 0, "a")
		start(3, time.Second, "b")
		start(4, time.Second, "ab")
		start(5, 0, "b")
		synctest.Wait()
		if begun, waiting := r.v.trips.cancel(s, 1), r.v.trips.cancel(s, 2); begun != 0 || waiting != 1 {
			t.Errorf("cancelled %d that had begun, and %d that waited", begun, waiting)
		}
		r.v.trips.running.Wait()
		if !slices.Equal(done, []uint32{3, 1, 4, 5}) {
			t.Errorf("carried out in the order %v", done)
		}
	})
}

func TestRemotePagesGoOnBehindTheLastReference(t *testing.T) {
	references := func(names string) (all []*ua.ReferenceDescription) {
		for name := range strings.SplitSeq(names, "") {
			all = append(all, &ua.ReferenceDescription{NodeID: &ua.ExpandedNodeID{NodeID: ua.NewStringNodeID(3, name)}})
		}
		return all
	}
	for now, next := range map[string]string{"abcde": "d", "xyabcde": "d", "cde": "d", "abde": "d", "abc": "", "": ""} {
		at, got := remotePlace{given: 3, last: space.StringKey(3, "c")}, ""
		if rest := at.rest(references(now)); len(rest) > 0 {
			got = rest[0].NodeID.NodeID.StringID()
		}
		if got != next {
			t.Errorf("after abc of %q comes %q, want %q", now, got, next)
		}
	}
}

// promptRemote answers at once, and its channel says when.
type promptRemote struct {
	slowRemote
	*fakeChannel
	answered chan struct{}
}

func (promptRemote) Read(context.Context, float64, []*ua.ReadValueID) []*ua.DataValue {
	return []*ua.DataValue{{}}
}

func (p promptRemote) SendWithin(uint32, ua.Response, uint32) error {
	p.answered <- struct{}{}
	return nil
}

// BenchmarkTrip is what it costs a Read to leave its connection's goroutine.
func BenchmarkTrip(b *testing.B) {
	r := newRig(b, Limits{})
	p := promptRemote{fakeChannel: r.ch, answered: make(chan struct{})}
	r.v.cfg.Remote = p
	s, req := r.v.sessions.find(r.connect(r.ch)), readOfAll(ua.NewStringNodeID(3, "tag"))
	req.RequestHeader = &ua.RequestHeader{}
	for b.Loop() {
		r.v.inSession(p, s, ua.StatusOK, 1, req)
		<-p.answered
	}
}

func TestRightsAtRemoteNodesFollowRoles(t *testing.T) {
	withRemote(t, slowRemote{}, func(t *testing.T, r *rig) {
		r.v.space = r.v.space.WithRoles(space.Roles{Inspector: uint8(RoleAdministrator), List: []space.Role{
			{Key: space.NumericKey(0, 1)}, {Key: space.NumericKey(0, 2), Least: space.Access{Role: uint8(RoleOperator)}},
		}})
		read := func(who Identity, attr ua.AttributeID) any {
			r.v.sessions.find(r.auth).bound.Store(&binding{ch: r.ch, identity: who})
			req := readOfAll(ua.NewStringNodeID(3, "0s"))
			req.NodesToRead[0].AttributeID = attr
			dv := want[*ua.ReadResponse](t, r.await(req)).Results[0]
			if dv.Status != ua.StatusOK {
				return dv.Status
			}
			if list, ok := dv.Value.Value().([]*ua.ExtensionObject); ok {
				return list[len(list)-1].Value.(*ua.RolePermissionType).Permissions
			}
			return dv.Value.Value()
		}
		viewer, operator := Identity{}, Identity{Role: RoleOperator}
		const look = ua.PermissionTypeBrowse | ua.PermissionTypeRead | ua.PermissionTypeReadHistory
		for _, c := range []struct {
			who  Identity
			attr ua.AttributeID
			want any
		}{
			{viewer, ua.AttributeIDUserAccessLevel, byte(5)},
			{operator, ua.AttributeIDUserAccessLevel, byte(7)},
			{viewer, ua.AttributeIDUserExecutable, false},
			{operator, ua.AttributeIDUserExecutable, true},
			{viewer, ua.AttributeIDUserWriteMask, uint32(0)},
			{viewer, ua.AttributeIDUserRolePermissions, look},
			{operator, ua.AttributeIDUserRolePermissions, look | ua.PermissionTypeWrite},
			{operator, ua.AttributeIDRolePermissions, ua.StatusBadUserAccessDenied},
			{viewer, ua.AttributeIDAccessRestrictions, uint16(ua.AccessRestrictionTypeSessionRequired)},
			{Identity{OnlyRead: true}, ua.AttributeIDValue, ua.StatusBadNodeIDUnknown},
		} {
			if got := read(c.who, c.attr); got != c.want {
				t.Errorf("%v for %+v: %v, want %v", c.attr, c.who, got, c.want)
			}
		}
	})
}
