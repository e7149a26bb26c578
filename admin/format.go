package admin

import (
	"fmt"
	"html/template"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"quorate/story"
)

// functions are what templates can call. None of them returns HTML that holds anything of what somebody typed.
var functions = template.FuncMap{
	"asset": assetURL,
	"when":  when,
	"exact": exact,
	"short": short,
	"took":  took,
	"count": count,
	"size":  size,
	"lasts": func(d *durationpb.Duration) string { return lasts(d.AsDuration()) },
	// explain links a word, a band or a reason of a level to its meaning.
	"explain":  explain,
	"commands": commands,
	// partitionURL and placementURL are where these are looked at.
	"partitionURL": partitionURL,
	"placementURL": placementURL,
	"join":         func(list []string) string { return strings.Join(list, ", ") },
	"symbols":      func() []*symbol { return symbols },
	"bands":        func() []bandRow { return bandTable },
	// clientKind says what a client of a kind does (PlannedClient.kind).
	"clientKind": func(kind string) string { return clientKinds[kind] },
}

// moment is what has a time: what is stored, or what was worked out here.
type moment interface{ AsTime() time.Time }

// when is a time of day as an element that the browser turns into its own zone, with the age beside it. Without scripts it stays UTC, which it says.
func when(m moment) template.HTML { return timeElement(m, "", "2006-01-02 15:04:05Z") }

// exact is the same to the millisecond, for lists of what follows upon each other.
func exact(m moment) template.HTML { return timeElement(m, " data-exact", "2006-01-02 15:04:05.000Z") }

func timeElement(m moment, attribute, layout string) template.HTML {
	if t, ok := m.(*timestamppb.Timestamp); ok && t == nil {
		return ""
	}
	t := m.AsTime().UTC()
	if t.IsZero() || t.Unix() == 0 {
		return ""
	}
	return template.HTML(fmt.Sprintf(`<time datetime="%s"%s>%s</time>`, t.Format("2006-01-02T15:04:05.000Z"), attribute, t.Format(layout)))
}

// instant is a moment that was worked out here.
type instant time.Time

// AsTime implements moment.
func (i instant) AsTime() time.Time { return time.Time(i) }

// The page writes these as events are told.
var (
	short = story.Short
	lasts = story.Lasts
	count = story.Count
)

// took writes a duration with as many digits as mean something.
func took(d time.Duration) string {
	switch {
	case d < time.Millisecond:
		return "<1 ms"
	case d < time.Second:
		return fmt.Sprintf("%d ms", d.Milliseconds())
	case d < time.Minute:
		return fmt.Sprintf("%.1f s", d.Seconds())
	default:
		return d.Round(time.Second).String()
	}
}

// size writes a number of bytes in the largest unit that fits, as the command line does.
func size(bytes int64) string {
	if bytes < 1024 {
		return fmt.Sprintf("%d B", bytes)
	}
	value, units := float64(bytes)/1024, "KMGTPE"
	for value >= 1024 {
		value, units = value/1024, units[1:]
	}
	return fmt.Sprintf("%.1f %ciB", value, units[0])
}

// bandRow is a row of the table of bands, for people.
type bandRow struct{ Band, Primary, Backup, When string }

// bandTable is the standard table of docs/redundancy.md, as a legend; what servers do follows from
// the policies of their set.
var bandTable = []bandRow{
	{"Authoritative", "255", "100", "nothing below applies"},
	{"Isolated", "230", "80", "no other server of the set is reachable"},
	{"Mid-apply", "200", "50", "the server holds an open apply lease"},
	{"Unconfirmed", "190", "70", "the group cannot confirm its role"},
	{"Recovering", "180", "30", "back from a fault"},
	{"NoSource", "20", "10", "it has lost a source that another server of the set has"},
	{"InvalidTopology", "2", "2", "servers contradict each other, or the topology"},
	{"NoData", "1", "1", "not initialised, or faulted"},
	{"Maintenance", "0", "0", "an operator declared it"},
}
