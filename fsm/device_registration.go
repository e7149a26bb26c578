package fsm

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// validDeviceID says whether an id is 1 to MaxDeviceIDBytes of UTF-8 without control characters.
func validDeviceID(id string) bool {
	control := func(r rune) bool { return r < ' ' || r >= 0x7f && r <= 0x9f }
	return id != "" && len(id) <= MaxDeviceIDBytes && utf8.ValidString(id) && !strings.ContainsFunc(id, control)
}

func validLevel(l quoratev1.TrustLevel) bool { return l >= levelNone && l <= levelComplete }

func checkBatch(field string, n int) *Refusal {
	if n > MaxDeviceBatch {
		return invalid(ReasonInvalidDevice, field, "%d are more than the %d allowed: send several calls", n, MaxDeviceBatch)
	}
	return nil
}

// deviceOf returns a device that must exist, and be of that adapter unless that is nil. The refusal
// names field, which has a place for index.
func (s *State) deviceOf(of *adapter, id, field string, index int) (*device, *Refusal) {
	d, owner := s.device(id)
	switch {
	case d == nil:
		return nil, refuse(logv1.Kind_KIND_NOT_FOUND, ReasonUnknownDevice, fmt.Sprintf(field, index), "there is no device %s", quote(id))
	case of != nil && owner.Number != of.Number:
		return nil, deviceTaken(fmt.Sprintf(field, index), id, owner)
	}
	return d, nil
}

func deviceTaken(field, id string, owner *adapter) *Refusal {
	name := owner.Adapter.GetName()
	return refuse(logv1.Kind_KIND_PRECONDITION, ReasonDeviceTaken, field,
		"device %s is of adapter %s: an operator can register it with take_over", quote(id), name).with("adapter", name)
}

// registerDevices adds or changes devices, and begins, continues or ends a registration.
func (a *application) registerDevices(c *logv1.RegisterDevices) (*logv1.Outcome, *Refusal) {
	of, r := a.editNamed(c.GetAdapter())
	if r != nil {
		return nil, r
	}
	chunk, newest := c.GetRegistration(), of.Adapter.Registration
	answer := func() *logv1.Outcome {
		return &logv1.Outcome{Result: &logv1.Outcome_Registration{Registration: proto.CloneOf(newest)}}
	}
	begins, continues := chunk != nil && chunk.GetNumber() == 0 && chunk.GetChunk() == 0, chunk.GetNumber() != 0 && chunk.GetNumber() == newest.Number
	switch {
	case continues && chunk.GetChunk() < newest.Chunks:
		return answer(), nil
	case chunk != nil && !begins && !(continues && newest.Open && chunk.GetChunk() == newest.Chunks):
		return nil, refuse(logv1.Kind_KIND_CONFLICT, ReasonStaleRegistration, "registration",
			"the newest registration is %d, has %d chunks, and is open: %t; go on there, or begin anew", newest.Number, newest.Chunks, newest.Open).
			with("number", strconv.Itoa(int(newest.Number))).with("chunks", strconv.Itoa(int(newest.Chunks)))
	}
	sets, r := a.checkRegistrations(of, c)
	if r != nil {
		return nil, r
	}
	if begins {
		of.movePresence(inOpenRegistration, present)
		newest.Number, newest.Chunks, newest.Open, of.RegistrationAudit = newest.Number+1, 0, true, of.Adapter.GetAudit().GetNumber()
		a.tellAdapter(of, "registering")
	}
	for i, d := range c.GetDevices() {
		a.registerDevice(of, d, sets[i])
	}
	if chunk != nil {
		newest.Chunks++
	}
	if chunk.GetLast() {
		of.movePresence(present, absent)
		of.movePresence(inOpenRegistration, present)
		of.Ended, newest.Open, newest.EndedAt = newest.Number, false, a.wallTime()
		// It has assessed every device since the audit was asked for.
		if audit := of.Adapter.GetAudit(); audit.GetWanted() && audit.GetNumber() == of.RegistrationAudit {
			a.endAudit(of)
		}
		a.tellAdapter(of, "registered")
	}
	return answer(), nil
}

// checkRegistrations returns the properties of each device, or what is wrong with one.
func (a *application) checkRegistrations(of *adapter, c *logv1.RegisterDevices) ([]properties, *Refusal) {
	if r := checkBatch("devices", len(c.GetDevices())); r != nil {
		return nil, r
	}
	sets, added := make([]properties, len(c.GetDevices())), 0
	for i, d := range c.GetDevices() {
		field := func(name string) string { return fmt.Sprintf("devices[%d].%s", i, name) }
		var size int
		sets[i], size = propertiesOf(d, &a.scratch)
		known, owner := a.device(d.GetId())
		switch {
		case !validDeviceID(d.GetId()):
			return nil, invalid(ReasonInvalidDevice, field("id"), "%s is no id of a device: 1 to %d bytes without control characters", quote(d.GetId()), MaxDeviceIDBytes)
		case d.GetLevel() != 0 && !validLevel(d.GetLevel()):
			return nil, invalidLevel(field("level"))
		case size > MaxPropertyBytes:
			return nil, invalid(ReasonTooLong, field("properties"), "with class and private ones they have %d bytes, more than the %d allowed", size, MaxPropertyBytes)
		case known == nil:
			added++
		case owner.Number != of.Number && !c.GetTakeOver():
			return nil, deviceTaken(field("id"), d.GetId(), owner)
		}
	}
	if a.devices.byID.Len()+added > MaxDevices {
		return nil, refuse(logv1.Kind_KIND_EXHAUSTED, ReasonTooManyDevices, "devices", "more than %d devices are not allowed: remove some first", MaxDevices)
	}
	return sets, nil
}

func invalidLevel(field string) *Refusal {
	return invalid(ReasonInvalidDevice, field, "it must be NONE, POOR, PARTIAL or COMPLETE")
}

func (a *application) registerDevice(of *adapter, r *quoratev1.DeviceRegistration, set properties) {
	before, known := a.devices.byID.Get(r.GetId())
	after := &device{}
	if known {
		*after = *before
	}
	if known && before.adapter != of.Number && a.editAdapter(before.adapter).Removed {
		after.absence = nil // It only waited to be swept away.
	}
	if !known || r.GetNewBirth() || before.adapter != of.Number {
		// A revision never comes twice, not after a removal or a restore either.
		after.birth, after.reported = max(a.clock.revision, after.birth+1), uint8(levelComplete)
		after.restoreHeartbeat()
	}
	after.adapter, after.registration, after.properties = of.Number, of.Adapter.GetRegistration().GetNumber(), set
	if r.GetLevel() != 0 {
		after.report(r.GetLevel())
	}
	a.assess(r.GetId(), of, before, after)
}

func (a *application) removeDevices(c *logv1.RemoveDevices) (*logv1.Outcome, *Refusal) {
	of, r := a.adapter(c.GetAdapter())
	if r := firstRefusal(r, a.checkDeviceIDs(of, c.GetIds())); r != nil {
		return nil, r
	}
	for _, id := range c.GetIds() {
		if d, ok := a.devices.byID.Get(id); ok { // It may be named twice.
			a.putDevice(id, d, nil)
		}
	}
	a.emit(&quoratev1.Event{Body: &quoratev1.Event_DevicesRemoved{DevicesRemoved: &quoratev1.DevicesRemoved{Adapter: c.GetAdapter(), Ids: slices.Clone(c.GetIds())}}})
	return done(), nil
}

// checkDeviceIDs refuses a list unless it names devices that exist, of that adapter unless it is nil.
func (s *State) checkDeviceIDs(of *adapter, ids []string) *Refusal {
	if len(ids) == 0 {
		return invalid(ReasonInvalidDevice, "ids", "name at least one device")
	}
	if r := checkBatch("ids", len(ids)); r != nil {
		return r
	}
	for i, id := range ids {
		if _, r := s.deviceOf(of, id, "ids[%d]", i); r != nil {
			return r
		}
	}
	return nil
}

func (a *application) planAbsence(c *logv1.PlanAbsence) (*logv1.Outcome, *Refusal) {
	var absence *quoratev1.Absence
	if lasts := c.GetDuration().AsDuration(); c.GetDuration() != nil {
		if lasts <= 0 || lasts > MaxAbsence {
			return nil, invalid(ReasonInvalidTime, "duration", "it must be above 0 and %v at most; leave it out to withdraw the absence", MaxAbsence)
		}
		absence = &quoratev1.Absence{Until: durationpb.New(a.clock.now + lasts), Reason: c.GetReason()}
	}
	if r := checkText("reason", c.GetReason(), MaxTextBytes); r != nil {
		return nil, r
	}
	if c.GetAdapter() != "" {
		if len(c.GetIds()) > 0 {
			return nil, invalid(ReasonInvalidDevice, "ids", "name an adapter or devices, not both")
		}
		of, r := a.editNamed(c.GetAdapter())
		if r != nil {
			return nil, r
		}
		a.setAdapterAbsence(of, absence)
		return done(), nil
	}
	if r := a.checkDeviceIDs(nil, c.GetIds()); r != nil {
		return nil, r
	}
	for _, id := range c.GetIds() {
		before, _ := a.devices.byID.Get(id)
		after := *before
		after.absence = absence
		a.putDevice(id, before, &after)
	}
	return done(), nil
}
