package advice

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"quorate/clock"
	quoratev1 "quorate/proto/quorate/v1"
)

// Verdict says which server of a set clients should use now, and why.
type Verdict struct {
	Set string `json:"set"`
	// Severity is Critical where nobody is Healthy, and Fine where all servers are as they should be.
	Severity Severity `json:"severity"`
	// Healthy says that Server advertises 200 or more.
	Healthy bool `json:"healthy"`
	// Server is the best that there is, at Endpoint and with Level; empty if none has data.
	Server   string `json:"server,omitempty"`
	Endpoint string `json:"endpoint,omitempty"`
	Level    uint32 `json:"level,omitempty"`
	// Text is "Clients should use m1, opc.tcp://…, because …", or begins with "Nobody is Healthy".
	Text string `json:"text"`
	// Wait is what will change that by itself, if anything.
	Wait Wait `json:"wait,omitzero"`
}

// Verdicts has a verdict for each set, in the order of the topology.
func Verdicts(o *quoratev1.GetOverviewResponse, now time.Time) []Verdict {
	g := newGroup(o, now)
	var all []Verdict
	for _, set := range o.GetGeneration().GetTopology().GetSets() {
		all = append(all, g.verdict(set))
	}
	return all
}

// VerdictOf is the verdict of one set.
func VerdictOf(o *quoratev1.GetOverviewResponse, set *quoratev1.RedundantSet, now time.Time) Verdict {
	return newGroup(o, now).verdict(set)
}

func (g *group) verdict(set *quoratev1.RedundantSet) Verdict {
	v, primary := Verdict{Set: set.GetId()}, primaryOf(set)
	var silent []string
	for _, s := range set.GetServers() {
		id := s.GetMember()
		level := g.members[id].GetServiceLevel()
		if g.silent(id) {
			level, _ = g.seenHealthy(id)
			silent, v.Severity = append(silent, id), Warning
		} else if g.members[id].GetBand() != bandAuthoritative {
			v.Severity = max(v.Severity, Notice)
		}
		if level > noData && (level > v.Level || level == v.Level && id == primary) {
			v.Server, v.Endpoint, v.Level = id, s.GetEndpointUrl(), level
		}
	}
	use := fmt.Sprintf("Clients should use %s, %s, because", v.Server, v.Endpoint)
	if v.Healthy = v.Level >= Healthy; v.Healthy {
		v.Text = use + " " + g.whyHealthy(set, v) + "."
		if v.Server != primary && set.GetPolicies().GetStandIn() == v.Level {
			v.Wait = g.recovery(primary, primary+" takes over again")
		}
		return v
	}
	v.Severity, v.Wait = Critical, g.relief(set)
	switch {
	case len(silent) == len(set.GetServers()):
		v.Text = fmt.Sprintf("Nobody is Healthy. Clients have no server, because %s %s not answer %s.", names(silent), plural(len(silent), "does", "do"), g.asked)
	case v.Server == "":
		v.Text = "Nobody is Healthy. Clients have no server, because " + g.state(primary) + ", and no other has data."
	case v.Server == primary:
		v.Text = fmt.Sprintf("Nobody is Healthy. %s it is the best there is (%d), although it %s.", use, v.Level, g.condition(primary))
	default:
		v.Text = fmt.Sprintf("Nobody is Healthy. %s it is the best there is (%d): %s.", use, v.Level, g.state(primary))
	}
	if v.Wait.What == "" && v.Server != "" && v.Server != primary && set.GetPolicies().GetStandIn() == 0 {
		v.Text += " No Backup becomes Healthy by itself."
	}
	return v
}

func (g *group) whyHealthy(set *quoratev1.RedundantSet, v Verdict) string {
	primary := primaryOf(set)
	if _, by := g.seenHealthy(v.Server); by != "" {
		return fmt.Sprintf("%s reads it as Healthy (%d), although it does not answer %s", by, v.Level, g.asked)
	}
	switch {
	case v.Server == primary:
		return fmt.Sprintf("it is the Primary and Healthy (%d)", v.Level)
	case set.GetPolicies().GetStandIn() == v.Level:
		return fmt.Sprintf("it stands in and is Healthy (%d): %s", v.Level, g.state(primary))
	}
	return fmt.Sprintf("it is Healthy (%d): %s", v.Level, g.state(primary))
}

// state says how the Primary is.
func (g *group) state(primary string) string {
	if primary == "" {
		return "the set has no Primary"
	}
	return "the Primary " + primary + " " + g.condition(primary)
}

func (g *group) condition(id string) string {
	switch band := g.members[id].GetBand(); {
	case g.inMaintenance(id):
		return "is in maintenance"
	case g.silent(id):
		return "does not answer"
	case band == bandNoSource:
		return "has lost a source"
	case band == bandNoData:
		return "has no data"
	case band == bandUnconfirmed:
		return "is not confirmed by the group"
	case band == bandInvalid:
		return "contradicts the topology or another server"
	default:
		return "is " + band
	}
}

// fitBackup is the first Backup that would be Healthy as the Primary, empty if there is none.
func (g *group) fitBackup(set *quoratev1.RedundantSet) string {
	for _, s := range set.GetServers() {
		m := g.members[s.GetMember()]
		fit := slices.Contains([]string{bandAuthoritative, bandIsolated}, m.GetBand()) || m.GetBand() == bandUnconfirmed && !g.led
		if s.GetRole() != rolePrimary && m.GetReachable() && fit {
			return s.GetMember()
		}
	}
	return ""
}

const (
	// noData is the highest ServiceLevel at which a server has nothing for clients.
	noData = 1
	// The defaults of the policies leaseTime, without and with an address, and failoverAfter.
	defaultLease, addressLease, defaultFailover = 5 * time.Second, 2500 * time.Millisecond, 10 * time.Second
	// maxOverdue is for how long after its time a take-over is still promised.
	maxOverdue = 10 * time.Second
	// maxWorthWaiting is the wait beyond which a swap of the roles is advised.
	maxWorthWaiting = 10 * time.Second
)

// leaseWait is how long the leader waits at most until a silent server's serving lease is certainly over.
func leaseWait(set *quoratev1.RedundantSet) time.Duration {
	lease := defaultLease
	if set.GetAddress() != nil {
		lease = addressLease
	}
	return clock.Longest(cmp.Or(set.GetPolicies().GetLeaseTime().AsDuration(), lease))
}

// relief is what gives a set a Healthy server again without anybody's help (docs/redundancy.md).
func (g *group) relief(set *quoratev1.RedundantSet) Wait {
	primary := primaryOf(set)
	if w := g.takeOver(set); w.What != "" {
		return w
	}
	if g.inMaintenance(primary) {
		return g.expectedBack(primary)
	}
	return g.recovery(primary, primary+" is Healthy again")
}

// takeOver is when a Backup stands in, or is made the Primary, as the policies of the set have it.
func (g *group) takeOver(set *quoratev1.RedundantSet) Wait {
	policies, primary, backup := set.GetPolicies(), primaryOf(set), g.fitBackup(set)
	if primary == "" || backup == "" || !g.quorate() {
		return Wait{}
	}
	gateway := len(set.GetSources()) > 0 || set.GetAddress() != nil
	w := Wait{What: backup + " takes over", Countdown: true}
	if !g.silent(primary) {
		// In a gateway set a Primary that is unfit gives the right back.
		if gateway && policies.GetStandIn() != 0 && slices.Contains([]string{bandMaintenance, bandRecovering, bandNoSource, bandNoData}, g.members[primary].GetBand()) {
			return w
		}
		return Wait{}
	}
	probes := g.setting(func(m *quoratev1.Member) time.Duration { return m.GetProbePatience().AsDuration() })
	var after time.Duration
	switch {
	case policies.GetStandIn() != 0 && gateway && g.members[primary].GetEndedAge() != nil:
		// Its guard tells the others, so nobody waits for its lease.
	case policies.GetStandIn() != 0 && gateway:
		after = leaseWait(set)
	case policies.GetStandIn() != 0:
		after = max(leaseWait(set), probes)
	case policies.GetFailover() == "automatic":
		w.What, after = backup+" becomes the Primary", max(leaseWait(set), probes+cmp.Or(policies.GetFailoverAfter().AsDuration(), defaultFailover))
	default:
		return Wait{}
	}
	if since := g.silentSince(primary); !since.IsZero() {
		if w.Until = since.Add(after).Round(time.Second); g.now.Sub(w.Until) > maxOverdue {
			return Wait{}
		}
	}
	return w
}
