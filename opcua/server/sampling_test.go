package server

import (
	"slices"
	"testing"
	"time"

	"github.com/gopcua/opcua/ua"
)

func every(ms float64) func(*ua.MonitoredItemCreateRequest) {
	return func(c *ua.MonitoredItemCreateRequest) { c.RequestedParameters.SamplingInterval = ms }
}

// heard publishes, and returns the values of the next message by the handles of their items.
func (r *rig) heard() map[uint32][]*ua.DataValue {
	r.t.Helper()
	r.publish()
	got := map[uint32][]*ua.DataValue{}
	for _, n := range values(r.t, r.after(105 * time.Millisecond)[0].resp) {
		got[n.ClientHandle] = append(got[n.ClientHandle], n.Value)
	}
	return got
}

func TestRevisedIntervalIsNeverBelowTheRequest(t *testing.T) {
	inBubble(t, Limits{}, func(t *testing.T, r *rig) {
		sub := r.subscribe().SubscriptionID
		name := func(c *ua.MonitoredItemCreateRequest) { c.ItemToMonitor.AttributeID = ua.AttributeIDDisplayName }
		for asked, want := range map[float64]float64{-1: 100, 250: 250, 251: 255, 250.0000001: 255} {
			for what, res := range map[string]*ua.MonitoredItemCreateResult{
				"pushed":    r.monitor(sub, levelKey.NodeID(), 1, every(asked)),
				"sampled":   r.monitor(sub, clockKey.NodeID(), 1, every(asked)),
				"attribute": r.monitor(sub, clockKey.NodeID(), 1, every(asked), name),
			} {
				if res.RevisedSamplingInterval != want {
					t.Errorf("%s: %v is revised to %v, want %v", what, asked, res.RevisedSamplingInterval, want)
				}
			}
		}
	})
}

func TestPushedValuesKeepTheInterval(t *testing.T) {
	inBubble(t, Limits{}, func(t *testing.T, r *rig) {
		sub := r.subscribe().SubscriptionID
		for _, ms := range []uint32{0, 200, 500} {
			r.monitor(sub, levelKey.NodeID(), 100, every(float64(ms)), named(ms, ua.MonitoringModeReporting))
		}
		r.after(10 * time.Millisecond)
		for i := range int64(7) { // At 10 ms, 110 ms and so on.
			r.demo.set(i + 1)
			r.after(100 * time.Millisecond)
		}
		r.after(time.Second)
		reads := r.demo.reads.Load()
		r.after(time.Second)
		if n := r.demo.reads.Load() - reads; n != 0 {
			t.Errorf("a value that stays was read %d times", n)
		}
		r.demo.set(8) // After a quiet time a change waits for nothing.
		got := r.heard()
		for handle, want := range map[uint32][]int64{0: {0, 1, 2, 3, 4, 5, 6, 7, 8}, 200: {0, 2, 4, 6, 7, 8}, 500: {0, 5, 7, 8}} {
			var list []int64
			for _, dv := range got[handle] {
				list = append(list, dv.Value.Int())
			}
			if !slices.Equal(list, want) {
				t.Errorf("every %d ms: %v, want %v", handle, list, want)
			}
		}
	})
}

// TestSampledValuesKeepTheInterval has other items join, and the node say that it has changed.
func TestSampledValuesKeepTheInterval(t *testing.T) {
	inBubble(t, Limits{}, func(t *testing.T, r *rig) {
		sub := r.subscribe().SubscriptionID
		for handle := range uint32(4) {
			r.monitor(sub, clockKey.NodeID(), 100, every(200), named(handle, ua.MonitoringModeReporting))
			r.after(130 * time.Millisecond)
			r.demo.space.Changed(clockKey)
		}
		r.after(time.Second)
		got := r.heard()
		for handle := range uint32(4) {
			list := got[handle]
			if len(list) < 5 {
				t.Errorf("item %d has %d values", handle, len(list))
			}
			for i := 1; i < len(list); i++ {
				if gap := time.Duration(list[i].Value.Int() - list[i-1].Value.Int()); gap < 200*time.Millisecond {
					t.Errorf("item %d: value %d came after %v", handle, i, gap)
				}
			}
		}
	})
}

// TestIntervalSendsNoValueThatHasRunOut wants the present value in place of the queued one.
func TestIntervalSendsNoValueThatHasRunOut(t *testing.T) {
	inBubble(t, Limits{}, func(t *testing.T, r *rig) {
		r.demo.set(255)
		r.monitor(r.subscribe().SubscriptionID, momentKey.NodeID(), 10, every(1000))
		r.demo.level.Store(1) // Nobody tells of it.
		if got := r.heard()[7]; len(got) != 1 || got[0].Value.Int() != 1 {
			t.Errorf("%d values, the first is %d; want only 1", len(got), got[0].Value.Int())
		}
	})
}
