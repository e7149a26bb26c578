package redundancy

import (
	"testing"

	"quorate/glossary"
	quoratev1 "quorate/proto/quorate/v1"
)

// Whoever is shown a band or a reason is offered three lines on it.
func TestEveryBandAndReasonIsExplained(t *testing.T) {
	said, applied := make(map[string]bool), make(map[Band]bool)
	contradictions := (&Manager{applicationURI: "urn:other"}).inconsistencies(&quoratev1.Generation{}, &quoratev1.RedundantSet{}, &quoratev1.RedundantServer{})
	everyInput(func(_, _ string, _ int, in Inputs) {
		if in.Inconsistencies != nil {
			in.Inconsistencies = contradictions
		}
		for _, in.Lacks = range [][]string{nil, {"tanks"}} {
			level := Evaluate(in)
			said[level.Band.String()], applied[level.Band] = true, true
			for _, reason := range level.Reasons {
				said[reason] = true
			}
		}
	})
	for b := range bandCount {
		if !applied[b] {
			t.Errorf("no input of this test leads to %s, so its reasons are not looked at", b)
		}
	}
	for text := range said {
		if e, _ := glossary.Lookup(text); !e.OfLevel() {
			t.Errorf("%q is not explained: add it to glossary/levels.go", text)
		}
	}
}
