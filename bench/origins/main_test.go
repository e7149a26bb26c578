package main

import (
	"io"
	"math"
	"testing"
)

func TestOnlyAMissedFloorFails(t *testing.T) {
	half, two := floor{limit: 0.5, least: true}, floor{limit: 2}
	for _, c := range []struct {
		value  float64
		floor  floor
		missed bool
	}{{0.5, half, false}, {0.499, half, true}, {math.NaN(), half, true}, {2, two, false}, {2.001, two, true}} {
		rows := &table{out: io.Discard, judge: true}
		if rows.result("x", c.value, "ms", c.floor); rows.missed != c.missed {
			t.Errorf("%+v: missed is %v", c, rows.missed)
		}
	}
}

func TestMedian(t *testing.T) {
	if odd, even := median([]float64{9, 1, 2}), median([]float64{9, 1, 2, 4}); odd != 2 || even != 3 {
		t.Errorf("%v and %v", odd, even)
	}
}
