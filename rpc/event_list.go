package rpc

import (
	"cmp"
	"context"
	"iter"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/timestamppb"

	"quorate/fsm"
	"quorate/node"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/story"
)

// defaultEvents is how many events a list has that says nothing of it.
const defaultEvents = 64

// ListEvents goes back through what this member remembers, and with recall through what the state keeps.
func (e *eventService) ListEvents(ctx context.Context, request *quoratev1.ListEventsRequest) (*quoratev1.ListEventsResponse, error) {
	wanted, err := kindFilter(ctx, request.GetKinds())
	if err != nil {
		return nil, err
	}
	if err := checkSpan(request.GetSince(), request.GetUntil()); err != nil {
		return nil, err
	}
	view, header, err := e.server.read(ctx, request.GetRead())
	if err != nil {
		return nil, err
	}
	kept, err := e.server.config.Node.Events(ctx, view.State.Revision())
	if err != nil {
		return nil, err
	}
	header.Revision = kept.Revision
	// The events may be ahead of the view. This state is not behind them.
	state := e.server.config.Node.Local().State
	page := eventPage{limit: cmp.Or(int(request.GetLimit()), defaultEvents), wanted: wanted, filter: story.Filter{
		Request: request, Topology: state.CurrentGeneration().GetTopology(),
		Difference: func(number uint64) *quoratev1.TopologyDifference { return e.differences.of(state, number) },
	}}
	page.gather(kept.Backward())
	answer := &quoratev1.ListEventsResponse{Header: header, KnownFrom: kept.From}
	if request.GetRecall() {
		// What was forgotten meanwhile is recalled too.
		if kept, err = e.server.config.Node.Events(ctx, 0); err != nil {
			return nil, err
		}
		page.recall(state, kept.From, header.GetRevision(), callerFrom(ctx).role >= pki.RoleAdministrator)
		answer.KnownFrom, answer.Horizon = kept.From, horizon(state, kept, e.server.config.Now())
	}
	n := fitting(page.events[:min(len(page.events), page.limit)], e.server.config.Limits.MaxPageBytes)
	answer.Events, answer.Complete = page.events[:n], n == len(page.events)
	return answer, nil
}

// checkSpan checks the times that a list is asked for.
func checkSpan(since, until *timestamppb.Timestamp) error {
	if since != nil && !since.IsValid() {
		return invalid("since", "it is no time of the years 1 to 9999")
	}
	if until != nil && !until.IsValid() {
		return invalid("until", "it is no time of the years 1 to 9999")
	}
	return nil
}

// eventPage is a list in the making.
type eventPage struct {
	filter story.Filter
	wanted map[protoreflect.Name]bool
	limit  int
	events []*quoratev1.Event
}

// gather adds the newest events that match: one more than a page has, which shows that there are more.
func (p *eventPage) gather(events iter.Seq[*quoratev1.Event]) {
	partition, found := p.filter.Request.GetPartition(), 0
	one := map[string]bool{partition: true}
	for event := range p.filter.Apply(events) {
		if partition != "" && !slices.Contains(story.PartitionsOf(event.GetDeed()), partition) {
			event = about(one, event)
		}
		if event == nil || !p.wanted[protoreflect.Name(story.KindOf(event).Name)] {
			continue
		}
		p.events = append(p.events, event)
		if found++; found > p.limit {
			return
		}
	}
}

// recalledClasses are the classes of the audit trail that hold changes by people.
var recalledClasses = []string{fsm.AuditChanges, fsm.AuditPartitions, fsm.AuditRoutine}

// recall puts what the state keeps in the place of the events before a revision. Who changed the members is in no event, so it is added up to the last
// revision, for those who may read the audit trail.
func (p *eventPage) recall(state *fsm.State, knownFrom, last uint64, audits bool) {
	p.events = slices.DeleteFunc(p.events, func(e *quoratev1.Event) bool { return e.GetRevision() < knownFrom })
	if knownFrom > max(p.filter.Request.GetFromRevision(), 1) {
		p.gather(func(yield func(*quoratev1.Event) bool) {
			for _, g := range state.Generations(0, fsm.MaxGenerationsWhole+fsm.MaxGenerationDigests) {
				if g.GetRevision() < knownFrom && g.GetRevision() <= last && !yield(story.OfGeneration(g)) {
					return
				}
			}
		})
	}
	for _, class := range recalledClasses {
		p.gather(func(yield func(*quoratev1.Event) bool) {
			for r := range state.AuditBackward(class) {
				if r.GetRevision() < p.filter.Request.GetFromRevision() {
					return
				}
				listed, eventless := story.Recalls(r.GetMethod())
				if eventless {
					listed = audits
				} else if r.GetRevision() >= knownFrom {
					continue
				}
				if listed && r.GetResult() == fsm.AuditAccepted && r.GetRevision() <= last && !yield(story.OfRecord(r)) {
					return
				}
			}
		})
	}
	slices.SortFunc(p.events, func(a, b *quoratev1.Event) int {
		return cmp.Or(cmp.Compare(b.GetRevision(), a.GetRevision()), cmp.Compare(b.GetSequence(), a.GetSequence()))
	})
}

// horizon says from when lists are complete. Of a group that was upgraded the trail began later than the group, so it is never trusted beyond its first
// record.
func horizon(state *fsm.State, kept *node.Kept, now time.Time) *quoratev1.EventHorizon {
	if kept.From <= 1 {
		return &quoratev1.EventHorizon{}
	}
	everything := cmp.Or(kept.Since, now)
	changes, cut := everything, map[string]time.Time{}
	for _, class := range recalledClasses {
		oldest, dropped := state.OldestAuditRecord(class)
		if oldest.GetTime() == nil {
			continue
		}
		at := slices.MinFunc([]time.Time{oldest.GetTime().AsTime(), everything}, time.Time.Compare)
		if at.Before(changes) {
			changes = at
		}
		if dropped {
			cut[class] = at
		}
	}
	if at := cut[fsm.AuditChanges]; at.After(changes) {
		changes = at
	}
	if n, keeps := state.CurrentGeneration().GetNumber(), uint64(fsm.MaxGenerationsWhole+fsm.MaxGenerationDigests); n > keeps {
		if oldest, _ := state.Generation(n - keeps + 1); oldest.GetPublishedAt().AsTime().After(changes) {
			changes = slices.MinFunc([]time.Time{oldest.GetPublishedAt().AsTime(), everything}, time.Time.Compare)
		}
	}
	later := func(class string) *timestamppb.Timestamp {
		if !cut[class].After(changes) {
			return nil
		}
		return timestamppb.New(cut[class])
	}
	return &quoratev1.EventHorizon{
		Everything: timestamppb.New(everything), Changes: timestamppb.New(changes), Partitions: later(fsm.AuditPartitions), Routine: later(fsm.AuditRoutine),
	}
}

// differences remembers what generations changed: an open timeline asks again with every event, and a topology may have a hundred sets.
type differences struct {
	mu sync.Mutex
	// known are by the digests of both generations.
	known map[[2]string]*quoratev1.TopologyDifference
}

// of returns what a generation changed, nil if it or the one before is no longer kept whole.
func (d *differences) of(state *fsm.State, number uint64) *quoratev1.TopologyDifference {
	before, _ := state.Generation(number - 1)
	after, _ := state.Generation(number)
	if after.GetTopology() == nil || number > 1 && before.GetTopology() == nil {
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	key := [2]string{before.GetDigest(), after.GetDigest()}
	if d.known[key] == nil {
		if d.known == nil || len(d.known) >= 2*fsm.MaxGenerationsWhole {
			d.known = map[[2]string]*quoratev1.TopologyDifference{}
		}
		d.known[key] = &quoratev1.TopologyDifference{Changes: fsm.Diff(before.GetTopology(), after.GetTopology())}
	}
	return d.known[key]
}
