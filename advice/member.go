package advice

import (
	"cmp"
	"fmt"
	"time"

	quoratev1 "quorate/proto/quorate/v1"
)

const (
	// electionLimit is the time without a leader from which on an election counts as failed.
	electionLimit = 10 * time.Second
	// neverHeard is the age that members give a contact that never was.
	neverHeard = 100 * 365 * 24 * time.Hour

	startCommand = "quorate serve --config FILE"
)

// leaderTroubles tells of a group that has no leader, or would have none after the next loss.
func (g *group) leaderTroubles() []Trouble {
	var silent []string
	for _, m := range g.GetMembers() {
		if isVoter(m) && !m.GetReachable() {
			silent = append(silent, m.GetId())
		}
	}
	if g.led {
		if len(silent) == 0 || g.able > g.majority() {
			return nil
		}
		return []Trouble{{Kind: QuorumAtRisk, Severity: Notice, Cause: g.troubleOf(silent[0]), Title: "No other voter may fail",
			Text: fmt.Sprintf("%d of %d are left, and the group needs %d.", g.able, g.voters, g.majority())}}
	}
	t := Trouble{Kind: NoLeader, Severity: Critical, Title: "No leader"}
	if g.contact() > Silence && g.contact() < neverHeard {
		t.Since = g.in(-g.contact())
	}
	if g.quorate() && g.contact() < electionLimit {
		t.Severity, t.Text = Warning, "The voters elect one by themselves, within a few seconds. Changes wait until then."
		if len(silent) > 0 {
			t.Cause = g.troubleOf(silent[0])
		}
		return []Trouble{t}
	}
	t.Text = fmt.Sprintf("%s hears from no leader. What is shown is what %s knows: revision %d, generation %d. No change can be made until a majority of the voters is back.",
		g.asked, g.asked, g.GetHeader().GetRevision(), g.GetHeader().GetGeneration())
	ended := 0
	for _, id := range silent {
		if g.members[id].GetEndedAge() != nil {
			ended++
		}
	}
	if lack := g.majority() - g.able; lack > 0 && len(silent) > 0 {
		which := names(silent)
		if lack == 1 && len(silent) > 1 {
			which = "at least one of " + which
		} else if lack < len(silent) {
			which = fmt.Sprintf("at least %d of %s", lack, which)
		}
		t.Next = append(t.Next, Step{Command: startCommand, Text: "Start " + which + ". Nothing is lost, and a leader is elected within a few seconds."})
	}
	if g.voters > 1 && (len(silent) == 0 || ended < len(silent)) {
		t.Next = append(t.Next, Step{Text: fmt.Sprintf("If the others run, %s is cut off from them: ask one of them, and check the network of %s.", g.asked, g.asked)})
	}
	return []Trouble{t}
}

func (g *group) memberTroubles() (all []Trouble) {
	for _, m := range g.GetMembers() {
		id := m.GetId()
		add := func(t Trouble) {
			t.Server, t.Subject, t.Set = id, id, g.setOf[id].GetId()
			all = append(all, t)
		}
		switch {
		case m.GetRefused() != "":
			add(Trouble{Kind: MemberRefused, Severity: Critical, Title: id + " is refused", Text: sentence(m.GetRefused()), Next: []Step{{
				Text: "Give " + id + " a certificate that the others accept, or the data directory of this group. It takes a new certificate without a restart.",
			}}})
		case !m.GetReachable():
			add(g.silence(m))
		}
		if waits := m.GetWaitsFor(); waits != "" && waits != m.GetRefused() {
			t := Trouble{Kind: MemberWaits, Severity: Critical, Title: id + " waits", Text: sentence(waits), Next: wayOut(m)}
			if m.GetDataState() == quoratev1.DataState_DATA_STATE_BEHIND {
				t.Severity = Warning
			}
			if !lacksData(m) {
				// It waits for the others.
				t.Cause = key(NoLeader, "")
			}
			add(t)
		}
		if m.GetDiverged() {
			add(Trouble{Kind: MemberDiverged, Severity: Critical, Title: id + " is out of service", Text: "Its state differs from that of the other members.",
				Next: []Step{{
					Text:    "Stop " + id + ", move its data directory aside, start it, and take it in again.",
					Command: "quorate member replace " + id,
				}}})
		}
	}
	return all
}

// wayOut is that of a member without its data (docs/members.md).
func wayOut(m *quoratev1.Member) []Step {
	id := m.GetId()
	switch m.GetDataState() {
	case quoratev1.DataState_DATA_STATE_LOST:
		return []Step{{Text: "Take it in again. It copies the state from the others.", Command: "quorate member replace " + id}}
	case quoratev1.DataState_DATA_STATE_EMPTY, quoratev1.DataState_DATA_STATE_MOVED:
		return []Step{{Text: "If it is to join a group that runs, add it there.", Command: "quorate member add " + id + " RAFT_ADDRESS"}}
	case quoratev1.DataState_DATA_STATE_BEHIND:
		return []Step{{Text: "Wait: it catches up by itself once there is a leader."}}
	default:
		return nil
	}
}

// silence tells of a member that doesn't answer.
func (g *group) silence(m *quoratev1.Member) Trouble {
	id, set := m.GetId(), g.setOf[m.GetId()]
	t := Trouble{Kind: MemberSilent, Severity: Warning, Title: id + " does not answer", Since: g.silentSince(id)}
	part, after := "It is in no set, so no client uses it.", ""
	if set != nil {
		if part = "It is a Backup of " + set.GetId() + "."; primaryOf(set) == id {
			part = "It is the Primary of " + set.GetId() + "."
		}
		if dwell := g.setting(func(m *quoratev1.Member) time.Duration { return m.GetRecoverDwell().AsDuration() }); dwell > 0 {
			after = " It is then Recovering for " + span(dwell) + "."
		}
	}
	switch _, by := g.seenHealthy(id); {
	case m.GetEndedAge() != nil:
		t.Text, t.Next = "Its process has ended. "+part, []Step{{Text: "Start " + id + " on its machine." + after, Command: startCommand}}
	case by != "":
		t.Text = fmt.Sprintf("%s can't reach it, but %s still does. %s", g.asked, by, part)
		t.Next = []Step{{Text: fmt.Sprintf("Check the network between %s and %s.", g.asked, id)}}
	default:
		t.Text = fmt.Sprintf("It is down, hangs, or is cut off from %s. %s", g.asked, part)
		t.Next = []Step{{Text: "Check the machine and the network of " + id + ", and start it if it is down." + after, Command: startCommand}}
	}
	switch {
	case !g.quorate() && isVoter(m):
		// Which of them are needed is told once, with the leader.
		t.Cause, t.Next = key(NoLeader, ""), nil
	case g.maintenance[id] != nil:
		t.Cause, t.Severity, t.Next = key(ServerMaintenance, id), Notice, nil
	}
	return t
}

// Ending says how near the end of a certificate is; empty and Fine while it is far.
func Ending(c *quoratev1.MemberCertificate) (string, Severity) {
	switch days := c.GetEndsWithinDays(); {
	case c.GetExpired():
		return "has expired", Critical
	case days == 1:
		return "ends within a day", Critical
	case days > 1:
		return fmt.Sprintf("ends within %d days", days), Warning
	}
	return "", Fine
}

// certificateTroubles is one for all certificates that end, since they are made and renewed together.
func (g *group) certificateTroubles() []Trouble {
	var first *quoratev1.MemberCertificate
	holder, due := "", 0
	for _, m := range g.GetMembers() {
		for _, c := range m.GetCertificates() {
			if _, severity := Ending(c); severity == Fine {
				continue
			}
			if due++; first == nil || c.GetNotAfter().AsTime().Before(first.GetNotAfter().AsTime()) {
				first, holder = c, m.GetId()
			}
		}
	}
	if first == nil {
		return nil
	}
	ends, severity := Ending(first)
	text := fmt.Sprintf("The %s certificate of %s %s, at %s UTC.", first.GetUse(), holder, ends, first.GetNotAfter().AsTime().Format(time.DateTime))
	if due > 1 {
		text += fmt.Sprintf(" %d more %s due.", due-1, plural(due-1, "is", "are"))
	}
	authority := Step{Text: "Replace the authority, beginning with a second one beside it.", Command: "quorate pki authority add"}
	step := cmp.Or(map[string]Step{"tls-authority": authority, "opcua-authority": authority}[first.GetUse()],
		Step{Text: "Renew them where they were issued. Members take them without a restart.", Command: "quorate pki renew --all --wait 1m"})
	return []Trouble{{Key: key(CertificateEnds, ""), Kind: CertificateEnds, Severity: severity, Server: holder, Subject: holder, Title: "Renew certificates",
		Text: text, Next: []Step{step}}}
}
