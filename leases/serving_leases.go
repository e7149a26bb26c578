package leases

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"quorate/fsm"
	"quorate/node"
	logv1 "quorate/proto/quorate/log/v1"
	peerv1 "quorate/proto/quorate/peer/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	// servingFresh is the age at which what a member last said, of itself and of others, counts no more. Members ask each second.
	servingFresh = 3 * time.Second
	// servingReturn is how long a server must have been asking again before votes against it count: by then every voter has probed it since, with a
	// pause of up to 10 s between probes of a server that was lost, a second for the probe, and one until the next question tells of it.
	servingReturn = 12 * time.Second
)

// servingLeases is what a leader knows of serving leases: those that it granted under one leadership, and what the members said meanwhile. Readings are
// of Clock.Elapsed.
type servingLeases struct {
	// opened is when the leadership was: an earlier leader's leases began before.
	opened time.Duration

	mu     sync.Mutex
	grants map[string]granted
	// barred counts, for each server, the commands under way that take the right from it because it has no healthy lease: it gets none until their fate is
	// known. Where that never becomes known the leadership is over.
	barred map[string]int
	// moves are the commands under way that give a server the right.
	moves map[string]*move
	// tightening are the terms that commands under way give rights: no lease that they don't cover is granted until their fate is known.
	tightening map[string]terms
	said       map[string]said
	// asking has the question of each member that waits here; a newer one ends it.
	asking map[string]chan struct{}
	// begun takes moves to whoever commits them.
	begun chan *move
	// news wakes the questions that wait when a server gave its lease up, yields, shows a farewell or has lost a source.
	news node.Signal
}

// granted is a server's newest healthy lease.
type granted struct {
	// end is after the lease has run out by the server's clock, and former after all of other terms have.
	end, former time.Duration
	terms       terms
	// conn is the connection over which it was asked for.
	conn uint64
	// given says that the server gave it up since.
	given bool
}

// said is what a member said in its last question.
type said struct {
	at time.Duration
	// since is when the questions began that came without a pause longer than servingFresh.
	since       time.Duration
	wants, fit  bool
	unreachable map[string]time.Duration
	// generation is the one that it works under, and generationSince when it first said so.
	generation      uint64
	generationSince time.Duration
	// process is the hash of its farewell, and ended are those of the farewells that it shows.
	process string
	ended   []string
	// sources is what it reaches, and lowered that it lacks some.
	sources map[string]reach
	lowered bool
}

// move is a command that moves the right.
type move struct {
	server  string
	command *logv1.Command
	// barred are the servers that it takes the right from.
	barred []string
	done   chan struct{}
	// err is why it failed, once done is closed.
	err error
}

// verdict is what the moment allows to answer.
type verdict struct {
	resp *peerv1.RenewServingResponse
	// changed, if it isn't nil, is closed when the state changes: until then the question had better wait.
	changed <-chan struct{}
	// news is closed when a server gave its lease up.
	news <-chan struct{}
	// moving is what it waits for, and begin the same if somebody has to commit it.
	moving, begin *move
	// lapse is how long it takes until another server's lease has run out; 0 if none is waited for.
	lapse time.Duration
}

func newServingLeases(opened time.Duration) *servingLeases {
	return &servingLeases{
		opened: opened, grants: map[string]granted{}, barred: map[string]int{}, moves: map[string]*move{}, said: map[string]said{},
		asking: map[string]chan struct{}{}, begun: make(chan *move), tightening: map[string]terms{},
	}
}

// enter admits a member's question in place of its last one, if that still waits.
func (b *servingLeases) enter(member string) (replaced <-chan struct{}, leave func()) {
	mine := make(chan struct{})
	b.mu.Lock()
	defer b.mu.Unlock()
	if last := b.asking[member]; last != nil {
		close(last)
	}
	b.asking[member] = mine
	return mine, func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		if b.asking[member] == mine {
			delete(b.asking, member)
		}
	}
}

// hear notes what a question says.
func (b *servingLeases) hear(ctx context.Context, req *peerv1.RenewServingRequest, conn uint64, now time.Duration) {
	s := said{at: now, since: now, wants: req.GetWantsHealthy(), fit: req.GetFit(), unreachable: make(map[string]time.Duration, len(req.GetUnreachable()))}
	s.generation, s.generationSince, s.process, s.ended = req.GetGeneration(), now, string(req.GetFarewellHash()), hashes(req.GetFarewells())
	s.sources, s.lowered = reachOf(req, now), req.GetLowered()
	for _, u := range req.GetUnreachable() {
		s.unreachable[u.GetServer()] = max(u.GetAge().AsDuration(), 0)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if ctx.Err() != nil {
		// It was given up, and a newer one may be here already.
		return
	}
	last, ok := b.said[req.GetMember()]
	if ok && now-last.at <= servingFresh {
		s.since = last.since
	}
	if ok && last.generation == s.generation {
		s.generationSince = last.generationSince
	}
	if last.wants != s.wants || last.generation != s.generation || !slices.Equal(last.ended, s.ended) ||
		!maps.EqualFunc(last.sources, s.sources, func(a, b reach) bool { return a.reached == b.reached }) {
		b.news.Wake()
	}
	b.said[req.GetMember()] = s
	// The word counts only if it was certainly given after the lease was: over the connection on which that was asked for, questions come in order,
	// and one that was given up is known to be before the next one is read.
	if g, ok := b.grants[req.GetMember()]; ok && !req.GetHoldsHealthy() && g.conn == conn && !g.given {
		g.given = true
		b.grants[req.GetMember()] = g
		b.news.Wake()
	}
}

// decide says what the question gets at this moment.
func (b *servingLeases) decide(m source, clock node.Clock, req *peerv1.RenewServingRequest, conn uint64) verdict {
	b.mu.Lock()
	defer b.mu.Unlock()
	// The state is read under the lock: it must not be older than the bars.
	state, changed := m.State()
	now := clock.Elapsed()
	me, generation := req.GetMember(), state.CurrentGeneration().GetNumber()
	resp := &peerv1.RenewServingResponse{Generation: generation}
	v := verdict{resp: resp}
	if !samePlace(state, me, req.GetGeneration()) {
		resp.StepDown = true
		resp.Reason = fmt.Sprintf("generation %d gives the server another role than generation %d", generation, req.GetGeneration())
		return v
	}
	resp.Confirmed = true
	set, server, ok := state.Server(me)
	b.compare(resp, state, set, me, now)
	if !ok || !req.GetWantsHealthy() {
		return v
	}
	if !req.GetHoldsHealthy() && req.GetGeneration() != generation {
		// It would become Healthy in a set as that was, whose other servers may be Healthy elsewhere by now. It is about to see the current one.
		resp.Reason = fmt.Sprintf("generation %d is current", generation)
		return v
	}
	a := ask{req: req, standIn: server.GetRole() != fsm.RolePrimary, terms: termsFor(set, req)}
	if b.hasEnded(a.terms.process) {
		resp.Reason = "the process has said farewell"
		return v
	}
	// A Backup that doesn't stand by asks again soon enough, and news of sources must not wait.
	a.waits = !a.standIn || req.GetStandsBy() && len(resp.Doubted)+len(resp.Lacks) == 0
	if a.standIn {
		if resp.Reason, v.lapse = b.mayStandIn(state, set, me, now); resp.Reason != "" {
			if resp.StepDown = req.GetHoldsHealthy(); a.waits {
				v.changed, v.news = changed, b.news.Wait()
			}
			return v
		}
	}
	if right, ok := state.Serving(me); ok && right.GetSet() == set.GetId() && right.GetGeneration() == generation && b.renews(right, a) {
		b.grant(me, a.terms, conn, now)
		resp.Healthy, resp.StandIn = true, a.standIn
		if a.terms.time != ServingLeaseTTL {
			resp.LeaseTime = durationpb.New(a.terms.time)
		}
		if termsOf(right) != a.terms && b.moves[me] == nil && b.mayTighten(right, a.terms, now) {
			v.begin = a.move(generation, nil)
			v.begin.command.GetAssignServing().Tighten, b.tightening[me] = true, a.terms
			b.begin(v.begin)
		}
		return v
	}
	b.claim(&v, state, changed, a, now)
	return v
}

// ask is a question for a healthy lease.
type ask struct {
	req     *peerv1.RenewServingRequest
	terms   terms
	standIn bool
	// waits says that it may be held until another server has let go.
	waits bool
}

// move returns the move that gives the asker the right.
func (a ask) move(generation uint64, lapsed []string) *move {
	me := a.req.GetMember()
	return &move{server: me, barred: lapsed, done: make(chan struct{}), command: &logv1.Command{Body: &logv1.Command_AssignServing{
		AssignServing: &logv1.AssignServing{
			Server: me, Generation: generation, StandIn: a.standIn, Lapsed: lapsed, WorksUnder: a.req.GetGeneration(), FarewellHash: []byte(a.terms.process),
		},
	}}}
}

// renews says whether a right of the current generation lets the asker have its lease, and will go on to.
func (b *servingLeases) renews(right *quoratev1.Serving, a ask) bool {
	if next, ok := b.tightening[right.GetServer()]; ok && !next.cover(a.terms) {
		return false
	}
	return b.barred[right.GetServer()] == 0 && right.GetStandIn() == a.standIn && termsOf(right).cover(a.terms)
}

// claim has the right moved to a server if nobody else can be using it, and otherwise lets the question wait.
func (b *servingLeases) claim(v *verdict, state *fsm.State, changed <-chan struct{}, a ask, now time.Duration) {
	me := a.req.GetMember()
	var lapsed []string
	for _, right := range state.ServingConflicts(me) {
		other := right.GetServer()
		if left := b.left(right, now); left > 0 {
			v.resp.Reason = fmt.Sprintf("%s has the right to serve set %s", other, right.GetSet())
			v.lapse = max(v.lapse, left)
			continue
		}
		lapsed = append(lapsed, other)
	}
	switch {
	case v.lapse > 0 && !a.waits:
		return
	case v.lapse > 0:
	case b.moves[me] != nil:
		v.moving = b.moves[me]
		v.resp.Reason = "the right is on its way"
	default:
		v.moving = a.move(v.resp.Generation, lapsed)
		v.begin = v.moving
		b.begin(v.begin)
		v.resp.Reason = "the right is on its way"
	}
	v.changed, v.news = changed, b.news.Wait()
}

func (b *servingLeases) begin(m *move) {
	b.moves[m.server] = m
	for _, other := range m.barred {
		b.barred[other]++
	}
}

// ended notes what became of a move.
func (b *servingLeases) ended(m *move, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.moves[m.server] == m {
		delete(b.moves, m.server)
	}
	m.err = err
	close(m.done)
	if node.IsUnknown(err) {
		return
	}
	if m.command.GetAssignServing().GetTighten() {
		delete(b.tightening, m.server)
	}
	for _, other := range m.barred {
		if b.barred[other]--; b.barred[other] == 0 {
			delete(b.barred, other)
		}
	}
}

// samePlace says whether a server has the set and the role of a generation still in the current one, and as a Backup may still be Healthy beside its Primary if it might
// then: that, too, ends with a lease that is not renewed.
func samePlace(state *fsm.State, server string, generation uint64) bool {
	current := state.CurrentGeneration()
	if generation == current.GetNumber() {
		return true
	}
	g, ok := state.Generation(generation)
	if !ok || g.GetTopology() == nil {
		return false
	}
	set, role := placeIn(g.GetTopology(), server)
	nowSet, nowRole := placeIn(current.GetTopology(), server)
	return set.GetId() == nowSet.GetId() && role == nowRole && (role == fsm.RolePrimary || !hotBackups(set) || hotBackups(nowSet))
}

func placeIn(t *quoratev1.Topology, server string) (set *quoratev1.RedundantSet, role string) {
	for _, s := range t.GetSets() {
		if i := slices.IndexFunc(s.GetServers(), func(r *quoratev1.RedundantServer) bool { return r.GetMember() == server }); i >= 0 {
			return s, s.GetServers()[i].GetRole()
		}
	}
	return nil, ""
}

func hotBackups(set *quoratev1.RedundantSet) bool {
	return set != nil && fsm.PoliciesOf(set).HotBackupsHealthy
}

func primaryOf(set *quoratev1.RedundantSet) string {
	for _, s := range set.GetServers() {
		if s.GetRole() == fsm.RolePrimary {
			return s.GetMember()
		}
	}
	return ""
}
