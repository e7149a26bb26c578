package main

import (
	"runtime"
	"runtime/metrics"
	"testing"

	"quorate/testkit"
)

func TestGarbageIsBoundedWhereMuchIsAlive(t *testing.T) {
	for alive, want := range map[uint64]int{0: 300, 32 << 20: 300, 48 << 20: 200, 96 << 20: 100, 8 << 30: 100} {
		if got := gcPercent(alive); got != want {
			t.Errorf("%d %% for %d bytes, want %d %%", got, alive, want)
		}
	}
}

func TestTheCollectorFollowsWhatIsAlive(t *testing.T) {
	t.Setenv("GOGC", "")
	percent := func() uint64 {
		runtime.GC()
		sample := []metrics.Sample{{Name: "/gc/gogc:percent"}}
		metrics.Read(sample)
		return sample[0].Value.Uint64()
	}
	paceCollector()
	much := make([]byte, garbageRoom)
	testkit.Eventually(t, "the percentage is Go's default", func() bool { return percent() == defaultGCPercent })
	runtime.KeepAlive(much)
	testkit.Eventually(t, "it is raised again", func() bool { return percent() > defaultGCPercent })
}
