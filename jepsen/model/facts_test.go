package model

import (
	"encoding/json"
	"testing"
	"time"

	"quorate/jepsen/history"
)

// TestOnlyALinearizableReadDatesLaterEntries has a member that tells revision 5 at 9 s.
func TestOnlyALinearizableReadDatesLaterEntries(t *testing.T) {
	for _, c := range []struct {
		resource, kind, input string
		from                  time.Duration
	}{
		{"device", "list", `{}`, 9 * time.Second},
		{"device", "list", `{"read":{"consistency":"CONSISTENCY_LOCAL"}}`, 0},
		{"origin", "health", `{}`, 0},
	} {
		f, err := gather(history.History{Ops: []history.Op{{
			Resource: c.resource, Kind: c.kind, Call: 9 * time.Second, Return: 10 * time.Second, Outcome: history.OK,
			Input: json.RawMessage(c.input), Output: json.RawMessage(`{"header":{"revision":"5"}}`),
		}}})
		if err != nil {
			t.Fatal(err)
		}
		if from, _ := f.when(6); from != c.from {
			t.Errorf("%+v: revision 6 was committed after %v", c, from)
		}
	}
}
