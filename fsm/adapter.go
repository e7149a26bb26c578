package fsm

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	adapterAvailable   = quoratev1.AdapterState_ADAPTER_STATE_AVAILABLE
	adapterUnavailable = quoratev1.AdapterState_ADAPTER_STATE_UNAVAILABLE
	adapterPlanned     = quoratev1.AdapterState_ADAPTER_STATE_PLANNED
)

// adapter is changed only by the entry that has copied it (editAdapter).
type adapter struct {
	*logv1.AdapterRecord
	// counts has its devices by presence, by whether they are assessed, and by own level. What changes
	// all devices at once moves whole rows, so a summary never looks at a device.
	counts [presences][2][levelComplete + 1]uint32
}

// The presence of a device in its adapter's registrations.
const (
	absent = iota
	present
	inOpenRegistration
	presences
)

func (of *adapter) down() bool { return of.Adapter.GetUnreachable() != "" || of.Adapter.GetSilent() }

func (of *adapter) rule() rule {
	r := rule{name: of.Adapter.GetName(), removed: of.Removed, state: adapterAvailable, outages: of.Outages, audited: of.Audited, ended: of.Ended}
	if of.Adapter.GetAbsence() != nil {
		r.state = adapterPlanned
	} else if of.down() {
		r.state = adapterUnavailable
	}
	return r
}

// counter is where a device is counted.
func (of *adapter) counter(f facts) *uint32 {
	presence, assessed, level := present, 0, f.own
	if r := of.Adapter.GetRegistration(); r.GetOpen() && f.registration == r.GetNumber() {
		presence = inOpenRegistration
	} else if f.registration < of.Ended {
		presence = absent
	}
	if max(f.outage, of.Audited) >= of.Outages {
		assessed = 1
	}
	if f.planned {
		level = uint8(levelNone)
	}
	return &of.counts[presence][assessed][level]
}

// moveCounts counts the devices of one row in another.
func moveCounts(from, to *[levelComplete + 1]uint32) {
	for level, n := range from {
		to[level] += n
		from[level] = 0
	}
}

func (of *adapter) movePresence(from, to int) {
	for assessed := range 2 {
		moveCounts(&of.counts[from][assessed], &of.counts[to][assessed])
	}
}

func (of *adapter) moveAssessed(from, to int) {
	for presence := range presences {
		moveCounts(&of.counts[presence][from], &of.counts[presence][to])
	}
}

// levels counts its devices by effective level.
func (of *adapter) levels() (by [levelComplete + 1]uint32) {
	available := of.rule().state == adapterAvailable
	for presence := range presences {
		for assessed := range 2 {
			for level, n := range of.counts[presence][assessed] {
				if !available || presence == absent || assessed == 0 {
					level = int(levelNone)
				}
				by[level] += n
			}
		}
	}
	return by
}

func levelCounts(by [levelComplete + 1]uint32) *quoratev1.LevelCounts {
	return &quoratev1.LevelCounts{None: by[levelNone], Poor: by[levelPoor], Partial: by[levelPartial], Complete: by[levelComplete]}
}

func total(c *quoratev1.LevelCounts) uint64 {
	return uint64(c.GetNone() + c.GetPoor() + c.GetPartial() + c.GetComplete())
}

// message is the adapter as it is now, in memory of its own.
func (of *adapter) message() *quoratev1.Adapter {
	m := proto.CloneOf(of.Adapter)
	m.State, m.Devices = of.rule().state, levelCounts(of.levels())
	return m
}

func (of *adapter) outcome() *logv1.Outcome {
	return &logv1.Outcome{Result: &logv1.Outcome_Adapter{Adapter: of.message()}}
}

// deviceEdits is what one entry has changed of adapters and devices so far.
type deviceEdits struct {
	adapters map[uint32]*adapter
	// rules are those of the adapters from before the entry.
	rules   []adapterRule
	changes []deviceChange
	// at is the wall time of the last command that changed something.
	at int64
	// sinks says that a cursor has moved.
	sinks bool
}

// editAdapter returns an adapter that this entry may change.
func (a *application) editAdapter(number uint32) *adapter {
	edits := &a.deviceEdits
	edits.at = a.wallMillis()
	if of := edits.adapters[number]; of != nil {
		return of
	}
	shared, _ := a.devices.adapters.Get(number)
	of := &adapter{AdapterRecord: proto.CloneOf(shared.AdapterRecord), counts: shared.counts}
	if edits.adapters == nil {
		edits.adapters = map[uint32]*adapter{}
	}
	edits.adapters[number], edits.rules = of, append(edits.rules, adapterRule{number, of.rule()})
	a.devices.adapters.Set(number, of)
	return of
}

func (s *State) adapter(name string) (*adapter, *Refusal) {
	number, ok := s.devices.numbers.Get(name)
	if !ok {
		return nil, refuse(logv1.Kind_KIND_NOT_FOUND, ReasonUnknownAdapter, "adapter", "there is no adapter %s: `quorate adapter add` adds one", quote(name))
	}
	of, _ := s.devices.adapters.Get(number)
	return of, nil
}

// editNamed is editAdapter by name.
func (a *application) editNamed(name string) (*adapter, *Refusal) {
	of, r := a.adapter(name)
	if r != nil {
		return nil, r
	}
	return a.editAdapter(of.Number), nil
}

func (a *application) tellAdapter(of *adapter, change string) {
	a.emit(&quoratev1.Event{Body: &quoratev1.Event_AdapterChanged{AdapterChanged: &quoratev1.AdapterChange{Adapter: of.message(), Change: change}}})
}

func (a *application) putAdapter(c *logv1.PutAdapter) (*logv1.Outcome, *Refusal) {
	if !validID(c.GetAdapter()) {
		return nil, invalid(ReasonInvalidAdapter, "adapter", "%s is no name of an adapter: %s", quote(c.GetAdapter()), idForm)
	}
	settings, r := checkAdapterSettings(c.GetSettings())
	if r != nil {
		return nil, r
	}
	of, unknown := a.editNamed(c.GetAdapter())
	switch {
	case unknown == nil && proto.Equal(settings, of.Adapter.GetSettings()):
	case unknown == nil:
		of.Adapter.Settings = settings
		a.tellAdapter(of, "changed")
		if settings.GetHealthUrl() == "" {
			a.setAvailability(of, "", of.Adapter.GetSilent())
		}
	case a.devices.adapters.Len() >= MaxAdapters:
		return nil, refuse(logv1.Kind_KIND_EXHAUSTED, ReasonTooManyAdapters, "adapter", "there are %d adapters, and more are not allowed: remove one first", MaxAdapters)
	default:
		a.devices.lastAdapter++
		of = &adapter{AdapterRecord: &logv1.AdapterRecord{Number: a.devices.lastAdapter, Adapter: &quoratev1.Adapter{
			Name: c.GetAdapter(), Settings: settings, Since: a.wallTime(), Registration: &quoratev1.Registration{}, Audit: &quoratev1.Audit{},
		}}}
		a.devices.adapters.Set(of.Number, of)
		a.devices.numbers.Set(c.GetAdapter(), of.Number)
		a.tellAdapter(of, "added")
	}
	return of.outcome(), nil
}

// removeAdapter ends an adapter and its devices at once. Pulses sweep their records away.
func (a *application) removeAdapter(c *logv1.RemoveAdapter) (*logv1.Outcome, *Refusal) {
	of, r := a.editNamed(c.GetAdapter())
	if r != nil {
		return nil, r
	}
	of.Removed = true
	a.devices.numbers.Delete(c.GetAdapter())
	a.tellAdapter(of, "removed")
	return of.outcome(), nil
}

func (a *application) setAdapterHealth(c *logv1.SetAdapterHealth) (*logv1.Outcome, *Refusal) {
	of, r := a.editNamed(c.GetAdapter())
	if r := cmp.Or(r, checkText("unreachable", c.GetUnreachable(), MaxTextBytes)); r != nil {
		return nil, r
	}
	if url := c.GetHealthUrl(); url != "" && url == of.Adapter.GetSettings().GetHealthUrl() {
		a.setAvailability(of, c.GetUnreachable(), of.Adapter.GetSilent())
	}
	return done(), nil
}

// setAvailability counts an outage when it ends: what the adapter reported while it was taken for
// unavailable may be from before it failed again.
func (a *application) setAvailability(of *adapter, unreachable string, silent bool) {
	was := of.down()
	of.Adapter.Unreachable, of.Adapter.Silent = unreachable, silent
	if of.down() == was {
		return
	}
	of.Adapter.Since = a.wallTime()
	if !was {
		a.tellAdapter(of, "unavailable")
		return
	}
	if !of.Adapter.GetSettings().GetNcmp() {
		of.Outages++
		of.moveAssessed(1, 0)
		of.wantAudit("outage")
	}
	a.tellAdapter(of, "available")
}

// wantAudit supersedes an audit that is open: its answer would be older than the cause of this one.
func (of *adapter) wantAudit(cause string) {
	audit := of.Adapter.Audit
	audit.Number, audit.Wanted, audit.Cause = audit.Number+1, true, cause
}

func (a *application) endAudit(of *adapter) {
	of.Adapter.Audit.Wanted, of.Adapter.Audit.AnsweredAt = false, a.wallTime()
	of.Adapter.Suspect, of.StormFailures = false, 0
}

func (a *application) requestAudit(c *logv1.RequestAudit) (*logv1.Outcome, *Refusal) {
	of, r := a.editNamed(c.GetAdapter())
	if r != nil {
		return nil, r
	}
	of.wantAudit("operator")
	a.tellAdapter(of, "audit wanted")
	return of.outcome(), nil
}

func (a *application) confirmDevices(c *logv1.ConfirmDevices) (*logv1.Outcome, *Refusal) {
	of, r := a.editNamed(c.GetAdapter())
	if r != nil {
		return nil, r
	}
	of.SilentAt = int64(a.clock.now + 3*ConfirmInterval)
	a.setAvailability(of, of.Adapter.GetUnreachable(), false)
	if c.GetDiffers() && !of.Adapter.GetAudit().GetWanted() {
		of.wantAudit("difference")
		a.tellAdapter(of, "audit wanted")
	}
	return of.outcome(), nil
}

// countFailure counts a device that fell to NONE towards a storm.
func (a *application) countFailure(of *adapter) {
	settings := of.Adapter.GetSettings()
	if settings.GetStormPercent() == 0 || of.Adapter.GetSuspect() || of.Removed || of.Adapter.GetAbsence() != nil {
		return
	}
	if of.StormFailures == 0 || a.clock.now-time.Duration(of.StormBegan) > settings.GetStormWindow().AsDuration() {
		of.StormBegan, of.StormFailures = int64(a.clock.now), 0
	}
	if of.StormFailures++; 100*uint64(of.StormFailures) > uint64(settings.GetStormPercent())*total(levelCounts(of.levels())) {
		of.Adapter.Suspect = true
		of.wantAudit("storm")
		a.tellAdapter(of, "suspect")
	}
}

func (of *adapter) deadline(now time.Duration) (at time.Duration, waits bool) {
	until, silent := of.Adapter.GetAbsence().GetUntil().AsDuration(), time.Duration(of.SilentAt)
	switch {
	case of.Removed:
		return now, true
	case until == 0 || silent == 0:
		return until + silent, until+silent != 0
	}
	return min(until, silent), true
}

// pulseAdapters ends absences, finds silent adapters, and goes on sweeping one that was removed.
func (a *application) pulseAdapters() {
	var due []uint32
	for number, of := range a.devices.adapters.All() {
		if at, waits := of.deadline(a.clock.now); waits && at <= a.clock.now {
			due = append(due, number)
		}
	}
	swept := false
	for _, number := range due {
		of := a.editAdapter(number)
		if of.Removed {
			if !swept {
				swept = true
				a.sweep(of)
			}
			continue
		}
		if absence := of.Adapter.GetAbsence(); absence != nil && absence.GetUntil().AsDuration() <= a.clock.now {
			a.setAdapterAbsence(of, nil)
		}
		if of.SilentAt != 0 && time.Duration(of.SilentAt) <= a.clock.now {
			of.SilentAt = 0
			a.setAvailability(of, of.Adapter.GetUnreachable(), true)
		}
	}
}

func (a *application) setAdapterAbsence(of *adapter, absence *quoratev1.Absence) {
	if absence == nil && of.Adapter.Absence == nil {
		return
	}
	of.Adapter.Absence, of.Adapter.Since = absence, a.wallTime()
	if absence != nil {
		a.tellAdapter(of, "planned")
	} else {
		a.tellAdapter(of, "expected back")
	}
}

// sweep deletes some records of a removed adapter's devices, and its own after the last.
func (a *application) sweep(of *adapter) {
	looked := 0
	all := a.devices.byID.Snapshot()
	for id, d := range all.From(of.Swept) {
		if of.Swept, looked = id, looked+1; looked > maxPulseDevices {
			break
		}
		if d.adapter == of.Number {
			a.putDevice(id, d, nil)
		}
	}
	if total(levelCounts(of.levels())) == 0 {
		a.devices.adapters.Delete(of.Number)
	}
}

// Adapter returns one adapter.
func (s *State) Adapter(name string) (*quoratev1.Adapter, *Refusal) {
	of, r := s.adapter(name)
	if r != nil {
		return nil, r
	}
	return of.message(), nil
}

// Adapters returns all, by name.
func (s *State) Adapters() (all []*quoratev1.Adapter) {
	for _, of := range s.devices.adapters.All() {
		if !of.Removed {
			all = append(all, of.message())
		}
	}
	slices.SortFunc(all, func(a, b *quoratev1.Adapter) int { return cmp.Compare(a.GetName(), b.GetName()) })
	return all
}

// DeviceCounts counts the devices of all adapters by effective level.
func (s *State) DeviceCounts() *quoratev1.LevelCounts {
	var sum [levelComplete + 1]uint32
	for _, of := range s.devices.adapters.All() {
		if by := of.levels(); !of.Removed {
			moveCounts(&by, &sum)
		}
	}
	return levelCounts(sum)
}

func (s *State) unavailableAdapters() (n uint64) {
	for _, of := range s.devices.adapters.All() {
		if !of.Removed && of.rule().state == adapterUnavailable {
			n++
		}
	}
	return n
}
