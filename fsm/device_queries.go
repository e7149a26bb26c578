package fsm

import (
	"iter"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	quoratev1 "quorate/proto/quorate/v1"
)

func wallTimeOf(millis int64) *timestamppb.Timestamp {
	if millis == 0 {
		return nil
	}
	return timestamppb.New(time.UnixMilli(millis))
}

// message is a device as callers see it, private properties included.
func (d *device) message(id string, of *adapter) *quoratev1.Device {
	m := &quoratev1.Device{
		Id: id, Adapter: of.Adapter.GetName(), OwnLevel: quoratev1.TrustLevel(d.own), ReportedLevel: quoratev1.TrustLevel(d.reported),
		Birth: d.birth, Absence: d.absence, Since: wallTimeOf(d.since),
	}
	m.Level, m.Reason = of.rule().effective(d.facts)
	if d.lost {
		m.HeartbeatLost = durationpb.New(d.lostAt)
	}
	changed := of.Adapter.GetSince()
	if m.Reason == quoratev1.TrustReason_TRUST_REASON_ABSENT {
		changed = of.Adapter.GetRegistration().GetEndedAt()
	}
	if changed.AsTime().After(m.Since.AsTime()) {
		m.Since = changed
	}
	d.properties.into(m)
	return m
}

// Device returns one device, with its private properties. It is the caller's own.
func (s *State) Device(id string) (*quoratev1.Device, bool) {
	d, of := s.device(id)
	if d == nil {
		return nil, false
	}
	return d.message(id, of), true
}

// DevicesByID returns devices as Device does, unless one is unknown.
func (s *State) DevicesByID(ids []string) ([]*quoratev1.Device, *Refusal) {
	if r := s.checkDeviceIDs(nil, ids); r != nil {
		return nil, r
	}
	found := make([]*quoratev1.Device, len(ids))
	for i, id := range ids {
		found[i], _ = s.Device(id)
	}
	return found, nil
}

// Birth returns that of a device, 0 if there is none.
func (s *State) Birth(id string) uint64 {
	if d, _ := s.device(id); d != nil {
		return d.birth
	}
	return 0
}

// DeviceFilter selects devices; each field that is set must match.
type DeviceFilter struct {
	// After is the id behind which the search begins.
	After, Adapter, Contains string
	Level                    quoratev1.TrustLevel
	Reason                   quoratev1.TrustReason
}

// Devices goes through the devices that match, as Device returns them, in order of their ids.
func (s *State) Devices(f DeviceFilter) iter.Seq[*quoratev1.Device] {
	return func(yield func(*quoratev1.Device) bool) {
		// The counts tell which adapters have no device of a level, and spare the search for none.
		type candidate struct {
			*adapter
			rule rule
		}
		candidates := map[uint32]*candidate{}
		for number, of := range s.devices.adapters.All() {
			if !of.Removed && (f.Adapter == "" || f.Adapter == of.Adapter.GetName()) && (!validLevel(f.Level) || of.levels()[f.Level] > 0) {
				candidates[number] = &candidate{of, of.rule()}
			}
		}
		if len(candidates) == 0 {
			return
		}
		var of *candidate
		var number uint32
		for id, d := range s.devices.byID.From(f.After) {
			if d.adapter != number {
				number, of = d.adapter, candidates[d.adapter]
			}
			if of == nil {
				continue
			}
			level, reason := of.rule.effective(d.facts)
			if (f.Level == 0 || f.Level == level) && (f.Reason == 0 || f.Reason == reason) && id != f.After && strings.Contains(id, f.Contains) &&
				!yield(d.message(id, of.adapter)) {
				return
			}
		}
	}
}
