package rpc

import (
	"strings"
	"testing"

	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

func TestPlanSaysThatHotBackupsAreNotHealthy(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		s := openSimGroup(t, false)
		for _, c := range []struct {
			mode    string
			healthy bool
			servers []string
			noted   bool
		}{
			{"HOT", false, []string{"m1", "m2"}, true},
			{"HOT", true, []string{"m1", "m2"}, false},
			{"HOT", false, []string{"m1"}, false},
			{"WARM", false, []string{"m1", "m2"}, false},
		} {
			set := lineOf("line-a", &quoratev1.RedundancyPolicies{HotBackupsHealthy: c.healthy}, c.servers...)
			set.Mode = c.mode
			planned, err := planRollouts(s.state(), nil, s.publishOf(only(set)))
			if err != nil {
				t.Fatal(err)
			}
			notes := strings.Join(planned[0].GetNotes(), "\n")
			if c.noted != (notes != "") || c.noted && (!strings.Contains(notes, "shows 100") || !strings.Contains(notes, "hotBackupsHealthy")) {
				t.Errorf("%+v: %q", c, notes)
			}
		}
	})
}
