package advice

import (
	"time"

	quoratev1 "quorate/proto/quorate/v1"
)

type group struct {
	*quoratev1.GetOverviewResponse
	now     time.Time
	members map[string]*quoratev1.Member
}

func newGroup(o *quoratev1.GetOverviewResponse, now time.Time) *group {
	g := &group{GetOverviewResponse: o, now: now, members: make(map[string]*quoratev1.Member)}
	for _, m := range o.GetMembers() {
		g.members[m.GetId()] = m
	}
	return g
}

func (g *group) memberTroubles() (all []Trouble) {
	for _, m := range g.GetMembers() {
		if id := m.GetId(); !m.GetReachable() {
			all = append(all, Trouble{Kind: MemberSilent, Severity: Warning, Server: id, Subject: id, Title: id + " does not answer",
				Text: g.GetHeader().GetMember() + " can't reach it.", Next: []Step{{Text: "Start " + id + " on its machine."}}})
		}
	}
	return all
}

func (g *group) setTroubles() (all []Trouble) {
	for _, set := range g.GetGeneration().GetTopology().GetSets() {
		if v := g.verdict(set); !v.Healthy {
			all = append(all, Trouble{Kind: NobodyHealthy, Severity: Critical, Set: v.Set, Subject: v.Set, Title: "Nobody is Healthy in " + v.Set, Text: v.Text})
		}
	}
	return all
}
