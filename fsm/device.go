package fsm

import (
	"cmp"
	"strings"
	"time"

	"quorate/fsm/tree"
	"quorate/mutant"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// DeviceVersion is the command version that brought adapters and devices.
const DeviceVersion = 5

// Limits of adapters and devices.
const (
	// MaxAdapters counts removed adapters too, until their devices are swept away.
	MaxAdapters = 1024
	MaxDevices  = 1 << 22
	// MaxDeviceBatch is the most devices that one call names.
	MaxDeviceBatch   = 1000
	MaxDeviceIDBytes = 128
	// MaxPropertyBytes bounds the class of a device and the names and values of its properties.
	MaxPropertyBytes = 512
	MaxDeviceClasses = 32

	// DefaultHeartbeatLimit is how long a heartbeat is lost until its device is NONE.
	DefaultHeartbeatLimit = 10 * time.Minute
	MinHeartbeatLimit     = time.Second
	MaxHeartbeatLimit     = 30 * 24 * time.Hour
	MaxAbsence            = 366 * 24 * time.Hour
	MinStormWindow        = time.Second
	MaxStormWindow        = time.Hour
	// ConfirmInterval is how often an adapter that confirms its devices has to; after three it is silent.
	ConfirmInterval = time.Minute

	// maxPulseDevices bounds the time-outs of one pulse, and the devices that its sweep looks at.
	maxPulseDevices = 1 << 14
)

// Reasons of refusals that concern adapters and devices.
const (
	ReasonUnknownAdapter    = "UNKNOWN_ADAPTER"
	ReasonUnknownDevice     = "UNKNOWN_DEVICE"
	ReasonInvalidAdapter    = "INVALID_ADAPTER"
	ReasonInvalidDevice     = "INVALID_DEVICE"
	ReasonDeviceTaken       = "DEVICE_TAKEN"       // details: adapter
	ReasonStaleRegistration = "STALE_REGISTRATION" // details: number, chunks
	ReasonStaleAudit        = "STALE_AUDIT"        // details: audit
	ReasonTooManyAdapters   = "TOO_MANY_ADAPTERS"
	ReasonTooManyDevices    = "TOO_MANY_DEVICES"
)

const (
	levelNone     = quoratev1.TrustLevel_TRUST_LEVEL_NONE
	levelPoor     = quoratev1.TrustLevel_TRUST_LEVEL_POOR
	levelPartial  = quoratev1.TrustLevel_TRUST_LEVEL_PARTIAL
	levelComplete = quoratev1.TrustLevel_TRUST_LEVEL_COMPLETE
)

// devices holds adapters and their devices (docs/devices.md). No effective level is stored: it is
// computed from a device's facts and its adapter's rule, so an outage, a return, an audit or the end
// of a registration changes one record.
type devices struct {
	adapters    tree.Map[uint32, *adapter]
	numbers     tree.Map[string, uint32] // Of the adapters that are not removed, by name.
	lastAdapter uint32
	byID        tree.Map[string, *device]
	deadlines   tree.Map[deviceDeadline, struct{}]
	history     deviceHistory
}

var deviceResource = resource{
	name: "device",
	create: func(s *State) {
		s.devices = devices{
			adapters: tree.New[uint32, *adapter](cmp.Compare[uint32]), numbers: tree.NewStrings[uint32](),
			byID: tree.NewStrings[*device](), deadlines: tree.New[deviceDeadline, struct{}](deviceDeadline.compare),
			history: newDeviceHistory(),
		}
	},
	share: func(from, to *State) {
		f, t := &from.devices, &to.devices
		t.adapters, t.numbers, t.byID, t.deadlines = f.adapters.Snapshot(), f.numbers.Snapshot(), f.byID.Snapshot(), f.deadlines.Snapshot()
		t.history = f.history.snapshot()
	},
	commands: []command{
		publicCommand(DeviceVersion, (*application).putAdapter),
		publicCommand(DeviceVersion, (*application).removeAdapter),
		publicCommand(DeviceVersion, (*application).requestAudit),
		publicCommand(DeviceVersion, (*application).registerDevices),
		publicCommand(DeviceVersion, (*application).removeDevices),
		publicCommand(DeviceVersion, (*application).planAbsence),
		// What an earlier leadership found says nothing of now. No adapter has an empty health URL checked.
		ownCommand(DeviceVersion, (*application).setAdapterHealth).disownedBy(func(c *logv1.Command) { c.GetSetAdapterHealth().HealthUrl = "" }),
		ownCommand(DeviceVersion, (*application).confirmDevices),
		ownCommand(DeviceVersion, (*application).answerAudit),
		ownCommand(DeviceVersion, (*application).reportEdges),
		ownCommand(DeviceVersion, (*application).advanceSink),
		ownCommand(DeviceVersion, (*application).removeSink),
	},
	records:  deviceRecords,
	digest:   (*State).digestDevices,
	check:    (*State).checkDevices,
	applied:  (*application).recordDeviceChanges,
	deadline: (*State).nextDeviceDeadline,
	pulse: func(a *application) {
		a.pulseAdapters()
		a.pulseDevices()
	},
	gauges: []Gauge{
		{"quorate_adapters", "Adapters of devices.", func(s *State) uint64 { return uint64(s.devices.numbers.Len()) }},
		{"quorate_adapters_unavailable", "Adapters that are unreachable or silent, and not expected to be away.", (*State).unavailableAdapters},
		{"quorate_devices", "Devices in the replicated state here.", func(s *State) uint64 { return total(s.DeviceCounts()) }},
		{"quorate_devices_untrusted", "Devices whose effective level is NONE.", func(s *State) uint64 { return uint64(s.DeviceCounts().GetNone()) }},
		{"quorate_outbox_backlog", "Records of changes of devices that wait for the slowest sink.", (*State).longestBacklog},
	},
}

// facts are what of a device decides its effective level. The zero value is no device.
type facts struct {
	adapter uint32
	// registration is its adapter's newest when it was last registered, and outage the number of its
	// adapter's outages when it was last assessed.
	registration, outage uint32
	own                  uint8
	planned, byHeartbeat bool
}

// device is replaced and never changed. It is small, because there may be millions.
type device struct {
	facts
	// reported is the level that its adapter gave it, and step the most that its heartbeat allows.
	reported, step uint8
	lost           bool
	// since is wall time, in milliseconds.
	since int64
	// stepAt is when the lost heartbeat takes the next step down; 0 if it won't.
	lostAt, stepAt time.Duration
	// revision is that of the last report or registration.
	birth, revision uint64
	properties      properties
	absence         *quoratev1.Absence
}

// deadline is when the device changes by itself; 0 if it won't.
func (d *device) deadline() time.Duration {
	if d.absence == nil {
		return d.stepAt
	}
	if until := d.absence.GetUntil().AsDuration(); d.stepAt == 0 || until < d.stepAt {
		return until
	}
	return d.stepAt
}

// derive computes the facts that follow from the other fields.
func (d *device) derive() {
	d.own, d.byHeartbeat, d.planned = min(d.reported, d.step), d.step < d.reported, d.absence != nil
}

type deviceDeadline struct {
	at time.Duration
	id string
}

func (d deviceDeadline) compare(e deviceDeadline) int {
	if d.at != e.at {
		return cmp.Compare(d.at, e.at)
	}
	return strings.Compare(d.id, e.id)
}

// rule is what of an adapter decides the effective levels of its devices. The zero value is no adapter.
type rule struct {
	name                    string
	removed                 bool
	state                   quoratev1.AdapterState
	outages, audited, ended uint32
}

func (r rule) assessed(f facts) bool {
	return max(f.outage, r.audited) >= r.outages || mutant.TrustUnassessed
}

// effective is the level of a device, unspecified where there is none.
func (r rule) effective(f facts) (quoratev1.TrustLevel, quoratev1.TrustReason) {
	own := quoratev1.TrustLevel(f.own)
	switch {
	case f.adapter == 0 || r.removed || r.name == "":
		return 0, 0
	case f.planned || r.state == adapterPlanned:
		return levelNone, quoratev1.TrustReason_TRUST_REASON_PLANNED
	case r.state == adapterUnavailable:
		return levelNone, quoratev1.TrustReason_TRUST_REASON_ADAPTER
	case f.registration < r.ended:
		return levelNone, quoratev1.TrustReason_TRUST_REASON_ABSENT
	case !r.assessed(f):
		return levelNone, quoratev1.TrustReason_TRUST_REASON_UNASSESSED
	case f.byHeartbeat:
		return own, quoratev1.TrustReason_TRUST_REASON_HEARTBEAT
	case own < levelComplete:
		return own, quoratev1.TrustReason_TRUST_REASON_REPORT
	}
	return own, 0
}

// device returns one that exists, with its adapter.
func (s *State) device(id string) (*device, *adapter) {
	if d, ok := s.devices.byID.Get(id); ok {
		if of, _ := s.devices.adapters.Get(d.adapter); !of.GetRemoved() {
			return d, of
		}
	}
	return nil, nil
}

// putDevice replaces a device, and keeps counts, deadlines and the history in step. Either may be nil.
func (a *application) putDevice(id string, before, after *device) {
	var change deviceChange
	var level quoratev1.TrustLevel
	var due, next time.Duration
	if before != nil {
		of := a.editAdapter(before.adapter)
		*of.counter(before.facts)--
		level, _ = of.rule().effective(before.facts)
		change.before, due = before.facts, before.deadline()
	}
	if after == nil {
		a.devices.byID.Delete(id)
	} else {
		after.derive()
		of := a.editAdapter(after.adapter)
		*of.counter(after.facts)++
		if now, _ := of.rule().effective(after.facts); now != level {
			after.since = a.wallMillis()
		}
		change.after, next = after.facts, after.deadline()
		a.devices.byID.Set(id, after)
		if before != nil && before.own > after.own && after.own == uint8(levelNone) && !after.planned {
			a.countFailure(of)
		}
	}
	if due != next && due != 0 {
		a.devices.deadlines.Delete(deviceDeadline{due, id})
	}
	if due != next && next != 0 {
		a.devices.deadlines.Set(deviceDeadline{next, id}, struct{}{})
	}
	if change.id = id; change.before != change.after {
		a.deviceEdits.changes = append(a.deviceEdits.changes, change)
	}
}

// wallMillis is the wall time of the command, 0 if it has none.
func (a *application) wallMillis() int64 {
	t := a.command.GetWallTime()
	if !t.IsValid() {
		return 0
	}
	return t.GetSeconds()*1000 + int64(t.GetNanos())/1_000_000
}

// pulseDevices ends absences and takes the steps of lost heartbeats that are due.
func (a *application) pulseDevices() {
	for range maxPulseDevices {
		due, _, ok := a.devices.deadlines.First()
		if !ok || due.at > a.clock.now {
			return
		}
		before, _ := a.devices.byID.Get(due.id)
		after := *before
		if after.absence.GetUntil().AsDuration() <= a.clock.now {
			after.absence = nil
		}
		a.stepHeartbeat(&after, a.editAdapter(after.adapter))
		a.putDevice(due.id, before, &after)
	}
}

func (s *State) nextDeviceDeadline() (next time.Duration, waits bool) {
	due, _, waits := s.devices.deadlines.First()
	next = due.at
	for _, of := range s.devices.adapters.All() {
		if at, ok := of.deadline(s.clock.now); ok && (!waits || at < next) {
			next, waits = at, true
		}
	}
	return next, waits
}
