package advice

import (
	"cmp"
	"slices"
	"time"

	quoratev1 "quorate/proto/quorate/v1"
)

const (
	// Silence is the age of the last contact with a leader from which on a member has none.
	Silence = 3 * time.Second
	// freshProbe is for how long a good probe speaks for a server: an interval and a time-out.
	freshProbe = 3 * time.Second

	rolePrimary = "Primary"
)

// The bands, as members name them.
const (
	bandAuthoritative = "Authoritative"
	bandIsolated      = "Isolated"
	bandMidApply      = "Mid-apply"
	bandUnconfirmed   = "Unconfirmed"
	bandRecovering    = "Recovering"
	bandNoSource      = "NoSource"
	bandInvalid       = "InvalidTopology"
	bandNoData        = "NoData"
	bandMaintenance   = "Maintenance"
)

// Leader is the member that says that it leads, empty if none that answers does.
func Leader(o *quoratev1.GetOverviewResponse) (id string) {
	var term uint64
	for _, m := range o.GetMembers() {
		if m.GetReachable() && m.GetLeader() && m.GetTerm() >= term {
			id, term = m.GetId(), m.GetTerm()
		}
	}
	return id
}

// group is an overview, with what is looked up in it.
type group struct {
	*quoratev1.GetOverviewResponse
	now time.Time
	// asked is the member whose view this is.
	asked       string
	members     map[string]*quoratev1.Member
	setOf       map[string]*quoratev1.RedundantSet
	maintenance map[string]*quoratev1.Maintenance
	// voters is how many there are, and able how many of them can vote now.
	voters, able int
	led          bool
}

func newGroup(o *quoratev1.GetOverviewResponse, now time.Time) *group {
	g := &group{
		GetOverviewResponse: o, now: now, asked: o.GetHeader().GetMember(), members: make(map[string]*quoratev1.Member),
		setOf: make(map[string]*quoratev1.RedundantSet), maintenance: make(map[string]*quoratev1.Maintenance),
	}
	g.led = Leader(o) != "" && g.contact() <= Silence
	for _, m := range o.GetMembers() {
		g.members[m.GetId()] = m
		if isVoter(m) {
			if g.voters++; m.GetReachable() && m.GetRefused() == "" && !lacksData(m) {
				g.able++
			}
		}
	}
	for _, set := range g.sets() {
		for _, s := range set.GetServers() {
			g.setOf[s.GetMember()] = set
		}
	}
	for _, m := range slices.Concat(o.GetMaintenance(), o.GetConcerns().GetOtherMaintenance()) {
		if m.GetActive() {
			g.maintenance[m.GetServer()] = m
		}
	}
	return g
}

func isVoter(m *quoratev1.Member) bool { return m.GetSuffrage() == quoratev1.Suffrage_SUFFRAGE_VOTER }

func lacksData(m *quoratev1.Member) bool {
	return m.GetDataState() != quoratev1.DataState_DATA_STATE_UNSPECIFIED && m.GetDataState() != quoratev1.DataState_DATA_STATE_COMPLETE
}

func (g *group) sets() []*quoratev1.RedundantSet { return g.GetGeneration().GetTopology().GetSets() }

func (g *group) contact() time.Duration { return g.GetHeader().GetLeaderContactAge().AsDuration() }

func (g *group) majority() int { return g.voters/2 + 1 }

// quorate says that there is a leader, or enough voters to elect one.
func (g *group) quorate() bool { return g.led || g.able >= g.majority() }

func (g *group) silent(id string) bool { return !g.members[id].GetReachable() }

// in is the time that is so far from now, to the second, so that two looks give the same.
func (g *group) in(d time.Duration) time.Time { return g.now.Add(d).Round(time.Second) }

func primaryOf(set *quoratev1.RedundantSet) string {
	for _, s := range set.GetServers() {
		if s.GetRole() == rolePrimary {
			return s.GetMember()
		}
	}
	return ""
}

// lastSeen is the newest probe of a server by another one of its set, and by which; nil if there is none.
func (g *group) lastSeen(id string) (seen *quoratev1.PeerStatus, by string) {
	for _, s := range g.setOf[id].GetServers() {
		for _, p := range g.members[s.GetMember()].GetPeers() {
			if age := p.GetLastSeenAge(); p.GetServer() == id && age != nil && (seen == nil || age.AsDuration() < seen.GetLastSeenAge().AsDuration()) {
				seen, by = p, s.GetMember()
			}
		}
	}
	return seen, by
}

// seenHealthy is the level of a silent server that another one still reads as Healthy, and by which. It
// is then cut off from the member that was asked, and not from its clients.
func (g *group) seenHealthy(id string) (level uint32, by string) {
	p, by := g.lastSeen(id)
	if !g.silent(id) || g.members[id].GetEndedAge() != nil || !p.GetReachable() || p.GetConsecutiveFailures() > 0 ||
		p.GetLastSeenAge().AsDuration() > freshProbe || p.GetServiceLevel() < Healthy {
		return 0, ""
	}
	return p.GetServiceLevel(), by
}

// silentSince is zero where nobody knows.
func (g *group) silentSince(id string) time.Time {
	if age := g.members[id].GetEndedAge(); age != nil {
		return g.in(-age.AsDuration())
	}
	if since := g.members[id].GetSilentSince(); since != nil {
		return since.AsTime()
	}
	if _, by := g.seenHealthy(id); by != "" {
		return time.Time{}
	}
	if p, _ := g.lastSeen(id); p != nil {
		return g.in(-p.GetLastSeenAge().AsDuration())
	}
	return time.Time{}
}

// setting is one that each member has by itself, as the first member that tells it has it: a silent
// one can't be asked for its own.
func (g *group) setting(of func(*quoratev1.Member) time.Duration) (d time.Duration) {
	for _, m := range g.GetMembers() {
		d = cmp.Or(d, of(m))
	}
	return d
}

// troubleOf is the key of what keeps a server from being as it should be; there may be no such trouble.
func (g *group) troubleOf(id string) string {
	m := g.members[id]
	switch {
	case m.GetRefused() != "":
		return key(MemberRefused, id)
	case !m.GetReachable():
		return key(MemberSilent, id)
	case m.GetDiverged():
		return key(MemberDiverged, id)
	case g.inMaintenance(id):
		return key(ServerMaintenance, id)
	case m.GetBand() == bandRecovering:
		return key(ServerRecovering, id)
	}
	return key(ServerDegraded, id)
}

func (g *group) inMaintenance(id string) bool {
	return g.maintenance[id] != nil || g.members[id].GetBand() == bandMaintenance
}
