package outbox

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"quorate/fsm"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	none     = quoratev1.TrustLevel_TRUST_LEVEL_NONE
	complete = quoratev1.TrustLevel_TRUST_LEVEL_COMPLETE
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// group is the real state machine under a log that commits at once. It has the adapter "dmi".
type group struct {
	t             *testing.T
	mu            sync.Mutex
	state, latest *fsm.State
	changed       chan struct{}
}

func newGroup(t *testing.T) *group {
	g := &group{t: t, state: fsm.New(), changed: make(chan struct{})}
	g.do(&logv1.Command{Body: &logv1.Command_SyncMembers{SyncMembers: &logv1.SyncMembers{Members: []*logv1.SyncMembers_Member{{Id: "m1", RaftAddress: "m1:1", Voter: true}}}}})
	g.announce(fsm.CommandVersion)
	g.do(&logv1.Command{Body: &logv1.Command_PutAdapter{PutAdapter: &logv1.PutAdapter{Adapter: "dmi", Settings: &quoratev1.AdapterSettings{Ncmp: true}}}})
	return g
}

func (g *group) announce(version uint32) {
	g.do(&logv1.Command{Body: &logv1.Command_AnnounceMember{AnnounceMember: &logv1.AnnounceMember{Id: "m1", CommandVersion: version}}})
}

func (g *group) State() (*fsm.State, <-chan struct{}) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.latest, g.changed
}

func (g *group) now() *fsm.State {
	state, _ := g.State()
	return state
}

func (g *group) ProposeInTerm(_ context.Context, cmd *logv1.Command, _ func()) (*logv1.Outcome, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	cmd.WallTime = timestamppb.New(time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC))
	outcomes, _, err := g.state.ApplyEntry(g.state.Revision()+1, &logv1.Entry{Commands: []*logv1.Command{cmd}})
	if err != nil {
		return nil, err
	}
	close(g.changed)
	g.latest, g.changed = g.state.Snapshot(), make(chan struct{})
	return outcomes[0], nil
}

func (g *group) do(cmd *logv1.Command) (revision uint64) {
	g.t.Helper()
	if cmd.GetPutAdapter() != nil || cmd.GetRegisterDevices() != nil || cmd.GetRemoveDevices() != nil {
		cmd.RequestId = fmt.Sprint("request-", g.now().Revision())
	}
	outcome, err := g.ProposeInTerm(g.t.Context(), cmd, nil)
	if refusal := fsm.RefusalOf(outcome); err != nil || refusal != nil {
		g.t.Fatal(err, refusal)
	}
	return outcome.GetRevision()
}

func (g *group) register(level quoratev1.TrustLevel, ids ...string) uint64 {
	c := &logv1.RegisterDevices{Adapter: "dmi"}
	for _, id := range ids {
		c.Devices = append(c.Devices, &quoratev1.DeviceRegistration{Id: id, Level: level})
	}
	return g.do(&logv1.Command{Body: &logv1.Command_RegisterDevices{RegisterDevices: c}})
}

func (g *group) remove(ids ...string) uint64 {
	return g.do(&logv1.Command{Body: &logv1.Command_RemoveDevices{RemoveDevices: &logv1.RemoveDevices{Adapter: "dmi", Ids: ids}}})
}

func (g *group) thousand(level quoratev1.TrustLevel, prefix int) {
	var ids []string
	for i := range 1000 {
		ids = append(ids, fmt.Sprint(prefix, "-", i))
	}
	g.register(level, ids...)
}

// term is one leadership.
type term struct {
	*group
	ctx     context.Context
	work    sync.WaitGroup
	confirm func() error
}

func (l *term) Context() context.Context                        { return l.ctx }
func (l *term) Go(work func())                                  { l.work.Go(work) }
func (l *term) Confirm(context.Context, string) (uint64, error) { return 0, l.confirm() }

func (g *group) lead(o *Outbox, confirm func() error) (end func()) {
	ctx, cancel := context.WithCancel(g.t.Context())
	l := &term{group: g, ctx: ctx, confirm: confirm}
	end = func() { cancel(); l.work.Wait() }
	g.t.Cleanup(end)
	o.begin(l)
	return end
}

func always() error { return nil }
