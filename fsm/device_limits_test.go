//go:build !race

// Millions of records take the race detector minutes, and there is one goroutine here.

package fsm

import (
	"bytes"
	"fmt"
	"strconv"
	"strings"
	"testing"

	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

type deviceFixture struct {
	*State
	t *testing.T
}

func newDeviceFixture(t *testing.T) deviceFixture {
	f := deviceFixture{New(), t}
	f.must(parseCommand(t, `put_adapter { adapter: "a" }`))
	return f
}

func (f deviceFixture) try(c *logv1.Command) *Refusal {
	c.RequestId = fmt.Sprint(f.Revision())
	outcomes, _, err := f.ApplyEntry(f.Revision()+1, &logv1.Entry{Commands: []*logv1.Command{c}})
	if err != nil {
		f.t.Fatal(err)
	}
	return RefusalOf(outcomes[0])
}

func (f deviceFixture) must(c *logv1.Command) {
	f.t.Helper()
	if r := f.try(c); r != nil {
		f.t.Fatal(r)
	}
}

func registration(from, n int, level quoratev1.TrustLevel) *logv1.Command {
	c := &logv1.RegisterDevices{Adapter: "a"}
	for i := range n {
		c.Devices = append(c.Devices, &quoratev1.DeviceRegistration{Id: strconv.Itoa(10_000_000 + from + i), Level: level})
	}
	return &logv1.Command{Body: &logv1.Command_RegisterDevices{RegisterDevices: c}}
}

func TestDevicesAreBounded(t *testing.T) {
	f := newDeviceFixture(t)
	long := func(id, properties int) *logv1.Command {
		return parseCommand(t, fmt.Sprintf(`register_devices { adapter: "a" devices { id: %q class: "c" private_properties { key: "k" value: %q } } }`,
			strings.Repeat("i", id), strings.Repeat("v", properties-2)))
	}
	f.must(long(MaxDeviceIDBytes, MaxPropertyBytes))
	for field, c := range map[string]*logv1.Command{
		"devices[0].id": long(MaxDeviceIDBytes+1, 2), "devices[0].properties": long(1, MaxPropertyBytes+1), "devices": registration(0, MaxDeviceBatch+1, 0),
	} {
		if r := f.try(c); r == nil || r.GetField() != field {
			t.Errorf("%s: %v", field, r)
		}
	}
	for n := 1; n < MaxDevices; n += MaxDeviceBatch {
		f.must(registration(n, min(MaxDeviceBatch, MaxDevices-n), 0))
	}
	f.must(registration(1, 1, 0))
	if r := f.try(registration(0, 1, 0)); r.GetReason() != ReasonTooManyDevices {
		t.Errorf("one device too many: %v", r)
	}
}

func TestAdaptersAndSinksAreBounded(t *testing.T) {
	f := newDeviceFixture(t)
	classes := func(n int) (text string) {
		for i := range n {
			text += fmt.Sprintf(`classes { name: "c%d" } `, i)
		}
		return `put_adapter { adapter: "a" settings { ` + text + `} }`
	}
	for _, c := range []struct {
		most    int
		command func(n int) string
		reason  string
	}{
		{MaxAdapters - 1, func(n int) string { return fmt.Sprintf(`put_adapter { adapter: "a%d" }`, n) }, ReasonTooManyAdapters},
		{MaxSinks, func(n int) string { return fmt.Sprintf(`advance_sink { name: "s%d" }`, n) }, ReasonInvalidSink},
		{MaxDeviceClasses, classes, ReasonInvalidAdapter},
	} {
		for n := range c.most {
			f.must(parseCommand(t, c.command(n+1)))
		}
		if r := f.try(parseCommand(t, c.command(c.most+1))); r.GetReason() != c.reason {
			t.Errorf("one more than %d: %v, want %s", c.most, r, c.reason)
		}
	}
}

// TestBacklogsAreBounded: changes are kept for a sink far longer than for watches, but not for ever.
func TestBacklogsAreBounded(t *testing.T) {
	f := newDeviceFixture(t)
	f.must(parseCommand(t, `advance_sink { name: "kafka" revision: 1 }`))
	changes := 0
	changeUpTo := func(n int) *quoratev1.Sink {
		for ; changes < n; changes += MaxDeviceBatch {
			f.must(registration(0, MaxDeviceBatch, levelNone+quoratev1.TrustLevel(changes/MaxDeviceBatch%2)))
		}
		return f.Sinks()[0]
	}
	if sink := changeUpTo(MaxBacklog); sink.GetNeedsResync() || sink.GetBacklog() != uint64(changes) {
		t.Fatalf("after %d changes: %v", changes, sink)
	}
	sink := changeUpTo(MaxBacklog + 2*MaxDeviceBatch)
	if !sink.GetNeedsResync() || sink.GetBacklog() > MaxBacklog+MaxDeviceBatch {
		t.Fatalf("after %d changes: %v", changes, sink)
	}
	// Nothing is kept for a sink that has to begin anew.
	kept := changeUpTo(changes + 1).GetBacklog()
	if _, whole := f.DeviceChanges(DeviceCursor{Revision: 1}); whole || kept < KeptDeviceChanges || kept > KeptDeviceChanges+MaxDeviceBatch {
		t.Errorf("%d changes are kept, from the first on: %t", kept, whole)
	}
}

// TestPulsesAreBounded times more devices out, and sweeps more away, than one pulse takes. Their
// changes are more than one record of a snapshot holds.
func TestPulsesAreBounded(t *testing.T) {
	f, n := newDeviceFixture(t), 17*MaxDeviceBatch
	for from := 0; from < n; from += MaxDeviceBatch {
		c := registration(from, MaxDeviceBatch, 0)
		f.must(c)
		var reports []Report
		for _, d := range c.GetRegisterDevices().GetDevices() {
			reports = append(reports, Report{ID: d.GetId(), Edge: logv1.Edge_EDGE_LOST})
		}
		edges, _, _ := f.FindEdges("a", reports)
		f.must(&logv1.Command{Body: &logv1.Command_ReportEdges{ReportEdges: edges}})
	}
	for _, want := range []int{maxPulseDevices, n} {
		apply(t, f.State, DefaultHeartbeatLimit, parseCommand(t, "pulse {}"))
		if got := int(f.DeviceCounts().GetNone()); got != want {
			t.Errorf("%d have timed out, want %d", got, want)
		}
	}
	if restored, err := Restore(bytes.NewReader(write(t, f.State))); err != nil || restored.Digest() != f.Digest() {
		t.Errorf("it does not come through a snapshot: %v", err)
	}
	f.must(parseCommand(t, `remove_adapter { adapter: "a" }`))
	for _, want := range []int{n - maxPulseDevices, 0} {
		apply(t, f.State, DefaultHeartbeatLimit, parseCommand(t, "pulse {}"))
		if _, waits := f.NextDeadline(); f.devices.byID.Len() != want || waits != (want > 0) {
			t.Errorf("%d records are left, want %d; a pulse is due: %t", f.devices.byID.Len(), want, waits)
		}
	}
}
