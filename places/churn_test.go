package places

import (
	"testing"
	"time"

	"quorate/testkit"
)

func TestAnAddressThatIsPushedOutAgainAndAgainIsTurnedAway(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		table, admitted := NewTable(Limits{Strangers: 10}), 0
		for range 2000 {
			if l := (&line{from: "1"}); !table.turnsAway(l) {
				table.Admit(l)
				admitted++
			}
		}
		if want := 10 + int(freeDebt/expelledDebt) + 1; admitted != want || table.turnsAway(&line{from: "2"}) {
			t.Errorf("%d were admitted, want %d, and another address too", admitted, want)
		}
		if time.Sleep(expelledDebt); table.turnsAway(&line{from: "1"}) {
			t.Error("it is still turned away")
		}
	})
}
