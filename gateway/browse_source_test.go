package gateway

import (
	"testing"
	"time"

	"github.com/gopcua/opcua/ua"

	"quorate/testkit"
)

func TestWhatWasBrowsedIsKeptForAWhile(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		var b browsed
		folder := func(n uint32) *ua.BrowseDescription { return hierarchy(ua.NewNumericNodeID(FirstIndex, n)) }
		has := func(connection uint64, n uint32, age time.Duration) bool {
			missing, _ := b.find(connection, []*ua.BrowseDescription{folder(n)}, make([]*ua.BrowseResult, 1), age)
			return len(missing) == 0
		}
		keep := func(connection uint64, n uint32, references int) {
			b.keep(connection, map[question]*ua.BrowseResult{questionOf(folder(n)): {References: make([]*ua.ReferenceDescription, references)}})
		}
		expect := func(what string, got, want bool) {
			t.Helper()
			if got != want {
				t.Errorf("%s: kept is %v", what, got)
			}
		}
		expect("at first", has(1, 1, browseFresh), false)
		keep(1, 1, maxBrowsed/3)
		keep(1, 2, maxBrowsed/3)
		expect("at once", has(1, 1, browseFresh), true)
		keep(1, 3, maxBrowsed/3)
		expect("the longest unused, beyond the limit", has(1, 2, browseFresh), false)
		time.Sleep(browseFresh)
		expect("later, for a new Browse", has(1, 1, browseFresh), false)
		expect("later, for the next page", has(1, 1, browseKept), true)
		expect("after a reconnect", has(2, 1, browseKept), false)
		keep(1, 1, 1)
		expect("what the former connection has answered late", has(2, 1, browseKept), false)
		keep(2, 1, 1)
		time.Sleep(2 * browseKept)
		expect("unused", has(2, 1, browseKept), false)
		expect("any weight", b.weight != 0, false)
	})
}
