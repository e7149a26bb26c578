package testkit

import (
	"runtime"
	"sync"
	"testing"
	"time"
)

// With synctest.Test in place of Bubble this ends the process under the race detector.
func TestTimersOfABubbleFireAtTheSameInstant(t *testing.T) {
	processors := runtime.GOMAXPROCS(0)
	Bubble(t, func(t *testing.T) {
		if raceDetector && runtime.GOMAXPROCS(0) != 1 {
			t.Errorf("a bubble has %d processors under the race detector", runtime.GOMAXPROCS(0))
		}
		var firing sync.WaitGroup
		for range 8 {
			firing.Go(func() {
				for range 20000 {
					<-time.After(0)
				}
			})
		}
		firing.Wait()
	})
	if runtime.GOMAXPROCS(0) != processors {
		t.Errorf("%d processors after a bubble, %d before", runtime.GOMAXPROCS(0), processors)
	}
}
