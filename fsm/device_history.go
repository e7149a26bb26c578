package fsm

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"strings"

	"quorate/fsm/tree"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	// KeptDeviceChanges is how many records of changes are kept for watches.
	// The change of an adapter is one record, however many devices it has.
	KeptDeviceChanges = 1 << 17
	// MaxBacklog is how many are kept for a sink.
	MaxBacklog = 1 << 21
	// MaxSinks bounds the sinks of the outbox.
	MaxSinks = 16

	// ReasonInvalidSink refuses a sink with a wrong name or cursor, or one too many.
	ReasonInvalidSink = "INVALID_SINK"
)

// deviceHistory has what recent revisions changed of facts and rules. Every member computes the same
// changes of effective levels from it, for watches and for the outbox, whoever leads.
type deviceHistory struct {
	revisions tree.Map[uint64, *changedRevision]
	// rules is an index: the rule of an adapter before a revision that changed it.
	rules tree.Map[ruleKey, rule]
	// dropped is the highest revision whose changes are no longer kept.
	dropped uint64
	sinks   tree.Map[string, *quoratev1.Sink]
}

type changedRevision struct {
	// at is wall time, in milliseconds.
	at      int64
	rules   []adapterRule
	devices []deviceChange // By id.
	// first numbers the records through all revisions. A restore numbers them anew.
	first uint64
}

func (r *changedRevision) end() uint64 { return r.first + uint64(len(r.rules)+len(r.devices)) }

type adapterRule struct {
	adapter uint32
	before  rule
}

type deviceChange struct {
	id            string
	before, after facts
}

type ruleKey struct {
	adapter  uint32
	revision uint64
}

func newDeviceHistory() deviceHistory {
	return deviceHistory{
		revisions: tree.New[uint64, *changedRevision](cmp.Compare[uint64]), sinks: tree.NewStrings[*quoratev1.Sink](),
		rules: tree.New[ruleKey, rule](func(a, b ruleKey) int {
			return cmp.Or(cmp.Compare(a.adapter, b.adapter), cmp.Compare(a.revision, b.revision))
		}),
	}
}

func (h *deviceHistory) snapshot() deviceHistory {
	return deviceHistory{revisions: h.revisions.Snapshot(), rules: h.rules.Snapshot(), dropped: h.dropped, sinks: h.sinks.Snapshot()}
}

// after counts the records of the revisions after one.
func (h *deviceHistory) after(revision uint64) uint64 {
	_, last, _ := h.revisions.Last()
	for _, next := range h.revisions.From(revision + 1) {
		return last.end() - next.first
	}
	return 0
}

func (h *deviceHistory) add(revision uint64, r *changedRevision) {
	if _, last, ok := h.revisions.Last(); ok {
		r.first = last.end()
	}
	h.revisions.Set(revision, r)
	for _, changed := range r.rules {
		h.rules.Set(ruleKey{changed.adapter, revision}, changed.before)
	}
}

// ruleBefore is the rule that an adapter had before a revision.
func (s *State) ruleBefore(adapter uint32, revision uint64) rule {
	for key, before := range s.devices.history.rules.From(ruleKey{adapter, revision}) {
		if key.adapter == adapter {
			return before
		}
		break
	}
	if of, ok := s.devices.adapters.Get(adapter); ok {
		return of.rule()
	}
	return rule{}
}

// recordDeviceChanges ends an entry: what it changed goes into the history, a device once.
func (a *application) recordDeviceChanges() {
	edits, h := &a.deviceEdits, &a.devices.history
	if edits.adapters == nil && !edits.sinks {
		return
	}
	r := &changedRevision{at: edits.at}
	r.rules = slices.DeleteFunc(edits.rules, func(c adapterRule) bool {
		now, ok := a.devices.adapters.Get(c.adapter)
		return ok && now.rule() == c.before
	})
	slices.SortStableFunc(edits.changes, func(a, b deviceChange) int { return strings.Compare(a.id, b.id) })
	r.devices = edits.changes[:0]
	for _, c := range edits.changes {
		if last := len(r.devices) - 1; last >= 0 && r.devices[last].id == c.id {
			r.devices[last].after = c.after
		} else {
			r.devices = append(r.devices, c)
		}
	}
	// Facts that move no level are needed only to find what a device was at a change of a rule.
	if len(r.rules) == 0 && h.rules.Len() == 0 {
		levels := a.changesAt(a.clock.revision)
		r.devices = slices.DeleteFunc(r.devices, func(c deviceChange) bool { return levels(c) == nil })
	}
	if r.devices = slices.Clone(r.devices); r.end() > 0 {
		h.add(a.clock.revision, r)
	}
	h.prune()
}

// prune drops the oldest revisions that no watch is promised and no sink waits for, or that are too many.
func (h *deviceHistory) prune() {
	delivered := ^uint64(0)
	for _, sink := range h.sinks.All() {
		if through := cursorOf(sink).through(); through >= h.dropped {
			delivered = min(delivered, through)
		}
	}
	for {
		revision, oldest, ok := h.revisions.First()
		if later := h.after(revision); !ok || later < KeptDeviceChanges || revision > delivered && later < MaxBacklog {
			return
		}
		h.revisions.Delete(revision)
		for _, changed := range oldest.rules {
			h.rules.Delete(ruleKey{changed.adapter, revision})
		}
		h.dropped = revision
	}
}

// DeviceCursor is a place in the changes of devices: behind that of Device in Revision, or behind all
// of Revision where Device is empty.
type DeviceCursor struct {
	Revision uint64
	Device   string
}

func cursorOf(sink *quoratev1.Sink) DeviceCursor {
	return DeviceCursor{sink.GetRevision(), sink.GetDevice()}
}

// through is the last revision that lies behind the cursor whole.
func (c DeviceCursor) through() uint64 {
	if c.Device != "" && c.Revision > 0 {
		return c.Revision - 1
	}
	return c.Revision
}

// DeviceChanges goes through the changes of effective levels behind a cursor, by revision and then
// by device. False means that not all of them are kept.
//
// The change of an adapter costs a look at every device, so go through once and not page by page.
func (s *State) DeviceChanges(after DeviceCursor) (iter.Seq[*quoratev1.DeviceChange], bool) {
	return func(yield func(*quoratev1.DeviceChange) bool) {
		for revision, r := range s.devices.history.revisions.From(after.through() + 1) {
			behind, levels, at := "", s.changesAt(revision), wallTimeOf(r.at)
			if revision == after.Revision {
				behind = after.Device
			}
			candidates := slices.Values(r.devices)
			if len(r.rules) > 0 {
				candidates = s.devicesAt(revision, behind)
			}
			for c := range candidates {
				if c.id <= behind {
					continue
				}
				if change := levels(c); change != nil {
					if change.At = at; !yield(change) {
						return
					}
				}
			}
		}
	}, after.through() >= s.devices.history.dropped
}

// changesAt returns a function that tells what a device's facts at a revision did to its effective
// level: nil if nothing.
func (s *State) changesAt(revision uint64) func(deviceChange) *quoratev1.DeviceChange {
	known := map[uint32]*[2]rule{}
	rulesOf := func(adapter uint32) *[2]rule {
		if known[adapter] == nil {
			known[adapter] = &[2]rule{s.ruleBefore(adapter, revision), s.ruleBefore(adapter, revision+1)}
		}
		return known[adapter]
	}
	return func(c deviceChange) *quoratev1.DeviceChange {
		was, is := &rulesOf(c.before.adapter)[0], &rulesOf(c.after.adapter)[1]
		before, _ := was.effective(c.before)
		after, reason := is.effective(c.after)
		if before == after {
			return nil
		}
		if after == 0 {
			is = was
		}
		return &quoratev1.DeviceChange{Revision: revision, Id: c.id, Adapter: is.name, Before: before, After: after, Reason: reason}
	}
}

// devicesAt goes through all devices from an id on, with their facts before and after a revision:
// those of now, with later changes undone.
func (s *State) devicesAt(revision uint64, from string) iter.Seq[deviceChange] {
	return func(yield func(deviceChange) bool) {
		changed := map[string]deviceChange{}
		for later, r := range s.devices.history.revisions.From(revision) {
			for _, c := range r.devices {
				if _, earlier := changed[c.id]; !earlier && c.id >= from {
					if later > revision {
						c.after = c.before
					}
					changed[c.id] = c
				}
			}
		}
		undone := slices.Sorted(maps.Keys(changed))
		for id, d := range s.devices.byID.From(from) {
			next := deviceChange{id, d.facts, d.facts}
			for ; len(undone) > 0 && undone[0] <= id; undone = undone[1:] {
				if undone[0] == id {
					next = changed[id]
				} else if !yield(changed[undone[0]]) {
					return
				}
			}
			if !yield(next) {
				return
			}
		}
		for _, id := range undone {
			if !yield(changed[id]) {
				return
			}
		}
	}
}

// advanceSink never moves a cursor back: a former leader's command may come late.
func (a *application) advanceSink(c *logv1.AdvanceSink) (*logv1.Outcome, *Refusal) {
	h := &a.devices.history
	before, known := h.sinks.Get(c.GetName())
	switch {
	case !validID(c.GetName()) || !known && h.sinks.Len() >= MaxSinks:
		return nil, invalid(ReasonInvalidSink, "name", "%s is not %s, or is one more than the %d allowed", quote(c.GetName()), idForm, MaxSinks)
	case c.GetRevision() >= a.clock.revision || c.GetDevice() != "" && !validDeviceID(c.GetDevice()):
		return nil, invalid(ReasonInvalidSink, "revision", "the cursor is at no change that there was")
	}
	after := &quoratev1.Sink{Name: c.GetName(), Revision: c.GetRevision(), Device: c.GetDevice()}
	if !known || cmp.Or(cmp.Compare(cursorOf(after).through(), cursorOf(before).through()), strings.Compare(after.Device, before.GetDevice())) > 0 {
		h.sinks.Set(c.GetName(), after)
		a.deviceEdits.sinks = true
	}
	return done(), nil
}

func (a *application) removeSink(c *logv1.RemoveSink) (*logv1.Outcome, *Refusal) {
	a.devices.history.sinks.Delete(c.GetName())
	a.deviceEdits.sinks = true
	return done(), nil
}

// Sinks returns those of the outbox, by name.
func (s *State) Sinks() (all []*quoratev1.Sink) {
	h := &s.devices.history
	for _, sink := range h.sinks.All() {
		through := cursorOf(sink).through()
		all = append(all, &quoratev1.Sink{
			Name: sink.GetName(), Revision: sink.GetRevision(), Device: sink.GetDevice(), Backlog: h.after(through), NeedsResync: through < h.dropped,
		})
	}
	return all
}

func (s *State) longestBacklog() (longest uint64) {
	for _, sink := range s.Sinks() {
		longest = max(longest, sink.GetBacklog())
	}
	return longest
}
