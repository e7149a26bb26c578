package main

import (
	"cmp"
	"fmt"
	"strings"

	quoratev1 "quorate/proto/quorate/v1"
)

func allLevels(c *quoratev1.LevelCounts) uint32 {
	return c.GetNone() + c.GetPoor() + c.GetPartial() + c.GetComplete()
}

// trustCell shows a level; none that is unspecified.
func trustCell(level quoratev1.TrustLevel) cell {
	name := strings.TrimPrefix(level.String(), "TRUST_LEVEL_")
	switch level {
	case quoratev1.TrustLevel_TRUST_LEVEL_UNSPECIFIED:
		return cell{}
	case quoratev1.TrustLevel_TRUST_LEVEL_NONE:
		return cell{name, bad}
	case quoratev1.TrustLevel_TRUST_LEVEL_COMPLETE:
		return cell{name, good}
	default:
		return cell{name, warn}
	}
}

func trustReason(reason quoratev1.TrustReason) string {
	if reason == quoratev1.TrustReason_TRUST_REASON_UNSPECIFIED {
		return ""
	}
	return strings.ToLower(strings.TrimPrefix(reason.String(), "TRUST_REASON_"))
}

func adapterState(a *quoratev1.Adapter) cell {
	switch a.GetState() {
	case quoratev1.AdapterState_ADAPTER_STATE_UNAVAILABLE:
		return cell{"unavailable", bad}
	case quoratev1.AdapterState_ADAPTER_STATE_PLANNED:
		return cell{"planned", warn}
	default:
		return cell{"available", good}
	}
}

// adapterNote says what is unusual of an adapter.
func adapterNote(a *quoratev1.Adapter) string {
	var notes []string
	note := func(applies bool, what string) {
		if applies {
			notes = append(notes, what)
		}
	}
	note(a.GetAbsence() != nil, "away: "+cmp.Or(a.GetAbsence().GetReason(), "no reason given"))
	note(a.GetUnreachable() != "", a.GetUnreachable())
	note(a.GetSilent(), "silent")
	note(a.GetSuspect(), "suspect")
	note(a.GetAudit().GetWanted(), fmt.Sprintf("audit %d wanted (%s)", a.GetAudit().GetNumber(), a.GetAudit().GetCause()))
	note(a.GetRegistration().GetOpen(), "registering")
	return strings.Join(notes, ", ")
}

func printAdapters(p *printer, adapters ...*quoratev1.Adapter) {
	rows := make([][]cell, 0, len(adapters))
	for _, a := range adapters {
		d := a.GetDevices()
		rows = append(rows, text(a.GetName(), adapterState(a), moment(a.GetSince()), d.GetComplete(), d.GetPartial(), d.GetPoor(), d.GetNone(), adapterNote(a)))
	}
	p.table([]string{"ADAPTER", "STATE", "SINCE", "COMPLETE", "PARTIAL", "POOR", "NONE", "NOTE"}, rows)
}

func limitsText(l *quoratev1.HeartbeatLimits) string {
	var steps string
	if l.GetPartial() != nil {
		steps += fmt.Sprintf("PARTIAL after %s, ", l.GetPartial().AsDuration())
	}
	if l.GetPoor() != nil {
		steps += fmt.Sprintf("POOR after %s, ", l.GetPoor().AsDuration())
	}
	return fmt.Sprintf("%sNONE after %s", steps, l.GetNone().AsDuration())
}

// printAdapter prints one adapter with its settings.
func printAdapter(p *printer, a *quoratev1.Adapter) {
	printAdapters(p, a)
	p.line("")
	s, storms := a.GetSettings(), ""
	if s.GetStormPercent() > 0 {
		storms = fmt.Sprintf("more than %d%% within %s", s.GetStormPercent(), s.GetStormWindow().AsDuration())
	}
	rows := [][]cell{text("health URL", s.GetHealthUrl()), text("audit URL", s.GetAuditUrl()), text("lost heartbeat", limitsText(s.GetHeartbeatLimits()))}
	for _, class := range s.GetClasses() {
		rows = append(rows, text("class "+class.GetName(), limitsText(class.GetHeartbeatLimits())))
	}
	(&columns{}).write(p, append(rows, text("storm", storms), text("NCMP", s.GetNcmp()),
		text("last registration", moment(a.GetRegistration().GetEndedAt())), text("last audit", moment(a.GetAudit().GetAnsweredAt()))))
}

func printDevices(p *printer, devices []*quoratev1.Device) {
	rows := make([][]cell, 0, len(devices))
	for _, d := range devices {
		var notes []string
		if d.GetHeartbeatLost() != nil {
			notes = append(notes, "heartbeat lost")
		}
		if reason := d.GetAbsence().GetReason(); reason != "" {
			notes = append(notes, "away: "+reason)
		}
		for _, key := range sortedKeys(d.GetProperties()) {
			notes = append(notes, key+"="+d.GetProperties()[key])
		}
		rows = append(rows, text(d.GetId(), d.GetAdapter(), trustCell(d.GetLevel()), trustReason(d.GetReason()), moment(d.GetSince()), d.GetBirth(),
			d.GetClass(), strings.Join(notes, ", ")))
	}
	p.table([]string{"DEVICE", "ADAPTER", "LEVEL", "REASON", "SINCE", "BIRTH", "CLASS", "NOTE"}, rows)
}

// printDeviceStatus prints the lines of status on devices; nothing where there is nothing.
func printDeviceStatus(p *printer, summary *quoratev1.ListAdaptersResponse) {
	if len(summary.GetAdapters()) == 0 && len(summary.GetSinks()) == 0 {
		return
	}
	d := summary.GetDevices()
	p.line("")
	p.line("%d devices of %d adapters: %d COMPLETE, %d PARTIAL, %d POOR, %d NONE",
		allLevels(d), len(summary.GetAdapters()), d.GetComplete(), d.GetPartial(), d.GetPoor(), d.GetNone())
	for _, a := range summary.GetAdapters() {
		if a.GetState() == quoratev1.AdapterState_ADAPTER_STATE_UNAVAILABLE {
			p.line("adapter %s is unavailable since %s: %s", a.GetName(), moment(a.GetSince()), singleLine(adapterNote(a)))
		}
	}
	for _, sink := range summary.GetSinks() {
		if sink.GetNeedsResync() {
			p.line("sink %s is too far behind, and will get every device's level anew", sink.GetName())
			continue
		}
		p.line("sink %s has a backlog of %d", sink.GetName(), sink.GetBacklog())
	}
}
