package advice

import (
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"
)

// maxNames is how many names a sentence lists.
const maxNames = 3

// names writes "m1, m2 and m3", or "m1, m2, m3 and 97 more".
func names(all []string) string {
	switch n := len(all); {
	case n > maxNames:
		return fmt.Sprintf("%s and %d more", strings.Join(all[:maxNames], ", "), n-maxNames)
	case n > 1:
		return strings.Join(all[:n-1], ", ") + " and " + all[n-1]
	}
	return strings.Join(all, "")
}

func plural(n int, one, many string) string {
	if n == 1 {
		return one
	}
	return many
}

// sentence ends what a member said with a full stop.
func sentence(text string) string { return strings.TrimSuffix(text, ".") + "." }

// span writes a duration, rounded up to the second: "42 s", "1 min", "1 min 30 s".
func span(d time.Duration) string {
	switch s := int((d + time.Second - 1) / time.Second); {
	case s < 60:
		return fmt.Sprintf("%d s", s)
	case s%60 == 0:
		return fmt.Sprintf("%d min", s/60)
	default:
		return fmt.Sprintf("%d min %d s", s/60, s%60)
	}
}

// Left completes What of a countdown.
func (w Wait) Left(now time.Time) string {
	if !w.Until.After(now) {
		return "any moment now"
	}
	return "in " + span(w.Until.Sub(now))
}

// Sentence says it in full, with a time of day in the zone of now; empty if nothing is waited for.
func (w Wait) Sentence(now time.Time) string {
	switch {
	case w.What == "":
		return ""
	case w.Countdown:
		return w.What + " " + w.Left(now) + "."
	}
	return w.What + " at " + w.Until.In(now.Location()).Format(time.DateTime) + "."
}

// timeOf is zero for an absent time.
func timeOf(t *timestamppb.Timestamp) time.Time {
	if t == nil {
		return time.Time{}
	}
	return t.AsTime()
}
