package story

import (
	"iter"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	quoratev1 "quorate/proto/quorate/v1"
)

// Filter picks the events that a request for a list asks for. Its partition is the caller's business.
type Filter struct {
	Request *quoratev1.ListEventsRequest
	// Topology is the current one: what names only a server concerns the set that it is in now.
	Topology *quoratev1.Topology
	// Difference returns what a generation changed, nil if that is no longer known. It is asked only with recall.
	Difference func(generation uint64) *quoratev1.TopologyDifference
}

// Apply returns those of the events that match. They come and go newest first, and are not changed: what has to differ is a copy.
func (f Filter) Apply(events iter.Seq[*quoratev1.Event]) iter.Seq[*quoratev1.Event] {
	q := f.Request
	if q.GetByPeople() || q.GetActor() != "" {
		events = decisions(events)
	}
	return func(yield func(*quoratev1.Event) bool) {
		var dated *quoratev1.Event
		for e := range events {
			if e.GetRevision() < q.GetFromRevision() {
				return
			}
			if e.GetWallTime() != nil {
				dated = e
			}
			if !f.liesBefore(e) || !f.inTime(e, dated) || !f.askedBy(e) || len(q.GetKinds()) > 0 && !slices.Contains(q.GetKinds(), KindOf(e).Name) {
				continue
			}
			if e = f.placed(e); e != nil && !yield(e) {
				return
			}
		}
	}
}

// decisions leaves out the steps of roll-outs that a command caused beside its own event. They carry its actor, who decided nothing of them.
func decisions(events iter.Seq[*quoratev1.Event]) iter.Seq[*quoratev1.Event] {
	return func(yield func(*quoratev1.Event) bool) {
		var step *quoratev1.Event
		for e := range events {
			if step != nil && !sameCommand(step, e) && !yield(step) {
				return
			}
			step = nil
			switch {
			case e.GetRolloutChanged() != nil:
				step = e
			case e.GetServingAssigned() != nil || e.GetServingReleased() != nil:
			case !yield(e):
				return
			}
		}
		if step != nil {
			yield(step)
		}
	}
}

func sameCommand(a, b *quoratev1.Event) bool {
	return a.GetRevision() == b.GetRevision() && a.GetRequestId() == b.GetRequestId() && a.GetActor().GetName() == b.GetActor().GetName()
}

// liesBefore tells whether an event lies before the place where a page begins.
func (f Filter) liesBefore(e *quoratev1.Event) bool {
	revision := f.Request.GetBeforeRevision()
	return revision == 0 || e.GetRevision() < revision || e.GetRevision() == revision && e.GetSequence() < f.Request.GetBeforeSequence()
}

// inTime tells whether an event lies in the time asked for. One without a wall time is dated by its distance from the next that has one; if there is
// none it is among the latest.
func (f Filter) inTime(e, dated *quoratev1.Event) bool {
	since, until := f.Request.GetSince(), f.Request.GetUntil()
	if dated == nil {
		return until == nil
	}
	at := dated.GetWallTime().AsTime().Add(e.GetClusterTime().AsDuration() - dated.GetClusterTime().AsDuration())
	return (since == nil || !at.Before(since.AsTime())) && (until == nil || at.Before(until.AsTime()))
}

func (f Filter) askedBy(e *quoratev1.Event) bool {
	if name := f.Request.GetActor(); name != "" && !strings.EqualFold(name, e.GetActor().GetName()) {
		return false
	}
	return !f.Request.GetByPeople() || byPerson(e)
}

// byPerson tells whether a person made a change. Instances, adapters and copy jobs may run under a person's certificate, and decide nothing.
func byPerson(e *quoratev1.Event) bool {
	role := e.GetActor().GetRole()
	return (role == "operator" || role == "administrator") && e.GetInstanceChanged() == nil &&
		!slices.Contains([]string{"registering", "registered", "audited"}, e.GetAdapterChanged().GetChange()) &&
		e.GetPartitionChanged().GetTransition() != quoratev1.PartitionTransition_PARTITION_TRANSITION_REPORT
}

// placed returns the event if it concerns the set and the server asked for, and a publish with what it changed.
func (f Filter) placed(e *quoratev1.Event) *quoratev1.Event {
	if g := e.GetTopologyPublished(); g != nil && f.Request.GetRecall() {
		if d := f.Difference(g.GetNumber()); d != nil {
			return f.withDifference(e, d)
		}
		// Better one too many than the one that is looked for left out.
		return e
	}
	if !f.concerns(e) {
		return nil
	}
	return e
}

func (f Filter) withDifference(e *quoratev1.Event, d *quoratev1.TopologyDifference) *quoratev1.Event {
	set, server := f.Request.GetSet(), f.Request.GetServer()
	if set != "" {
		d = &quoratev1.TopologyDifference{Changes: slices.DeleteFunc(slices.Clone(d.GetChanges()), func(c *quoratev1.TopologyChange) bool {
			return !strings.HasPrefix(c.GetPath(), "sets["+set+"].")
		})}
	}
	ofServer := func(c *quoratev1.TopologyChange) bool { return strings.Contains(c.GetPath(), "].servers["+server+"].") }
	if set != "" && len(d.GetChanges()) == 0 || server != "" && !slices.ContainsFunc(d.GetChanges(), ofServer) {
		return nil
	}
	e = proto.CloneOf(e)
	e.Difference, e.GetTopologyPublished().Topology = d, nil
	return e
}
