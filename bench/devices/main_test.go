package main

import (
	"io"
	"testing"
)

func TestOnlyAMissedFloorFails(t *testing.T) {
	for _, c := range []struct {
		value  float64
		bound  bound
		missed bool
	}{
		{10, bound{limit: 10}, false}, {11, bound{limit: 10}, true}, {11, bound{limit: 10, aim: true}, false},
		{10, bound{limit: 10, least: true}, false}, {9, bound{limit: 10, least: true}, true},
	} {
		rows := &table{out: io.Discard, judge: true}
		if rows.result("x", c.value, "ms", c.bound); rows.missed != c.missed {
			t.Errorf("%+v: missed is %v", c, rows.missed)
		}
	}
}

// TestStateIsMeasured runs the part in this process, which checks what it searches and restores.
func TestStateIsMeasured(t *testing.T) {
	if err := measureState(options{all: 3000}, &table{out: io.Discard}); err != nil {
		t.Fatal(err)
	}
}
