package alarms

import (
	"fmt"
	"strings"
	"time"
	_ "time/tzdata" // Quiet hours have to work on machines without time zones.

	"quorate/advice"
)

// For how long a trouble has to last where a rule doesn't say. A critical one outlasts an election
// and a fail-over; a lesser one, the restart of a member.
const (
	DefaultCriticalAfter = 15 * time.Second
	DefaultAfter         = 2 * time.Minute
)

// Rule sends some troubles to some receivers. Every rule that matches counts. An empty list means all.
type Rule struct {
	Kinds []advice.Kind
	Sets  []string
	// Severity is the least.
	Severity advice.Severity
	// After is for how long the trouble has to last; nil means the default of its severity.
	After     *time.Duration
	Receivers []string
}

// after returns for how long a trouble has to have been so severe; false if the rule is not for it.
func (r Rule) after(t advice.Trouble, severity advice.Severity) (time.Duration, bool) {
	switch {
	// Every set needs a leader.
	case severity < r.Severity, !allows(r.Kinds, t.Kind), !allows(r.Sets, t.Set) && t.Kind != advice.NoLeader:
		return 0, false
	case r.After != nil:
		return *r.After, true
	case severity == advice.Critical:
		return DefaultCriticalAfter, true
	}
	return DefaultAfter, true
}

func (r Rule) String() string {
	text := r.Severity.String()
	if r.Severity < advice.Critical {
		text += " or worse"
	}
	for i, kind := range r.Kinds {
		text += either(i == 0, ": ", ", ") + string(kind)
	}
	if len(r.Sets) > 0 {
		text += " in " + strings.Join(r.Sets, ", ")
	}
	switch {
	case r.After != nil:
		return text + ", after " + lasting(*r.After)
	case r.Severity == advice.Critical:
		return text + ", after " + lasting(DefaultCriticalAfter)
	}
	return fmt.Sprintf("%s, after %s (critical: %s)", text, lasting(DefaultAfter), lasting(DefaultCriticalAfter))
}

// QuietHours are a time of each day in which messages wait. The zero value has none.
type QuietHours struct {
	// From and To are times of day by the clock on the wall in Zone. To may be on the next day.
	From, To time.Duration
	// Zone is also that of the times in messages; nil means UTC.
	Zone *time.Location
	// CriticalPasses lets critical alarms, and their all-clears, through.
	CriticalPasses bool
	// Receivers are those that are quiet; empty means all.
	Receivers []string
}

func (q QuietHours) local(t time.Time) time.Time {
	if q.Zone == nil {
		return t.UTC()
	}
	return t.In(q.Zone)
}

// holds says whether a message has to wait.
func (q QuietHours) holds(receiver, severity string, now time.Time) bool {
	if !allows(q.Receivers, receiver) || q.CriticalPasses && severity == advice.Critical.String() {
		return false
	}
	hour, minute, _ := q.local(now).Clock()
	at := time.Duration(hour)*time.Hour + time.Duration(minute)*time.Minute
	if q.From <= q.To {
		return q.From <= at && at < q.To
	}
	return q.From <= at || at < q.To
}

func (q QuietHours) String() string {
	if q.From == q.To {
		return ""
	}
	hour := func(d time.Duration) string { return time.Time{}.Add(d).Format("15:04") }
	return fmt.Sprintf("%s to %s %s%s", hour(q.From), hour(q.To), q.Zone, either(q.CriticalPasses, ", critical alarms pass", ""))
}

// lasting writes a duration without the zeros at its end.
func lasting(d time.Duration) string {
	return strings.NewReplacer("h0m0s", "h", "m0s", "m").Replace(d.Round(time.Second).String())
}

func either(first bool, a, b string) string {
	if first {
		return a
	}
	return b
}
