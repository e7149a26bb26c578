package fsm

import (
	"fmt"
	"slices"
	"time"
	"unique"

	"google.golang.org/protobuf/proto"

	"quorate/fsm/tree"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	// devicesInBlock is how many devices, or changes, go into one record. Different properties end a
	// block sooner, at propertyBytesInBlock.
	devicesInBlock       = 4096
	propertyBytesInBlock = 1 << 20
	// factNumbers is how many numbers the facts of a device take in a record.
	factNumbers = 4
)

var deviceRecords = []record{
	recordOf((*State).writeDevicesRecord, (*State).restoreDevicesRecord),
	recordOf((*State).writeAdapters, (*State).restoreAdapter),
	recordOf((*State).writeDevices, (*State).restoreDevices),
	recordOf((*State).writeDeviceChanges, (*State).restoreDeviceChanges),
	recordsIn(func(s *State) *tree.Map[string, *quoratev1.Sink] { return &s.devices.history.sinks }, (*quoratev1.Sink).GetName),
}

// digestDevices takes the digest over the records, which equal states write alike.
func (s *State) digestDevices(d *digester) {
	for _, kind := range deviceRecords {
		kind.write(s, func(m proto.Message) {
			d.uint(uint64(kind.field.Number()))
			d.message(m)
			d.drain()
		})
	}
}

var errDeviceRecord = fmt.Errorf("%w: a record of devices is malformed or out of order", ErrCorrupt)

func (s *State) writeDevicesRecord(put func(*logv1.DevicesRecord)) {
	if s.devices.lastAdapter > 0 {
		put(&logv1.DevicesRecord{LastAdapter: s.devices.lastAdapter, Dropped: s.devices.history.dropped})
	}
}

func (s *State) restoreDevicesRecord(r *logv1.DevicesRecord) error {
	if s.devices.lastAdapter > 0 || r.GetLastAdapter() == 0 {
		return errDeviceRecord
	}
	s.devices.lastAdapter, s.devices.history.dropped = r.GetLastAdapter(), r.GetDropped()
	return nil
}

func (s *State) writeAdapters(put func(*logv1.AdapterRecord)) {
	for _, of := range s.devices.adapters.All() {
		put(of.AdapterRecord)
	}
}

func (s *State) restoreAdapter(r *logv1.AdapterRecord) error {
	if s.devices.adapters.Set(r.GetNumber(), &adapter{AdapterRecord: r}) || !r.GetRemoved() && s.devices.numbers.Set(r.GetAdapter().GetName(), r.GetNumber()) {
		return errRecordTwice
	}
	return nil
}

func bit(b bool, place int) uint32 {
	if b {
		return 1 << place
	}
	return 0
}

func (f facts) appendTo(numbers []uint32) []uint32 {
	return append(numbers, f.adapter, f.registration, f.outage, uint32(f.own)|bit(f.planned, 8)|bit(f.byHeartbeat, 16))
}

func factsOf(n []uint32) facts {
	return facts{adapter: n[0], registration: n[1], outage: n[2], own: uint8(n[3]), planned: n[3]>>8&1 != 0, byHeartbeat: n[3]>>16&1 != 0}
}

func (s *State) writeDevices(put func(*logv1.DeviceBlock)) {
	b, sets, size := &logv1.DeviceBlock{}, map[properties]uint32{}, 0
	for id, d := range s.devices.byID.All() {
		set, ok := sets[d.properties]
		if !ok {
			set, size = uint32(len(sets)), size+len(d.properties.Value())
			sets[d.properties], b.PropertySets = set, append(b.PropertySets, []byte(d.properties.Value()))
		}
		b.Ids, b.Facts, b.Properties = append(b.Ids, id), d.appendTo(b.Facts), append(b.Properties, set)
		b.Reports = append(b.Reports, uint32(d.reported)|uint32(d.step)<<8|bit(d.lost, 16))
		b.Since, b.LostAt, b.StepAt = append(b.Since, d.since), append(b.LostAt, int64(d.lostAt)), append(b.StepAt, int64(d.stepAt))
		b.Births, b.Revisions = append(b.Births, d.birth), append(b.Revisions, d.revision)
		if d.planned {
			b.Absences = append(b.Absences, d.absence)
		}
		if len(b.Ids) == devicesInBlock || size > propertyBytesInBlock {
			put(b)
			b, size = &logv1.DeviceBlock{
				Ids: b.Ids[:0], Facts: b.Facts[:0], Reports: b.Reports[:0], Since: b.Since[:0], LostAt: b.LostAt[:0], StepAt: b.StepAt[:0],
				Births: b.Births[:0], Revisions: b.Revisions[:0], Properties: b.Properties[:0],
			}, 0
			clear(sets)
		}
	}
	if len(b.Ids) > 0 {
		put(b)
	}
}

func (s *State) restoreDevices(b *logv1.DeviceBlock) error {
	n := len(b.Ids)
	columns := []int{len(b.Reports), len(b.Since), len(b.LostAt), len(b.StepAt), len(b.Births), len(b.Revisions), len(b.Properties)}
	if len(b.Facts) != factNumbers*n || slices.ContainsFunc(columns, func(length int) bool { return length != n }) {
		return errDeviceRecord
	}
	sets := make([]properties, len(b.PropertySets))
	for i, set := range b.PropertySets {
		if sets[i] = (properties{unique.Make(string(set))}); !sets[i].into(&quoratev1.Device{}) {
			return errDeviceRecord
		}
	}
	absences := b.Absences
	for i, id := range b.Ids {
		d := &device{
			facts: factsOf(b.Facts[factNumbers*i:]), reported: uint8(b.Reports[i]), step: uint8(b.Reports[i] >> 8), lost: b.Reports[i]>>16&1 != 0,
			since: b.Since[i], lostAt: time.Duration(b.LostAt[i]), stepAt: time.Duration(b.StepAt[i]), birth: b.Births[i], revision: b.Revisions[i],
		}
		of, known := s.devices.adapters.Get(d.adapter)
		if !known || int(b.Properties[i]) >= len(sets) || !validLevel(quoratev1.TrustLevel(d.own)) || d.planned && len(absences) == 0 {
			return errDeviceRecord
		}
		if d.properties = sets[b.Properties[i]]; d.planned {
			d.absence, absences = absences[0], absences[1:]
		}
		if s.devices.byID.Set(id, d) {
			return errRecordTwice
		}
		*of.counter(d.facts)++
		if at := d.deadline(); at != 0 {
			s.devices.deadlines.Set(deviceDeadline{at, id}, struct{}{})
		}
	}
	return nil
}

func (s *State) writeDeviceChanges(put func(*logv1.DeviceChanges)) {
	for revision, r := range s.devices.history.revisions.All() {
		m := &logv1.DeviceChanges{Revision: revision, At: r.at}
		for _, c := range r.rules {
			m.Rules = append(m.Rules, &logv1.TrustRule{
				Adapter: c.adapter, Name: c.before.name, Removed: c.before.removed, State: c.before.state,
				Outages: c.before.outages, Audited: c.before.audited, Ended: c.before.ended,
			})
		}
		for _, c := range r.devices {
			if len(m.Ids) == devicesInBlock {
				put(m)
				m.Rules, m.Ids, m.Facts = nil, m.Ids[:0], m.Facts[:0]
			}
			m.Ids, m.Facts = append(m.Ids, c.id), c.after.appendTo(c.before.appendTo(m.Facts))
		}
		put(m)
	}
}

// restoreDeviceChanges puts back a revision, or more of the last one.
func (s *State) restoreDeviceChanges(m *logv1.DeviceChanges) error {
	h := &s.devices.history
	last, r, _ := h.revisions.Last()
	if len(m.Facts) != 2*factNumbers*len(m.Ids) || m.Revision == 0 || m.Revision < last || m.Revision == last && len(m.Rules) > 0 {
		return errDeviceRecord
	}
	if m.Revision > last {
		r = &changedRevision{at: m.At}
		for _, c := range m.Rules {
			r.rules = append(r.rules, adapterRule{c.Adapter, rule{c.Name, c.Removed, c.State, c.Outages, c.Audited, c.Ended}})
		}
		h.add(m.Revision, r)
	}
	for i, id := range m.Ids {
		numbers := m.Facts[2*factNumbers*i:]
		r.devices = append(r.devices, deviceChange{id, factsOf(numbers), factsOf(numbers[factNumbers:])})
	}
	return nil
}

// checkDevices is the invariant of adapters, devices and their history.
func (s *State) checkDevices() error {
	v, named := &s.devices, 0
	recounted := map[uint32]*adapter{}
	for number, of := range v.adapters.All() {
		m := of.GetAdapter()
		if _, r := checkAdapterSettings(m.GetSettings()); r != nil || !validID(m.GetName()) || m.GetRegistration() == nil || m.GetAudit() == nil ||
			number != of.Number || number == 0 || number > v.lastAdapter || of.Audited > of.Outages || of.Ended > m.GetRegistration().GetNumber() {
			return fmt.Errorf("adapter %d, %q, is malformed", number, m.GetName())
		}
		if indexed, _ := v.numbers.Get(m.GetName()); (indexed == number) == of.Removed {
			return fmt.Errorf("adapter %q is removed and has its name, or neither", m.GetName())
		}
		named += int(bit(!of.Removed, 0))
		recounted[number] = &adapter{AdapterRecord: of.AdapterRecord}
	}
	deadlines := 0
	for id, d := range v.byID.All() {
		of, derived := recounted[d.adapter], *d
		if derived.derive(); of == nil || derived != *d || !validDeviceID(id) || !validLevel(quoratev1.TrustLevel(d.reported)) || !validLevel(quoratev1.TrustLevel(d.step)) ||
			d.outage > of.Outages || d.registration > of.Adapter.GetRegistration().GetNumber() || d.revision > s.clock.revision ||
			!d.lost && (d.stepAt != 0 || d.step != uint8(levelComplete)) || of.Removed && id < of.Swept {
			return fmt.Errorf("device %q is malformed", id)
		}
		*of.counter(d.facts)++
		if at := d.deadline(); at != 0 {
			if deadlines++; !v.deadlines.Has(deviceDeadline{at, id}) {
				return fmt.Errorf("device %q waits for no pulse", id)
			}
		}
	}
	for number, of := range v.adapters.All() {
		if of.counts != recounted[number].counts {
			return fmt.Errorf("the devices of adapter %q are counted wrong", of.Adapter.GetName())
		}
	}
	if named != v.numbers.Len() || deadlines != v.deadlines.Len() {
		return fmt.Errorf("%d adapters have %d names, and %d devices %d deadlines", named, v.numbers.Len(), deadlines, v.deadlines.Len())
	}
	for revision, r := range v.history.revisions.All() {
		for i := 1; i < len(r.devices); i++ {
			if r.devices[i-1].id >= r.devices[i].id {
				return fmt.Errorf("the changes of revision %d are out of order", revision)
			}
		}
		if revision <= v.history.dropped || revision > s.clock.revision {
			return fmt.Errorf("the changes of revision %d were dropped, or are to come", revision)
		}
	}
	return nil
}
