package fsm

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// GatewayVersion is the command version that brought sources, addresses, the policy lease_time and
// the table of namespaces.
const GatewayVersion = 8

// IsGateway says whether a set has sources or an address.
func IsGateway(set *quoratev1.RedundantSet) bool {
	return len(set.GetSources()) > 0 || set.GetAddress() != nil
}

// FindSource returns a source of a set by its id, nil if it has none.
func FindSource(set *quoratev1.RedundantSet, id string) *quoratev1.Source {
	for _, source := range set.GetSources() {
		if source.GetId() == id {
			return source
		}
	}
	return nil
}

// UnknownSource is the refusal of a source that a set lacks, or all sets if that is empty.
func UnknownSource(set, source string) *Refusal {
	if set != "" {
		set = " in set " + quote(set)
	}
	return refuse(logv1.Kind_KIND_NOT_FOUND, ReasonUnknownSource, "source", "the current topology has no source %s%s", quote(source), set)
}

// reportDrift tells of it by an event. Nothing is kept: the server that compares knows what it said.
func (a *application) reportDrift(c *logv1.ReportDrift) (*logv1.Outcome, *Refusal) {
	d := c.GetDrift()
	if FindSource(FindSet(a.CurrentGeneration().GetTopology(), d.GetSet()), d.GetSource()) == nil {
		return nil, UnknownSource(d.GetSet(), d.GetSource())
	}
	if r := firstRefusal(checkID("drift.a", d.GetA()), checkID("drift.b", d.GetB()), checkText("drift.example", d.GetExample(), MaxTextBytes)); r != nil {
		return nil, r
	}
	a.emit(&quoratev1.Event{Body: &quoratev1.Event_SourceDrifted{SourceDrifted: proto.CloneOf(d)}})
	return done(), nil
}

// needsGateway says whether a topology has anything that members before GatewayVersion don't see.
func needsGateway(t *quoratev1.Topology) bool {
	return slices.ContainsFunc(t.GetSets(), func(set *quoratev1.RedundantSet) bool {
		return IsGateway(set) || set.GetPolicies().GetLeaseTime() != nil
	})
}

// withoutGateway returns a publish as members before GatewayVersion see it; see withoutOrigins.
func withoutGateway(p *logv1.PublishTopology) *logv1.PublishTopology {
	if !needsGateway(p.GetTopology()) {
		return p
	}
	p = proto.CloneOf(p)
	for _, set := range p.GetTopology().GetSets() {
		set.Sources, set.Address = nil, nil
		if set.GetPolicies() != nil {
			set.Policies.LeaseTime = nil
		}
	}
	return p
}

// originsVersion is the command version that a PublishWithOrigins needs; see publishVersion.
func originsVersion(c *logv1.Command) uint32 {
	if needsGateway(c.GetPublishWithOrigins().GetPublish().GetTopology()) {
		return GatewayVersion
	}
	return OriginVersion
}

func (a *application) publishWithGateway(c *logv1.PublishWithGateway) (*logv1.Outcome, *Refusal) {
	return a.publishTopology(c.GetPublish())
}

// CheckSources is CheckOrigin for the sources of a draft.
func CheckSources(draft *quoratev1.Topology) *Refusal {
	for i, set := range draft.GetSets() {
		if _, r := normalSources(fmt.Sprintf("topology.sets[%d].sources", i), set); r != nil {
			return r
		}
	}
	return nil
}

// gatewayDigest is the digest of the sources and addresses of a topology in normal form.
func gatewayDigest(t *quoratev1.Topology) string {
	part := &quoratev1.Topology{}
	for _, set := range t.GetSets() {
		if IsGateway(set) {
			part.Sets = append(part.Sets, &quoratev1.RedundantSet{Id: set.GetId(), Sources: set.GetSources(), Address: set.GetAddress()})
		}
	}
	return TopologyDigest(part)
}

// checkMayChangeGateway is checkMayDeclare for sources and addresses, which say where members
// connect to, and which traffic they draw.
func (a *application) checkMayChangeGateway(t *quoratev1.Topology) *Refusal {
	if a.command.GetActor().GetRole() == roleAdministrator || gatewayDigest(a.CurrentGeneration().GetTopology()) == gatewayDigest(t) {
		return nil
	}
	return refuse(logv1.Kind_KIND_DENIED, ReasonAdministratorNeeded, "topology.sets",
		"only an administrator may change sources or an address: ask one, or publish a topology with those of the current generation")
}
