package story

import (
	"errors"
	"strings"
	"testing"
	"time"
	_ "time/tzdata"
)

// night is 03:30 in Berlin, just after the clocks were put forward.
func night(t *testing.T) time.Time {
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	return time.Date(2026, 3, 29, 3, 30, 0, 0, berlin)
}

func TestTimesAreReadAsPeopleTypeThem(t *testing.T) {
	for text, want := range map[string]string{
		"8h": "03-28 17:30", " 8 H ": "03-28 17:30", "90 min": "03-29 00:00", "1h30m": "03-29 00:00", "2d": "03-27 01:30",
		"22:00": "03-28 21:00", "3:30": "03-29 01:30", "03:30:01": "03-28 02:30", "1:00": "03-29 00:00",
		"today": "03-28 23:00", "Yesterday": "03-27 23:00", "yesterday 22:00": "03-28 21:00",
		"2026-03-01": "02-28 23:00", "2026-07-01 22:00": "07-01 20:00", "2026-03-01T22:00": "03-01 21:00", "2026-03-01 22:00:00": "03-01 21:00",
		"2026-03-01T06:00:00Z": "03-01 06:00", "2026-03-01T06:00:00+09:00": "02-28 21:00",
	} {
		if got, err := ParseTime(text, night(t)); err != nil || got.UTC().Format("01-02 15:04") != want {
			t.Errorf("%q: %v, %v; want %s UTC", text, got.UTC(), err, want)
		}
	}
	for _, text := range []string{"", "8", "-8h", "-1d", "d", "99999999d", "25:00", "2026-02-30", "01.03.2026", "yesterday evening", "0000-01-01"} {
		if got, err := ParseTime(text, night(t)); err == nil {
			t.Errorf("%q is taken for %v", text, got)
		}
	}
}

func TestAQuestionBecomesARequest(t *testing.T) {
	r, wrong := Question{Since: "22:00", Until: "06:00", Kinds: []string{"topology", "topology_published", "level"}}.Request(night(t))
	if wrong != nil {
		t.Fatal(wrong)
	}
	if got := r.GetUntil().AsTime().Sub(r.GetSince().AsTime()); got != 7*time.Hour {
		t.Errorf("the night in which the clocks were put forward has %s", got)
	}
	if got := strings.Join(r.GetKinds(), " "); got != "topology_published generation_adopted level_changed" {
		t.Errorf("kinds: %s", got)
	}
	for _, c := range []struct {
		field    string
		question Question
	}{
		{"since", Question{Since: "x"}}, {"until", Question{Until: "x"}}, {"kind", Question{Kinds: []string{"x"}}},
		{"until", Question{Since: "2026-03-01", Until: "2026-03-01"}},
	} {
		if _, wrong := c.question.Request(night(t)); wrong == nil || wrong.Field != c.field {
			t.Errorf("%+v: %v", c.question, wrong)
		}
	}
}

// What is understood can be typed again as it is printed; what is not gets the one message.
func FuzzParseTime(f *testing.F) {
	for _, text := range []string{"8h", "2 d", "22:00", "Yesterday 22:00", "2026-03-01T22:00", "2026-03-01T22:00:00+01:00", "65535d", "-1h"} {
		f.Add(text)
	}
	now := time.Date(2026, 3, 29, 3, 30, 0, 0, time.UTC)
	f.Fuzz(func(t *testing.T, text string) {
		at, err := ParseTime(text, now)
		if err != nil {
			if !errors.Is(err, errTime) {
				t.Errorf("%q: %v", text, err)
			}
			return
		}
		if again, err := ParseTime(at.In(time.UTC).Format(time.RFC3339Nano), now); err != nil || !again.Equal(at) {
			t.Errorf("%q is %v, which is read as %v: %v", text, at, again, err)
		}
	})
}
