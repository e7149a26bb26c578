package source

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/opcua/server"
	"quorate/opcua/session"
	"quorate/opcua/space"
	"quorate/testkit"
)

func TestIndexesAreTheGroupsAlsoAfterARestartWithOthers(t *testing.T) {
	t.Parallel()
	address := freeAddress(t)
	s := open(t, patient, "opc.tcp://"+address)
	if got := read(t, s, line, "Level"); got != ua.StatusBadNoCommunication {
		t.Errorf("before there is a source: %v", got)
	}
	for i, uris := range [][]string{{lineURI, otherURI}, {"urn:not-shown", otherURI, "urn:neither", lineURI}} {
		p := startPLC(t, address, server.Limits{}, uris...)
		p.set(p.key(lineURI, "Link"), ua.NewFourByteNodeID(byte(p.index(lineURI)), 7))
		testkit.Eventually(t, "it connects", func() bool { return s.Status().Connections == uint64(i+1) })
		unknown := ua.StatusBadNodeIDUnknown
		for index, want := range map[uint16]any{line: lineURI, other: otherURI, ownIndex: p.uris[1], 1: unknown, 2: unknown, late: unknown, 999: unknown} {
			if got := read(t, s, index, "Level"); got != want {
				t.Errorf("index %d: %v, want %v", index, got, want)
			}
		}
		if got := fmt.Sprint(read(t, s, line, "Link")); got != "ns=300;i=7" {
			t.Errorf("a NodeId as a value: %s", got)
		}
		p.stop()
	}
}

func TestASourceThatIsUnfitIsLeftForTheNextURL(t *testing.T) {
	t.Parallel()
	for reason, spoil := range map[string]func(*plc){
		"no answer for":     func(p *plc) { p.frozen.Store(true) },
		"not running":       func(p *plc) { p.set(space.NumericKey(0, id.Server_ServerStatus_State), int32(ua.ServerStateSuspended)) },
		"ServiceLevel is 1": func(p *plc) { p.set(space.NumericKey(0, id.Server_ServiceLevel), byte(1)) },
		"renumbered":        func(p *plc) { p.set(space.NumericKey(0, id.Server_NamespaceArray), append(p.uris[:2:2], otherURI)) },
	} {
		t.Run(reason, func(t *testing.T) {
			t.Parallel()
			a, b := startPLC(t, freeAddress(t), server.Limits{}, lineURI), startPLC(t, freeAddress(t), server.Limits{}, otherURI, lineURI)
			s := connected(t, brief, a.url(), b.url())
			c := s.current.Load()
			if status := s.Status(); status.URL != a.url() || status.Latency <= 0 {
				t.Fatalf("at first: %+v", status)
			}
			spoil(a)
			if a.frozen.Load() {
				if got := read(t, s, line, "Level"); got != ua.StatusBadNoCommunication {
					t.Errorf("a read under way: %v", got)
				}
			}
			testkit.Eventually(t, "the second is used", func() bool { return read(t, s, ownIndex, "Level") == b.uris[1] })
			if err := context.Cause(c.ctx).Error(); !strings.Contains(err, reason) {
				t.Errorf("lost by %s", err)
			}
		})
	}
}

func TestASessionThatTheSourceEndedIsNotTheCallersFault(t *testing.T) {
	t.Parallel()
	s := connected(t, patient, startPLC(t, freeAddress(t), server.Limits{}, lineURI).url())
	if _, err := Call[*ua.CloseSessionResponse](t.Context(), s, &ua.CloseSessionRequest{}); err != nil {
		t.Fatal(err)
	}
	if _, err := Call[*ua.ReadResponse](t.Context(), s, &ua.ReadRequest{NodesToRead: []*ua.ReadValueID{tag(line, "Level")}}); !errors.Is(err, ua.StatusBadNoCommunication) {
		t.Error(err)
	}
	testkit.Eventually(t, "there is a new session", func() bool { return read(t, s, line, "Level") == lineURI })
}

func TestNewNamespacesAreLearnt(t *testing.T) {
	t.Parallel()
	p := startPLC(t, freeAddress(t), server.Limits{}, lineURI)
	used, unused := connected(t, patient, p.url()), connected(t, brief, p.url())
	p.set(space.StringKey(3, "Level"), lateURI)
	p.set(space.NumericKey(0, id.Server_NamespaceArray), append(slices.Clone(p.uris), lateURI))
	p.set(p.key(lineURI, "Links"), []*ua.NodeID{ua.NewNumericNodeID(3, 1), ua.NewNumericNodeID(4, 1)})
	if got := fmt.Sprint(read(t, used, line, "Links")); got != "[ns=5;i=1 ns=65535;i=1]" {
		t.Errorf("a new index, and one that the source does not have: %s", got)
	}
	testkit.Eventually(t, "a sign of life shows it", func() bool { return read(t, unused, late, "Level") == lateURI })
}

func TestReadKeepsToTheSourcesLimits(t *testing.T) {
	t.Parallel()
	p := startPLC(t, freeAddress(t), server.Limits{MaxOperations: 2}, lineURI)
	var nodes []*ua.ReadValueID
	for i := range 7 {
		p.set(p.key(lineURI, fmt.Sprint(i)), int32(i))
		nodes = append(nodes, tag(line, fmt.Sprint(i)))
	}
	s := connected(t, patient, p.url())
	if got := s.Limits(); got.Read != 2 || got.Browse != DefaultOperations {
		t.Errorf("%+v", got)
	}
	for _, told := range []uint32{2, MaxOperations + 1} { // The second is a source that promises too much.
		if s.limits.Store(limitsOf([]any{told})); s.Limits().Read > MaxOperations {
			t.Errorf("%+v", s.Limits())
		}
		for i, v := range s.Read(t.Context(), 0, nodes) {
			if outcome(v) != int32(i) {
				t.Errorf("limit %d, node %d: %v", told, i, outcome(v))
			}
		}
	}
}

func TestASourceIsNotUsedBeforeTheGroupHasIndexesForIt(t *testing.T) {
	t.Parallel()
	p := startPLC(t, freeAddress(t), server.Limits{}, lineURI)
	p.set(space.NumericKey(0, id.Server_NamespaceArray), append(slices.Clone(p.uris), "", lineURI))
	errNoLeader := errors.New("no leader")
	var led atomic.Bool
	var changes atomic.Int64
	s := Open(Config{
		ID: "plc", URLs: []string{p.url()}, Timeout: patient, Changed: func() { changes.Add(1) },
		Indexes: func(ctx context.Context, uris []string) ([]uint16, error) {
			if !led.Load() || !slices.Equal(uris, []string{OwnNamespace("plc"), lineURI}) {
				return nil, errNoLeader
			}
			return groupIndexes(ctx, uris)
		},
	})
	defer s.Close()
	testkit.Eventually(t, "it says why", func() bool { return errors.Is(s.Status().Err, errNoLeader) && changes.Load() > 0 })
	before := changes.Load()
	led.Store(true)
	testkit.Eventually(t, "it tells of the connection", func() bool { return s.Status().Connected && changes.Load() > before })
}

func TestARefusedLoginIsNotRepeatedQuickly(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		for refusal, want := range map[ua.StatusCode][2]int64{ua.StatusBadUserAccessDenied: {2, 2}, ua.StatusBadTCPServerTooBusy: {10, 20}} {
			var attempts atomic.Int64
			s := Open(Config{URLs: []string{"never dialled"}, Session: func() (session.Options, error) {
				attempts.Add(1)
				return session.Options{}, refusal
			}})
			time.Sleep(loginPause + time.Second)
			if s.Close(); attempts.Load() < want[0] || attempts.Load() > want[1] {
				t.Errorf("%d attempts after %v", attempts.Load(), refusal)
			}
		}
	})
}

func TestCallsLeaveRoomForSignsOfLifeAndEndWithClose(t *testing.T) {
	t.Parallel()
	p := startPLC(t, freeAddress(t), server.Limits{}, lineURI)
	s := connected(t, patient, p.url())
	w, c := watch(t, s, "Level", 0), s.current.Load()
	w.expect(t, lineURI)
	p.frozen.Store(true)
	var callers sync.WaitGroup
	for range session.MaxRequests {
		callers.Go(func() {
			if got := read(t, s, line, "Level"); got != noCommunication {
				t.Error(got)
			}
		})
	}
	testkit.Eventually(t, "the calls have their places", func() bool { return len(c.calls) == maxCalls })
	if err := c.session.Send(t.Context(), &ua.ReadRequest{}, func(ua.Response, error) {}); err != nil {
		t.Error(err)
	}
	s.Close()
	callers.Wait()
	w.expect(t, noCommunication)
}
