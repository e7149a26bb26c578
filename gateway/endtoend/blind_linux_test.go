package endtoend

import (
	"cmp"
	"flag"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"quorate/devgroup"
	"quorate/gateway/blind"
	"quorate/gateway/testbed"
	"quorate/gateway/testbed/lan"
)

var (
	rounds    = flag.Int("rounds", 1, "how often the blind client's Primary has each fault; from 5 on the tags count faster, and the medians are judged")
	blindLogs = flag.String("blind-logs", "", "an empty `folder` that keeps the logs of the blind client's test")
)

func TestBlindClientMissesNothing(t *testing.T) {
	testbed.Need(t)
	lan.Need(t)
	binary, err := devgroup.Built()
	if err != nil {
		t.Fatal(err)
	}
	o := blind.Options{Binary: binary, Dir: cmp.Or(*blindLogs, t.TempDir()), Tags: 1000, Interval: 250 * time.Millisecond}
	measures := *rounds >= 5
	if measures {
		o.Interval = 100 * time.Millisecond
	}
	defer showBlindLogs(t, o.Dir)
	site, err := blind.Open(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	defer site.Close()
	for _, fault := range blind.Faults {
		var atOnce, byDefault []time.Duration
		for i := range *rounds {
			leads := i%3 == 1 // It is one of three.
			r, err := site.Round(t.Context(), fault, leads)
			if err != nil {
				t.Fatal(err)
			}
			t.Logf("%s, leader %v: moved after %v, next values after %v", fault, leads, r.Moved, r.Gaps)
			atOnce, byDefault = append(atOnce, r.Gaps[blind.AtOnce]), append(byDefault, r.Gaps[blind.Default])
		}
		t.Logf("%s: the median gap is %v, and %v with node-opcua's own second", fault, median(atOnce), median(byDefault))
		// A machine that is busy with other tests gets the second that node-opcua would wait.
		if median(atOnce) > 5*time.Second || measures && median(byDefault) > 5*time.Second {
			t.Errorf("%s: the gap is more than 5 s", fault)
		}
		if measures && (fault == blind.Kill || fault == blind.Drain) && median(atOnce) > 500*time.Millisecond {
			t.Errorf("%s: the gap of a client that reconnects at once is more than 500 ms", fault)
		}
	}
	tally, err := site.Tally(t.Context())
	t.Logf("%+v", tally)
	if err != nil || tally.Looks == 0 || tally.Segments == 0 {
		t.Fatalf("nothing was seen: %v", err)
	}
	if tally.TwoHolders > 0 || tally.Crossed > 0 {
		t.Error("two servers had the address, or sent from it, at once")
	}
	for client, count := range tally.Counts {
		if count.Missing > 0 || count.Repeated > 0 || count.Bad > 0 {
			t.Errorf("the %s client: %+v", blind.Client(client), count)
		}
	}
}

func median(gaps []time.Duration) time.Duration {
	return slices.Sorted(slices.Values(gaps))[len(gaps)/2]
}

func showBlindLogs(t *testing.T, dir string) {
	if !t.Failed() || *blindLogs != "" {
		return
	}
	logs, _ := filepath.Glob(filepath.Join(dir, "*.log"))
	for _, log := range logs {
		text, _ := os.ReadFile(log)
		t.Logf("%s:\n%s", filepath.Base(log), text[max(len(text)-20000, 0):])
	}
}
