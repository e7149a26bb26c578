package admin

import (
	"cmp"
	"net/url"
	"slices"
	"strings"
	"time"

	"quorate/advice"
	quoratev1 "quorate/proto/quorate/v1"
)

var severityTones = map[advice.Severity]tone{advice.Fine: toneGood, advice.Notice: toneStandby, advice.Warning: toneWarn, advice.Critical: toneBad}

// adviceView is the top of every page: which server to use, what is wrong, and what to do next.
type adviceView struct {
	Verdicts []verdictView
	// Rest tells of the sets that have no room here.
	Rest     string
	Troubles []troubleView
}

type verdictView struct {
	Set, Path, Text string
	Tone            tone
	Wait            waitView
}

// waitView is what comes by itself: at a time, or, with Left, after a countdown.
type waitView struct {
	What, Left string
	Until      instant
	// Milli is Until for the script that counts down; 0 where it is not known.
	Milli int64
}

type troubleView struct {
	Kind              advice.Kind
	Title, Text, Path string
	Tone              tone
	Since             instant
	Wait              waitView
	Follows           []troubleView
	Next              []stepView
}

type stepView struct {
	Text, Command string
	// Button is nil where the page has none for it, or the visitor may not.
	Button *action
}

func newAdviceView(r *reader, sc screen) (v adviceView) {
	if r.group == nil {
		return v
	}
	verdicts := advice.Verdicts(r.group, r.now)
	if sc.pattern != "{$}" && !strings.HasPrefix(sc.pattern, redundancyPath) {
		// Pages about something else speak only of the sets that are not as they should be.
		verdicts = slices.DeleteFunc(verdicts, func(v advice.Verdict) bool { return v.Severity == advice.Fine })
	}
	verdicts, v.Rest = advice.Foremost(verdicts, r.arguments["set"])
	for _, verdict := range verdicts {
		v.Verdicts = append(v.Verdicts, newVerdictView(verdict, r.now))
	}
	for _, e := range advice.Brief(advice.Troubles(r.group, r.now)) {
		t := newTroubleView(e.Trouble, r.now)
		for _, follows := range e.Follows {
			t.Follows = append(t.Follows, newTroubleView(follows, r.now))
		}
		for _, step := range e.Next {
			t.Next = append(t.Next, stepView{Text: step.Text, Command: step.Command, Button: buttonOf(step, r)})
		}
		v.Troubles = append(v.Troubles, t)
	}
	return v
}

func newVerdictView(v advice.Verdict, now time.Time) verdictView {
	view := verdictView{Set: v.Set, Path: setPath(v.Set), Text: v.Text, Tone: toneGood, Wait: newWaitView(v.Wait, now)}
	if !v.Healthy {
		view.Tone = toneBad
	}
	return view
}

func newWaitView(w advice.Wait, now time.Time) waitView {
	v := waitView{What: w.What, Until: instant(w.Until)}
	if w.Countdown {
		v.Left, v.Milli = w.Left(now), max(w.Until.UnixMilli(), 0)
	}
	return v
}

func newTroubleView(t advice.Trouble, now time.Time) troubleView {
	return troubleView{
		Kind: t.Kind, Title: t.Title, Text: t.Text, Path: pathOf(t), Tone: severityTones[t.Severity], Since: instant(t.Since), Wait: newWaitView(t.Wait, now),
	}
}

// pathOf is the page that has more about a trouble.
func pathOf(t advice.Trouble) string {
	switch t.Kind {
	case advice.SourceLost:
		return root + sourcePath
	case advice.AdapterDown:
		return devicesURL(t.Subject, "NONE")
	case advice.OriginDown:
		return root + originPath
	case advice.MigrationStuck:
		return root + partitionPath
	case advice.NobodyHealthy, advice.ServerDegraded, advice.ServerRecovering, advice.ServerMaintenance, advice.RolloutStopped, advice.RolloutWaits:
		return strings.TrimSuffix(setPath(t.Set), "/")
	default:
		return root + memberPath
	}
}

// buttonOf leads to the confirmation of a step.
func buttonOf(s advice.Step, r *reader) *action {
	var a action
	var method string
	switch s.Action {
	case advice.Swap:
		a = action{Label: "Make " + s.Server + " the Primary…", Path: setPath(s.Set) + "/swap?" + url.Values{"to": {s.Server}}.Encode()}
		method = quoratev1.TopologyService_PublishTopology_FullMethodName
	case advice.Resume:
		a = action{Label: "Resume " + s.Set + "…", Path: setPath(s.Set) + "/resume", Dialog: true}
		method = quoratev1.ApplyService_ResumeApply_FullMethodName
	case advice.Rollback:
		a = action{Label: "Roll " + s.Set + " back…", Path: setPath(s.Set) + "/rollback", Danger: true}
		method = quoratev1.ApplyService_RollbackApply_FullMethodName
	case advice.EditSet:
		a, method = action{Label: "Edit " + s.Set + "…", Path: root + topologyPath + "/set/" + url.PathEscape(s.Set)}, publishMethod
	case advice.EndMaintenance:
		query := url.Values{"server": {s.Server}, "active": {"false"}}
		a = action{Label: "End the maintenance of " + s.Server + "…", Path: setPath(s.Set) + "/maintenance?" + query.Encode(), Dialog: true}
		method = quoratev1.MaintenanceService_SetMaintenance_FullMethodName
	case advice.Complete:
		a = action{Label: "Complete that of " + s.Partition + "…", Path: partitionURL(s.Partition) + "/complete", Dialog: true}
		method = quoratev1.PartitionService_CompleteMigration_FullMethodName
	case advice.Abort:
		a = action{Label: "Abort that of " + s.Partition + "…", Path: partitionURL(s.Partition) + "/abort", Dialog: true, Danger: true}
		method = quoratev1.PartitionService_AbortMigration_FullMethodName
	}
	if method == "" || !r.may(method) {
		return nil
	}
	a.ID = "next-" + string(s.Action) + "-" + cmp.Or(s.Server, s.Set, s.Partition)
	return &a
}
