package endpoint

import (
	"context"
	"iter"
	"slices"
	"time"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"
	"google.golang.org/protobuf/proto"

	"quorate/fsm"
	"quorate/opcua/space"
	quoratev1 "quorate/proto/quorate/v1"
)

// deviceReview is how long after a change of the state all monitored devices are read anew. The
// state keeps changes of levels only, and a reason, a time or an adapter can change without one.
const deviceReview = time.Second

var devicesKey = stateKey("devices")

var trustLevels = map[quoratev1.TrustLevel]byte{
	quoratev1.TrustLevel_TRUST_LEVEL_NONE:     0,
	quoratev1.TrustLevel_TRUST_LEVEL_POOR:     25,
	quoratev1.TrustLevel_TRUST_LEVEL_PARTIAL:  50,
	quoratev1.TrustLevel_TRUST_LEVEL_COMPLETE: 99,
}

var trustReasons = map[quoratev1.TrustReason]string{
	quoratev1.TrustReason_TRUST_REASON_REPORT:     "report",
	quoratev1.TrustReason_TRUST_REASON_HEARTBEAT:  "heartbeat",
	quoratev1.TrustReason_TRUST_REASON_UNASSESSED: "unassessed",
	quoratev1.TrustReason_TRUST_REASON_ABSENT:     "absent",
	quoratev1.TrustReason_TRUST_REASON_ADAPTER:    "adapter",
	quoratev1.TrustReason_TRUST_REASON_PLANNED:    "planned",
}

// deviceVariables show one device. They are Good whatever its level, which is known for certain.
var deviceVariables = []struct {
	variable
	value func(d *quoratev1.Device) any // nil: null
}{
	{variable{"Level", "How far the device's data can be trusted: 0 NONE, 25 POOR, 50 PARTIAL, 99 COMPLETE.", id.Byte, false},
		func(d *quoratev1.Device) any { return trustLevels[d.GetLevel()] }},
	{variable{"Since", "The last change of the device or its adapter that bears on the level.", id.UtcTime, false},
		func(d *quoratev1.Device) any {
			if d.GetSince() == nil {
				return nil
			}
			return d.GetSince().AsTime()
		}},
	{variable{"Reason", "Why the level is below 99: report, heartbeat, unassessed, absent, adapter or planned; empty at 99.", id.String, false},
		func(d *quoratev1.Device) any { return trustReasons[d.GetReason()] }},
	{variable{"Adapter", "The adapter that manages the device.", id.String, false},
		func(d *quoratev1.Device) any { return d.GetAdapter() }},
}

// deviceCollection gives the devices' nodes, each from the state of the moment in which it is asked for.
func (e *Endpoint) deviceCollection() (*space.Collection, error) {
	m := space.Member{Namespace: stateIndex, Prefix: "devices/", Type: standard(id.BaseObjectType), Escaped: true}
	for _, v := range deviceVariables {
		m.Variables = append(m.Variables, space.MemberVariable{
			Name: v.name, Description: v.description, DataType: standard(v.dataType), ValueRank: space.RankScalar,
			Value: func(ctx space.ReadContext, id string) *ua.DataValue {
				d, ok := e.stateFor(ctx).Device(id)
				if !ok {
					return bad(ctx, ua.StatusBadNodeIDUnknown) // It was removed a moment ago.
				}
				if value := v.value(d); value != nil {
					return good(ctx, value)
				}
				return null(ctx)
			},
		})
	}
	return space.NewCollection(m, space.Listing{
		Folder: devicesKey,
		Has: func(id string) bool {
			_, ok := e.cfg.Group.Local().State.Device(id)
			return ok
		},
		IDs: func(after string) iter.Seq[string] {
			return func(yield func(string) bool) {
				for d := range e.cfg.Group.Local().State.Devices(fsm.DeviceFilter{After: after}) {
					if !yield(d.GetId()) {
						return
					}
				}
			}
		},
	})
}

// followDevices pushes what becomes of monitored devices until ctx ends.
func (e *Endpoint) followDevices(ctx context.Context) {
	pusher := devicePusher{space: e.space, devices: e.devices}
	var review <-chan time.Time // nil while none is due
	for {
		changed := e.cfg.Group.Changed() // Before looking, so that no change falls between.
		if pusher.push(e.cfg.Group.Local().State) && review == nil {
			review = time.After(deviceReview)
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(pushInterval):
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-review:
			review = nil
			e.space.ChangedWhere(e.devices.Owns)
		}
	}
}

// devicePusher tells the space of changes of levels, which are not among the group's events.
type devicePusher struct {
	space   *space.Space
	devices *space.Collection
	// revision is that of the last state that it saw.
	revision uint64
	// adapters are those of that state, without their counts. Known is false if nobody monitored then.
	adapters []*quoratev1.Adapter
	known    bool
}

// push tells what changed since the state before. It returns whether there was anything to look at.
func (p *devicePusher) push(state *fsm.State) bool {
	after := fsm.DeviceCursor{Revision: p.revision}
	if p.revision = state.Revision(); p.revision == after.Revision {
		return false
	}
	if !p.devices.Watched() {
		p.adapters, p.known = nil, false
		return false
	}
	adapters := state.Adapters()
	for _, a := range adapters {
		a.Devices = nil
	}
	same := p.known && slices.EqualFunc(p.adapters, adapters, func(a, b *quoratev1.Adapter) bool { return proto.Equal(a, b) })
	p.adapters, p.known = adapters, true
	changes, kept := state.DeviceChanges(after)
	if !same || !kept {
		// The change of an adapter would be a walk through all devices; fewer are monitored.
		p.space.ChangedWhere(p.devices.Owns)
		return true
	}
	for change := range changes {
		p.devices.Changed(p.space, change.GetId())
	}
	return true
}
