package advice

import (
	"fmt"
	"time"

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
	v := Verdict{Set: set.GetId(), Severity: Critical, Text: "Nobody is Healthy."}
	for _, s := range set.GetServers() {
		m := g.members[s.GetMember()]
		if m.GetReachable() && m.GetServiceLevel() > max(v.Level, 1) {
			v.Server, v.Endpoint, v.Level = s.GetMember(), s.GetEndpointUrl(), m.GetServiceLevel()
		}
	}
	if v.Healthy = v.Level >= Healthy; v.Healthy {
		v.Severity, v.Text = Fine, fmt.Sprintf("Clients should use %s, %s, because it is Healthy (%d).", v.Server, v.Endpoint, v.Level)
	}
	return v
}
