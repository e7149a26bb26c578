package fsm

import (
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// MaxStale is the highest max_stale of a subtree, ten years.
const MaxStale = 10 * 365 * 24 * time.Hour

// PublishCommand returns the command that publishes a draft. One with origins or subtrees, or with
// settings of the gateway, has a command of its own, at which a member that doesn't know them stops
// instead of diverging.
func PublishCommand(p *logv1.PublishTopology) *logv1.Command {
	if needsGateway(p.GetTopology()) {
		return &logv1.Command{Body: &logv1.Command_PublishWithGateway{PublishWithGateway: &logv1.PublishWithGateway{Publish: p}}}
	}
	if declares(p.GetTopology()) {
		return &logv1.Command{Body: &logv1.Command_PublishWithOrigins{PublishWithOrigins: &logv1.PublishWithOrigins{Publish: p}}}
	}
	return &logv1.Command{Body: &logv1.Command_PublishTopology{PublishTopology: p}}
}

// declares says whether a topology has origins or subtrees.
func declares(t *quoratev1.Topology) bool { return len(t.GetOrigins())+len(t.GetSubtrees()) > 0 }

// withoutOrigins returns a publish as members before OriginVersion see it. They hand on what they
// don't know, so that the log may hold a plain publish with origins, which all must apply, and
// fingerprint, as they do.
func withoutOrigins(p *logv1.PublishTopology) *logv1.PublishTopology {
	if declares(p.GetTopology()) {
		p = proto.CloneOf(p)
		p.Topology.Origins, p.Topology.Subtrees = nil, nil
	}
	return p
}

func (a *application) publishSets(c *logv1.PublishTopology) (*logv1.Outcome, *Refusal) {
	return a.publishTopology(withoutGateway(withoutOrigins(c)))
}

func (a *application) publishWithOrigins(c *logv1.PublishWithOrigins) (*logv1.Outcome, *Refusal) {
	return a.publishTopology(withoutGateway(c.GetPublish()))
}

// CheckDeclarations is CheckOrigin for the origins and subtrees of a draft.
func CheckDeclarations(draft *quoratev1.Topology) *Refusal {
	_, _, r := normalDeclarations(draft)
	return r
}

func normalDeclarations(draft *quoratev1.Topology) (origins []*quoratev1.Origin, subtrees []*quoratev1.Subtree, r *Refusal) {
	if n := len(draft.GetOrigins()); n > MaxOrigins {
		return nil, nil, invalid(ReasonTooManyOrigins, "topology.origins", "%d origins are more than the %d allowed", n, MaxOrigins)
	}
	if n := len(draft.GetSubtrees()); n > MaxSubtrees {
		return nil, nil, invalid(ReasonTooManySubtrees, "topology.subtrees", "%d subtrees are more than the %d allowed", n, MaxSubtrees)
	}
	ids := make(map[string]int)
	for i, from := range draft.GetOrigins() {
		field := fmt.Sprintf("topology.origins[%d]", i)
		o, r := normalOrigin(field, from)
		if r != nil {
			return nil, nil, r
		}
		if other, ok := ids[o.GetId()]; ok {
			return nil, nil, invalid(ReasonInvalidOrigin, field+".id", "origins[%d] is called %s too", other, o.GetId())
		}
		ids[o.GetId()], origins = i, append(origins, o)
	}
	for i, from := range draft.GetSubtrees() {
		s, r := normalSubtree(fmt.Sprintf("topology.subtrees[%d]", i), from, subtrees)
		if r != nil {
			return nil, nil, r
		}
		subtrees = append(subtrees, s)
	}
	return origins, subtrees, nil
}

func normalSubtree(field string, from *quoratev1.Subtree, others []*quoratev1.Subtree) (*quoratev1.Subtree, *Refusal) {
	s := &quoratev1.Subtree{Path: from.GetPath(), Keep: from.GetKeep(), Opcua: from.GetOpcua()}
	if why := wrongTreePath(s.GetPath()); why != "" {
		return nil, invalid(ReasonInvalidSubtree, field+".path", "%s", why)
	}
	if i := slices.IndexFunc(others, func(o *quoratev1.Subtree) bool { return o.GetPath() == s.GetPath() }); i >= 0 {
		return nil, invalid(ReasonInvalidSubtree, field+".path", "subtrees[%d] has %s too", i, quote(s.GetPath()))
	}
	if d := from.GetMaxStale(); d != nil {
		if !d.IsValid() || d.AsDuration() < 0 || d.AsDuration() > MaxStale {
			return nil, invalid(ReasonInvalidSubtree, field+".max_stale", "it must be 0s to %v, or absent", MaxStale)
		}
		s.MaxStale = durationpb.New(d.AsDuration())
	}
	return s, nil
}

// checkDeclarable refuses origins that name strangers, or don't fit beside those registered by hand.
func (s *State) checkDeclarable(t *quoratev1.Topology, refounding bool) *Refusal {
	if len(t.GetOrigins()) == 0 {
		return nil
	}
	count, bytes := len(t.GetOrigins()), 0
	for i, o := range t.GetOrigins() {
		if r := s.checkReachedByMembers(fmt.Sprintf("topology.origins[%d]", i), o); r != nil && !refounding {
			return r
		}
		bytes += sizeOf(o)
	}
	declared := originIDs(t)
	for id, o := range s.origins.byID.All() {
		if !o.GetDeclared() && !declared[id] {
			count, bytes = count+1, bytes+sizeOf(o.GetOrigin())
		}
	}
	return checkRoom("topology.origins", count, bytes)
}

func originIDs(t *quoratev1.Topology) map[string]bool {
	ids := make(map[string]bool, len(t.GetOrigins()))
	for _, o := range t.GetOrigins() {
		ids[o.GetId()] = true
	}
	return ids
}

// changedDeclarations says whether two topologies in normal form differ in origins, and in subtrees.
func changedDeclarations(a, b *quoratev1.Topology) (origins, subtrees bool) {
	if !declares(a) && !declares(b) {
		return false, false
	}
	return TopologyDigest(&quoratev1.Topology{Origins: a.GetOrigins()}) != TopologyDigest(&quoratev1.Topology{Origins: b.GetOrigins()}),
		TopologyDigest(&quoratev1.Topology{Subtrees: a.GetSubtrees()}) != TopologyDigest(&quoratev1.Topology{Subtrees: b.GetSubtrees()})
}

// checkMayDeclare keeps operators, who may publish, from changing origins that way. It is decided
// here because only the state at the command's place in the log says what a publish changes.
func (a *application) checkMayDeclare(t *quoratev1.Topology) *Refusal {
	origins, subtrees := changedDeclarations(a.CurrentGeneration().GetTopology(), t)
	if !origins && !subtrees || a.command.GetActor().GetRole() == roleAdministrator {
		return nil
	}
	what := "origins"
	if !origins {
		what = "subtrees"
	}
	return refuse(logv1.Kind_KIND_DENIED, ReasonAdministratorNeeded, "topology."+what,
		"only an administrator may change %s: ask one, or publish a topology with those of the current generation", what)
}

// declareOrigins brings the registry in line with the generation that has just come into force.
func (a *application) declareOrigins(before *quoratev1.Topology) {
	now := a.CurrentGeneration().GetTopology()
	origins, subtrees := changedDeclarations(before, now)
	if subtrees {
		a.origins.revision = a.clock.revision
	}
	if !origins {
		return
	}
	declared := originIDs(now)
	for _, o := range before.GetOrigins() {
		if !declared[o.GetId()] {
			a.dropOrigin(o)
		}
	}
	for _, o := range now.GetOrigins() {
		a.putOrigin(o, true)
	}
}

// checkDeclared is the invariant that the declared origins are exactly those of the current topology.
func (s *State) checkDeclared() error {
	inTopology := s.CurrentGeneration().GetTopology().GetOrigins()
	for _, o := range inTopology {
		if kept, _ := s.Origin(o.GetId()); !kept.GetDeclared() || !proto.Equal(kept.GetOrigin(), o) {
			return fmt.Errorf("origin %s is not in the registry as the topology declares it", o.GetId())
		}
	}
	declared := 0
	for _, o := range s.origins.byID.All() {
		if o.GetDeclared() {
			declared++
		}
	}
	if declared != len(inTopology) {
		return fmt.Errorf("%d origins are declared in the registry, and %d in the topology", declared, len(inTopology))
	}
	return nil
}
