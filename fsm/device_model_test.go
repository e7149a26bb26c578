package fsm

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// naiveAdapter and naiveDevice keep every flag on every device, and go through all devices for each
// outage, audit and registration.
type naiveAdapter struct {
	down, open bool
	audit      uint32
	wanted     bool
	// auditAtBegin is the newest audit when the open registration began.
	auditAtBegin uint32
}

type naiveDevice struct {
	adapter                             string
	reported                            quoratev1.TrustLevel
	lostAt                              time.Duration
	lost, timedOut                      bool
	absent, unassessed, inOpen, planned bool
}

type naiveDevices struct {
	adapters map[string]*naiveAdapter
	devices  map[string]*naiveDevice
}

func (m *naiveDevices) levels() map[string]quoratev1.TrustLevel {
	all := map[string]quoratev1.TrustLevel{}
	for id, d := range m.devices {
		if all[id] = d.reported; d.timedOut || d.absent || d.unassessed || d.planned || m.adapters[d.adapter].down {
			all[id] = levelNone
		}
	}
	return all
}

func (m *naiveDevices) each(adapter string, do func(id string, d *naiveDevice)) {
	for id, d := range m.devices {
		if d.adapter == adapter {
			do(id, d)
		}
	}
}

// draw makes a command that s accepts, and applies it to the model. Nil means none.
func (m *naiveDevices) draw(t *rapid.T, s *State, now time.Duration) *logv1.Command {
	name, id := rapid.SampledFrom([]string{"a", "b"}).Draw(t, "adapter"), fmt.Sprint("d", rapid.IntRange(0, 5).Draw(t, "device"))
	of, d, text := m.adapters[name], m.devices[id], ""
	own := d != nil && d.adapter == name
	switch kind := rapid.IntRange(0, 24).Draw(t, "kind"); {
	case of == nil:
		m.adapters[name] = &naiveAdapter{}
		text = fmt.Sprintf(`put_adapter { adapter: %q settings { health_url: "http://h" } }`, name)
	case kind < 8:
		text = m.register(s, name, id, kind)
	case kind < 15 && own:
		return m.report(t, s, id, now)
	case kind < 18:
		if of.down = !of.down; !of.down {
			of.audit, of.wanted = of.audit+1, true
			m.each(name, func(_ string, d *naiveDevice) { d.unassessed = true })
		}
		text = fmt.Sprintf(`set_adapter_health { adapter: %q health_url: "http://h" unreachable: %q }`, name, map[bool]string{true: "refused"}[of.down])
	case kind < 20 && of.wanted:
		of.wanted = false
		m.each(name, func(_ string, d *naiveDevice) { d.unassessed = false })
		text = fmt.Sprintf(`answer_audit { adapter: %q audit: %d }`, name, of.audit)
	case kind == 20 && own:
		delete(m.devices, id)
		text = fmt.Sprintf(`remove_devices { adapter: %q ids: %q }`, name, id)
	case kind == 21 && own:
		d.planned = !d.planned
		text = fmt.Sprintf(`plan_absence { ids: %q %s }`, id, map[bool]string{true: "duration { seconds: 30000000 }"}[d.planned])
	case kind == 22:
		m.each(name, func(id string, _ *naiveDevice) { delete(m.devices, id) })
		delete(m.adapters, name)
		text = fmt.Sprintf(`remove_adapter { adapter: %q }`, name)
	default:
		for _, d := range m.devices {
			d.timedOut = d.lost && now-d.lostAt >= DefaultHeartbeatLimit
		}
		text = "pulse {}"
	}
	return parseCommand(t, text)
}

// register registers a device: by itself, or beginning, continuing or ending a registration.
func (m *naiveDevices) register(s *State, name, id string, kind int) string {
	of, chunk := m.adapters[name], ""
	adapter, _ := s.Adapter(name)
	last := kind >= 6 && of.open
	if kind == 3 {
		of.open, of.auditAtBegin, chunk = true, of.audit, "registration {}"
		m.each(name, func(_ string, d *naiveDevice) { d.inOpen = false })
	} else if kind > 3 && of.open {
		chunk = fmt.Sprintf("registration { number: %d chunk: %d last: %t }", adapter.GetRegistration().GetNumber(), adapter.GetRegistration().GetChunks(), last)
	}
	d := m.devices[id]
	if d == nil || d.adapter != name {
		d = &naiveDevice{adapter: name, reported: levelComplete, planned: d != nil && d.planned}
		m.devices[id] = d
	}
	d.absent, d.unassessed, d.inOpen = false, false, of.open
	if last {
		of.open, of.wanted = false, of.wanted && of.audit != of.auditAtBegin
		m.each(name, func(_ string, d *naiveDevice) { d.absent, d.inOpen = !d.inOpen, false })
	}
	return fmt.Sprintf(`register_devices { adapter: %q take_over: true devices { id: %q } %s }`, name, id, chunk)
}

func (m *naiveDevices) report(t *rapid.T, s *State, id string, now time.Duration) *logv1.Command {
	d, edge := m.devices[id], logv1.Edge(rapid.IntRange(1, 6).Draw(t, "edge"))
	switch d.unassessed = false; {
	case edge == logv1.Edge_EDGE_LOST && !d.lost:
		d.lost, d.lostAt = true, now
	case edge == logv1.Edge_EDGE_RESTORED:
		d.lost, d.timedOut = false, false
	case edge != logv1.Edge_EDGE_LOST:
		if d.reported = quoratev1.TrustLevel(edge); d.timedOut && d.reported > levelNone {
			d.lost, d.timedOut = false, false
		}
	}
	edges, _, r := s.FindEdges(d.adapter, []Report{{ID: id, Edge: edge}})
	if r != nil {
		t.Fatal(r)
	}
	edges.FoundAt = s.Revision() + 1 // It was found behind the commands before it in its entry.
	return &logv1.Command{Body: &logv1.Command_ReportEdges{ReportEdges: edges}}
}

func parseCommand(t interface{ Fatal(...any) }, text string) *logv1.Command {
	c := &logv1.Command{}
	if err := prototext.Unmarshal([]byte(text), c); err != nil {
		t.Fatal(err)
	}
	return c
}

// TestDevicesAgainstANaiveModel applies entries of several commands. Queries and the summary must say
// what the model says, and the changes from any cursor on must be the differences between its levels.
func TestDevicesAgainstANaiveModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s, m := New(), &naiveDevices{map[string]*naiveAdapter{}, map[string]*naiveDevice{}}
		var now time.Duration
		var differences []string
		var cursors []DeviceCursor
		for revision := range uint64(60) {
			now += rapid.SampledFrom([]time.Duration{0, time.Minute, 5 * time.Minute}).Draw(t, "time")
			before, entry, ahead := m.levels(), &logv1.Entry{Clock: uint64(now)}, s
			for i := range rapid.IntRange(1, 3).Draw(t, "commands") {
				c := m.draw(t, ahead, now)
				c.RequestId, entry.Commands, ahead = fmt.Sprint(revision, "-", i), append(entry.Commands, c), s.Snapshot()
				if outcomes, _, err := ahead.ApplyEntry(revision+1, entry); err != nil || outcomes[i].GetRefusal() != nil {
					t.Fatal(c, outcomes, err)
				}
			}
			s = ahead
			after, listed := m.levels(), map[string]quoratev1.TrustLevel{}
			var counted [levelComplete + 1]uint32
			for d := range s.Devices(DeviceFilter{}) {
				listed[d.GetId()] = d.GetLevel()
				counted[d.GetLevel()]++
			}
			if err := s.Check(); err != nil || !maps.Equal(listed, after) || !proto.Equal(s.DeviceCounts(), levelCounts(counted)) {
				t.Fatalf("revision %d: %v, counted %v, want %v; %v", revision+1, listed, s.DeviceCounts(), after, err)
			}
			for i := range 6 {
				if id := fmt.Sprint("d", i); before[id] != after[id] {
					differences, cursors = append(differences, fmt.Sprint(revision+1, id, before[id], after[id])), append(cursors, DeviceCursor{revision + 1, id})
				}
			}
		}
		var file bytes.Buffer
		_, err := s.WriteTo(&file)
		restored, unread := Restore(&file)
		if err != nil || unread != nil || restored.Digest() != s.Digest() {
			t.Fatal("it does not come through a snapshot", err, unread)
		}
		from := rapid.IntRange(0, len(cursors)).Draw(t, "cursor")
		changes, kept := restored.DeviceChanges(append([]DeviceCursor{{}}, cursors...)[from])
		var told []string
		for c := range changes {
			told = append(told, fmt.Sprint(c.GetRevision(), c.GetId(), c.GetBefore(), c.GetAfter()))
		}
		if !kept || !slices.Equal(told, differences[from:]) {
			t.Fatalf("behind change %d:\n%v, want\n%v", from, told, differences[from:])
		}
	})
}
