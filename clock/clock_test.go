package clock

import (
	"testing"
	"time"

	"quorate/testkit"
)

func TestMarginsAreRoundedToTheSafeSide(t *testing.T) {
	for _, d := range []time.Duration{0, 1, 11, 13, 100 * time.Millisecond, 5 * time.Second, 24 * time.Hour} {
		if l := Longest(d); l*11 < d*13 || (l-1)*11 >= d*13 {
			t.Errorf("Longest(%v) = %v", d, l)
		}
		if s := Shortest(d); s*13 > d*11 || (s+1)*13 <= d*11 {
			t.Errorf("Shortest(%v) = %v", d, s)
		}
	}
}

func TestSuspensionCountsAndTheWallClockDoesNot(t *testing.T) {
	const s, h = time.Second, time.Hour
	total, asked := 5*h, false
	m := newMonotonic(func() time.Duration { asked = true; return total })
	for _, step := range []struct {
		what                     string
		awake, wall, slept, want time.Duration
		asks                     bool
	}{
		{"running", s, s, 0, s, false},
		{"suspended", 2 * s, 2*s + h, h, 2*s + h, true},
		{"running again", 3 * s, 3*s + h, 0, 3*s + h, false},
		{"set forward", 4 * s, 9 * h, noise / 2, 4*s + h, true},
		{"set back", 5 * s, -h, -noise / 2, 5*s + h, true},
		{"suspended and set back", 6 * s, -3 * h, h, 6*s + 2*h, true},
	} {
		total, asked = total+step.slept, false
		if got := m.elapsed(step.awake, step.wall); got != step.want || asked != step.asks {
			t.Errorf("%s: %v, asked %t; want %v, %t", step.what, got, asked, step.want, step.asks)
		}
		if got := m.Time(step.want + s).Sub(m.start); got != step.awake+s {
			t.Errorf("%s: a second later Go's clock is at %v", step.what, got)
		}
	}
}

func TestInABubble(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		m := New()
		time.Sleep(time.Hour)
		if got := m.Elapsed(); got != time.Hour || !m.Time(got).Equal(time.Now()) {
			t.Errorf("after an hour: %v, at %v", got, m.Time(got))
		}
	})
}

func TestFirstReadingAfterASuspensionCountsIt(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		var total time.Duration
		m := newMonotonic(func() time.Duration { return total })
		total = time.Hour
		m.ahead.Add(-int64(total)) // A bubble's wall clock can't jump: it is remembered as having been behind.
		time.Sleep(fresh)
		for range 2 {
			if got := m.Elapsed(); got != time.Hour+fresh {
				t.Errorf("got %v", got)
			}
		}
	})
}
