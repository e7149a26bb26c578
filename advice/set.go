package advice

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	quoratev1 "quorate/proto/quorate/v1"
)

func (g *group) setTroubles() (all []Trouble) {
	for _, set := range g.sets() {
		if v := g.verdict(set); !v.Healthy {
			all = append(all, g.nobodyHealthy(set, v))
		}
		for _, s := range set.GetServers() {
			if t, ok := g.serverTrouble(set, s.GetMember()); ok {
				t.Set, t.Server, t.Subject = set.GetId(), s.GetMember(), s.GetMember()
				all = append(all, t)
			}
		}
		all = append(all, g.sourceTroubles(set)...)
	}
	return all
}

func (g *group) nobodyHealthy(set *quoratev1.RedundantSet, v Verdict) Trouble {
	id, primary := set.GetId(), primaryOf(set)
	t := Trouble{Kind: NobodyHealthy, Severity: Critical, Set: id, Subject: id, Title: "Nobody is Healthy in " + id,
		Text: "Clients that use only Healthy servers have none.", Cause: g.troubleOf(primary)}
	if v.Server == "" {
		t.Text = "Clients have no server."
	}
	if g.silent(primary) {
		t.Since = g.silentSince(primary)
	} else if m := g.maintenance[primary]; m != nil {
		t.Since = timeOf(m.GetSince())
	}
	// A Primary that is Unconfirmed while there is a leader is about to be confirmed, or can't be helped so.
	backup, soon := g.fitBackup(set), v.Wait.Countdown && v.Wait.Until.Before(g.in(maxWorthWaiting))
	if backup != "" && primary != "" && g.quorate() && !soon && g.members[primary].GetBand() != bandUnconfirmed {
		takes := "in a moment"
		if g.silent(primary) {
			takes = "within " + span(leaseWait(set))
		}
		t.Next = []Step{{
			Text: fmt.Sprintf("Make %s the Primary. It is then Healthy %s.", backup, takes), Action: Swap, Set: id, Server: backup,
			Command: fmt.Sprintf("quorate topology swap %s --to %s", id, backup),
		}}
	}
	return t
}

// serverTrouble tells why a server that answers is not Authoritative, or that one is in maintenance.
func (g *group) serverTrouble(set *quoratev1.RedundantSet, id string) (Trouble, bool) {
	m := g.members[id]
	switch {
	case g.inMaintenance(id):
		return g.maintenanceTrouble(set, id), true
	case !m.GetReachable() || m.ServiceLevel == nil || m.GetDiverged() || m.GetBand() == bandAuthoritative:
		return Trouble{}, false
	case m.GetBand() == bandRecovering:
		t := Trouble{Kind: ServerRecovering, Severity: Notice, Title: id + " is Recovering", Wait: g.recovery(id, id+" is fit again"),
			Text: "It is back from a fault or a restart, and proves itself. That ends by itself."}
		if left := m.GetRecoveryLeft(); left != nil && left.AsDuration() == 0 {
			t.Text = "Its time is over, and it has yet to read its own OPC UA endpoint."
			t.Next = []Step{{Text: "If this stays, check that " + id + " can reach its own endpoint, and its setting redundancy.witnessNode."}}
		}
		if r := g.rolloutOf(set.GetId()); slices.Contains(failedIn(r), id) {
			t.Cause, t.Text = key(RolloutStopped, set.GetId()), "Its apply failed."
		}
		return t, true
	}
	return g.degraded(set, m)
}

// recovery is the end of a server's dwell, where that is known.
func (g *group) recovery(id, what string) Wait {
	left := g.members[id].GetRecoveryLeft()
	if left.AsDuration() == 0 {
		return Wait{}
	}
	return Wait{What: what, Until: g.in(left.AsDuration()), Countdown: true}
}

func (g *group) maintenanceTrouble(set *quoratev1.RedundantSet, id string) Trouble {
	m := g.maintenance[id]
	t := Trouble{Kind: ServerMaintenance, Severity: Notice, Title: id + " is in maintenance", Since: timeOf(m.GetSince()), Wait: g.expectedBack(id)}
	if t.Text = "Declared by " + cmp.Or(m.GetActor().GetName(), "an operator"); m.GetReason() != "" {
		t.Text += ": " + m.GetReason()
	}
	t.Text = sentence(t.Text)
	if !t.Wait.Until.IsZero() && t.Wait.Until.Before(g.now) {
		t.Severity = Warning
	}
	end := Step{Text: "When the work is done, end the maintenance: it does not end by itself.", Action: EndMaintenance, Set: set.GetId(), Server: id,
		Command: "quorate maintenance off " + id}
	if g.silent(id) {
		end.Text = "When the work is done, start " + id + " and end the maintenance: it does not end by itself."
	}
	t.Next = []Step{end}
	return t
}

func (g *group) expectedBack(id string) Wait {
	switch back := timeOf(g.maintenance[id].GetEstimatedReturn()); {
	case back.IsZero():
		return Wait{}
	case back.Before(g.now):
		return Wait{What: id + " was expected back", Until: back}
	default:
		return Wait{What: id + " is expected back", Until: back}
	}
}

// degraded tells of the other bands.
func (g *group) degraded(set *quoratev1.RedundantSet, m *quoratev1.Member) (Trouble, bool) {
	id := m.GetId()
	t := Trouble{Kind: ServerDegraded, Severity: Warning, Title: fmt.Sprintf("%s is at %d, %s", id, m.GetServiceLevel(), m.GetBand())}
	t.Text = "It gives no reason."
	if reasons := m.GetReasons(); len(reasons) > 0 {
		t.Text = sentence("Its reason is " + strings.Join(reasons, "; "))
	}
	step := Step{Text: "Look at the log of " + id + "."}
	switch m.GetBand() {
	case bandIsolated:
		// Probes find a server that is back some seconds later than this overview does.
		t.Text, t.Cause = "It reaches no other server of its set.", g.absentPeer(set, id)
		step.Text = "Check the network from " + id + " to the OPC UA and health ports of the others. Probes find a server again within 10 s."
	case bandMidApply:
		i := slices.IndexFunc(g.GetLeases(), func(l *quoratev1.ApplyLease) bool { return l.GetKey().GetServer() == id })
		if i >= 0 && g.GetLeases()[i].GetRollout() || i < 0 && g.rolloutOf(set.GetId()) != nil {
			return t, false // That is how a roll-out goes.
		}
		t.Severity, t.Text = Notice, "Somebody holds an apply lease for it."
		step = Step{Text: "Wait for that work to end. If it was given up, end the lease.", Command: "quorate lease end " + id}
	case bandUnconfirmed:
		if t.Cause = key(NoLeader, ""); g.led {
			t.Cause = g.absentPeer(set, id)
		}
		t.Text = "The group has not confirmed its role."
		step.Text = fmt.Sprintf("After a change of roles that takes up to %s. If it stays, check the network between %s and the leader.", span(leaseWait(set)), id)
	case bandNoSource:
		for _, source := range set.GetSources() {
			if lostSource(m, source.GetId()) != nil {
				t.Cause = cmp.Or(t.Cause, sourceKey(set, source))
			}
		}
		step = Step{Text: "Mend the way from " + id + " to that source.", Command: "quorate source ls"}
	case bandInvalid:
		t.Severity = Critical
		step = Step{Text: "Compare the topology with what the servers are, and correct either. They recover at the next probe.", Command: "quorate topology get"}
	case bandNoData:
		if t.Cause = key(NoLeader, ""); m.GetWaitsFor() != "" {
			t.Cause = key(MemberWaits, id)
		}
		step.Text = "That passes within seconds when a member starts or stops. If it stays, look at the log of " + id + "."
	}
	t.Next = []Step{step}
	return t, true
}

// absentPeer is the trouble of another server of the set that is away, or has only just come back.
func (g *group) absentPeer(set *quoratev1.RedundantSet, id string) string {
	for _, s := range set.GetServers() {
		other := s.GetMember()
		if band := g.members[other].GetBand(); other != id && (g.silent(other) || band == bandRecovering || band == bandNoData) {
			return g.troubleOf(other)
		}
	}
	return ""
}

// unfinished are the roll-outs of all sets that run or have stopped.
func (g *group) unfinished() []*quoratev1.Rollout {
	return slices.DeleteFunc(slices.Concat(g.GetRollouts(), g.GetConcerns().GetOtherRollouts()), func(r *quoratev1.Rollout) bool {
		return r.GetState() == quoratev1.RolloutState_ROLLOUT_STATE_DONE
	})
}

// rolloutOf is the unfinished roll-out of a set, nil if there is none.
func (g *group) rolloutOf(set string) *quoratev1.Rollout {
	for _, r := range g.unfinished() {
		if r.GetSet() == set {
			return r
		}
	}
	return nil
}

func failedIn(r *quoratev1.Rollout) (servers []string) {
	for _, s := range r.GetServers() {
		if s.GetState() == quoratev1.ApplyState_APPLY_STATE_FAILED {
			servers = append(servers, s.GetServer())
		}
	}
	return servers
}
