package alarms

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"quorate/fsm"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// pass lets virtual time pass. It ends between two looks, so that what the test does next meets none.
func pass(d time.Duration) {
	time.Sleep(d + time.Millisecond)
	synctest.Wait()
}

// inbox is a receiver in memory.
type inbox struct {
	mu  sync.Mutex
	got []Message
	// answer is asked after a message has arrived; nil takes it.
	answer func(context.Context, Message) error
}

func (*inbox) Type() string { return "webhook" }

func (i *inbox) Send(ctx context.Context, m Message) error {
	i.mu.Lock()
	i.got = append(i.got, m)
	answer := i.answer
	i.mu.Unlock()
	if answer == nil {
		return nil
	}
	return answer(ctx, m)
}

func (i *inbox) answers(answer func(context.Context, Message) error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.answer = answer
}

// take returns what has come since it was last called.
func (i *inbox) take() (got []Message) {
	i.mu.Lock()
	defer i.mu.Unlock()
	got, i.got = i.got, nil
	return got
}

// wants takes the messages, each as "status severity key by member".
func (i *inbox) wants(t *testing.T, want ...string) []Message {
	t.Helper()
	messages := i.take()
	var got []string
	for _, m := range messages {
		got = append(got, fmt.Sprintf("%s %s %s by %s", m.Status, m.Severity, m.Key, m.Member))
	}
	if !slices.Equal(got, want) {
		t.Fatalf("at %s the receiver has %q, want %q", time.Now().UTC().Format(time.TimeOnly), got, want)
	}
	return messages
}

// plant is five members in virtual time, over the real state machine and a log that commits at once. m4 and m5 are the set line-a.
type plant struct {
	t          *testing.T
	chat, mail *inbox
	configure  func(*Config)

	mu            sync.Mutex
	state, latest *fsm.State
	members       map[string]*running
	kept          map[string][]byte
	// cut are members that reach nobody.
	cut    map[string]bool
	leader string
	depose func()
	lostAt time.Time
}

type running struct {
	*Alarms
	stop func()
}

var ids = []string{"m1", "m2", "m3", "m4", "m5"}

func newPlant(t *testing.T, configure func(*Config)) *plant {
	p := &plant{
		t: t, chat: &inbox{}, mail: &inbox{}, configure: configure, state: fsm.New(), depose: func() {},
		members: map[string]*running{}, kept: map[string][]byte{}, cut: map[string]bool{},
	}
	members := &logv1.SyncMembers{}
	for _, id := range ids {
		members.Members = append(members.Members, &logv1.SyncMembers_Member{Id: id, RaftAddress: id + ":1", Voter: true})
	}
	p.apply(&logv1.Command{Body: &logv1.Command_SyncMembers{SyncMembers: members}})
	for _, id := range ids {
		p.announce(id, fsm.CommandVersion)
		p.start(id)
	}
	p.elect("m1")
	t.Cleanup(func() { p.kill(ids...) })
	return p
}

func (p *plant) announce(id string, version uint32) {
	p.apply(&logv1.Command{Body: &logv1.Command_AnnounceMember{AnnounceMember: &logv1.AnnounceMember{Id: id, CommandVersion: version}}})
}

func (p *plant) apply(cmd *logv1.Command) *logv1.Outcome {
	p.mu.Lock()
	defer p.mu.Unlock()
	outcomes, _, err := p.state.ApplyEntry(p.state.Revision()+1, &logv1.Entry{Commands: []*logv1.Command{cmd}})
	if err = errors.Join(err, p.state.Check()); err != nil || outcomes[0].GetRefusal() != nil {
		p.t.Errorf("%v: %v, %v", cmd, outcomes, err)
	}
	p.latest = p.state.Snapshot()
	return outcomes[0]
}

func (p *plant) now() *fsm.State {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.latest
}

// background runs work until the function that it returns is called.
func background(work func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var done sync.WaitGroup
	done.Go(func() { work(ctx) })
	return func() { cancel(); done.Wait() }
}

func (p *plant) start(id string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	cfg := Config{
		Site: "plant", Member: id, Receivers: []Receiver{{"chat", p.chat}, {"mail", p.mail}}, ClearAfter: 30 * time.Second, Now: time.Now, Kept: p.kept[id],
		Keep: func(book []byte) error {
			p.mu.Lock()
			defer p.mu.Unlock()
			p.kept[id] = book
			return nil
		},
	}
	if p.configure != nil {
		p.configure(&cfg)
	}
	a, err := New(cfg)
	must(p.t, err)
	p.members[id] = &running{a, background(func(ctx context.Context) { a.Run(ctx, view{p, id}) })}
}

func (p *plant) kill(ids ...string) {
	for _, id := range ids {
		if p.leader == id {
			p.elect("")
		}
		if m := p.members[id]; m != nil {
			m.stop()
			p.mu.Lock()
			delete(p.members, id)
			p.mu.Unlock()
		}
	}
}

// elect makes a member the leader, or nobody.
func (p *plant) elect(id string) {
	p.depose()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.leader, p.lostAt = id, time.Now()
	if m := p.members[id]; m != nil {
		p.depose = background(func(ctx context.Context) { m.lead(term{p, ctx}) })
	}
}

func (p *plant) cutOff(id string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.cut[id], p.lostAt = true, time.Now()
}

// term is one leadership.
type term struct {
	p   *plant
	ctx context.Context
}

func (l term) Context() context.Context                        { return l.ctx }
func (l term) State() (*fsm.State, <-chan struct{})            { return l.p.now(), nil }
func (l term) Confirm(context.Context, string) (uint64, error) { return 0, l.ctx.Err() }

func (l term) ProposeInTerm(_ context.Context, cmd *logv1.Command, _ func()) (*logv1.Outcome, error) {
	if err := l.ctx.Err(); err != nil {
		return nil, err
	}
	return l.p.apply(cmd), nil
}

// view is the plant as one member sees it.
type view struct {
	p  *plant
	id string
}

func (v view) State() *fsm.State { return v.p.now() }

func (v view) QuorumContact() time.Duration {
	v.p.mu.Lock()
	defer v.p.mu.Unlock()
	return v.p.contact(v.id)
}

func (p *plant) contact(id string) time.Duration {
	if p.leader == "" || p.cut[id] {
		return time.Since(p.lostAt)
	}
	return 0
}

func (v view) Overview(context.Context) (*quoratev1.GetOverviewResponse, error) {
	p := v.p
	p.mu.Lock()
	defer p.mu.Unlock()
	o := &quoratev1.GetOverviewResponse{
		Header: &quoratev1.ResponseHeader{Member: v.id, LeaderContactAge: durationpb.New(p.contact(v.id))},
		Generation: &quoratev1.Generation{Number: 1, Topology: &quoratev1.Topology{Sets: []*quoratev1.RedundantSet{{
			Id: "line-a", Servers: []*quoratev1.RedundantServer{{Member: "m4", Role: "Primary"}, {Member: "m5", Role: "Backup"}},
		}}}},
	}
	for _, id := range ids {
		m := &quoratev1.Member{Id: id, Suffrage: quoratev1.Suffrage_SUFFRAGE_VOTER}
		if r := p.members[id]; r != nil && (id == v.id || !p.cut[id] && !p.cut[v.id]) {
			m.Reachable, m.Leader, m.LeaderContactAge, m.ToldNoLeader = true, id == p.leader, durationpb.New(p.contact(id)), r.ToldNoLeader()
			if level, serves := map[string]uint32{"m4": 255, "m5": 100}[id]; serves {
				m.Set, m.Band, m.ServiceLevel = "line-a", "Authoritative", proto.Uint32(level)
			}
		}
		o.Members = append(o.Members, m)
	}
	return o, nil
}

// deliveries are those of the newest alarm in the log.
func (p *plant) deliveries() string {
	all := p.now().Alarms()
	var words []string
	for _, d := range all[len(all)-1].GetDeliveries() {
		words = append(words, strings.TrimSpace(d.GetReceiver()+" "+d.GetState()+" "+d.GetError()))
	}
	return strings.Join(words, ", ")
}

func (p *plant) wantsDeliveries(want string) {
	p.t.Helper()
	if got := p.deliveries(); got != want {
		p.t.Fatalf("the log has %q, want %q", got, want)
	}
}
