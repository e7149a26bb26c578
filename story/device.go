package story

import (
	"fmt"

	quoratev1 "quorate/proto/quorate/v1"
)

// Adapter says how an adapter is: its state in a word, and what else is to be known of it.
func Adapter(a *quoratev1.Adapter) Line {
	v := Line{Text: "unknown", Tone: Unknown}
	switch a.GetState() {
	case quoratev1.AdapterState_ADAPTER_STATE_AVAILABLE:
		if v.Text, v.Tone = "available", Good; a.GetSuspect() {
			v.Text, v.Tone = "suspect", Warn
		}
	case quoratev1.AdapterState_ADAPTER_STATE_UNAVAILABLE:
		v.Text, v.Tone = "unavailable", Bad
	case quoratev1.AdapterState_ADAPTER_STATE_PLANNED:
		v.Text, v.Tone = "planned", Off
	}
	if reason := a.GetAbsence().GetReason(); reason != "" {
		v.Notes = append(v.Notes, reason)
	}
	if a.GetUnreachable() != "" {
		v.Notes = append(v.Notes, a.GetUnreachable())
	}
	if a.GetSilent() {
		v.Notes = append(v.Notes, "has stopped confirming its devices")
	}
	if a.GetRegistration().GetOpen() {
		v.Notes = append(v.Notes, fmt.Sprintf("registration %d is open", a.GetRegistration().GetNumber()))
	}
	if a.GetAudit().GetWanted() {
		v.Notes = append(v.Notes, fmt.Sprintf("audit %d is wanted (%s)", a.GetAudit().GetNumber(), a.GetAudit().GetCause()))
	}
	return v
}

func (v *Line) tellAdapter(c *quoratev1.AdapterChange) {
	a := Adapter(c.GetAdapter())
	v.Text, v.Tone, v.Notes = "adapter "+c.GetAdapter().GetName()+": "+c.GetChange(), a.Tone, a.Notes
	if c.GetChange() == "removed" {
		v.Tone, v.Notes = Off, nil
	}
}

func (v *Line) tellDevicesRemoved(c *quoratev1.DevicesRemoved) {
	ids := c.GetIds()
	v.Tone, v.Text = Off, fmt.Sprintf("%s devices removed from adapter %s", Count(uint64(len(ids))), c.GetAdapter())
	if len(ids) == 1 {
		v.Text = "1 device removed from adapter " + c.GetAdapter()
	}
	v.note(named(ids))
}
