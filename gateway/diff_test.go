package gateway

import (
	"fmt"
	"math"
	"slices"
	"testing"

	"github.com/gopcua/opcua/ua"

	peerv1 "quorate/proto/quorate/peer/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

func TestWhichValuesStandApart(t *testing.T) {
	readings := func(values ...any) (all []*peerv1.SurveyedValue) {
		for _, v := range values {
			dv := &ua.DataValue{}
			if dv.Status, _ = v.(ua.StatusCode); dv.Status == ua.StatusOK {
				dv.Value = ua.MustVariant(v)
				dv.UpdateMask()
			}
			all = append(all, surveyedValue(dv))
		}
		return all
	}
	long, other, bad := make([]int32, 5000), append(make([]int32, 4999), 1), ua.StatusBadDeviceFailure
	for _, c := range []struct {
		values [4]any // Two at each side.
		want   string
	}{
		{[4]any{"a", "a", "a", "a"}, ""},
		{[4]any{"a", "a", "b", "b"}, "value"},
		{[4]any{"a", "b", "c", "c"}, ""},
		{[4]any{int32(1000), int32(1000), int32(1001), int32(1001)}, "value"},
		{[4]any{1000.0, 1000.0, 1001.0, 1001.0}, ""},
		{[4]any{1000.0, 1000.0, 1020.0, 1020.0}, "value"},
		{[4]any{uint32(10), uint32(15), uint32(12), uint32(17)}, ""},
		{[4]any{uint32(500), uint32(505), uint32(12), uint32(12)}, "value"},
		{[4]any{math.NaN(), math.NaN(), 1.0, 1.0}, "value"},
		{[4]any{long, long, other, other}, "value"},
		{[4]any{1.0, 1.0, bad, bad}, "status"},
		{[4]any{1.0, 1.0, 1.0, bad}, ""},
	} {
		if kind, a, b := apart(readings(c.values[:2]...), readings(c.values[2:]...)); kind != c.want || (a != b) != (kind != "") {
			t.Errorf("%.80s: %s %.20q %.20q, want %q", fmt.Sprint(c.values), kind, a, b, c.want)
		}
	}
}

// What one side had no room for is not missing there.
func TestSurveyIsBoundedAndClaimsNothingBeyond(t *testing.T) {
	survey := func(first, count int) *peerv1.SurveyResponse {
		g := &Gateway{}
		g.current.Store(&layout{})
		w, result := newWalk(g, &link{}), &ua.BrowseResult{}
		for i := range count {
			result.References = append(result.References, &ua.ReferenceDescription{
				NodeID: &ua.ExpandedNodeID{NodeID: ua.NewNumericNodeID(FirstIndex, uint32(first+i))}, NodeClass: ua.NodeClassObject,
			})
		}
		w.add(0, "", result)
		return w.found
	}
	whole, cut := survey(0, MaxSurveyedNodes), survey(1, MaxSurveyedNodes+5)
	if len(cut.GetNodes()) != MaxSurveyedNodes+1 || cut.GetNodes()[0].GetComplete() || !whole.GetNodes()[0].GetComplete() {
		t.Fatalf("%d nodes were taken", len(cut.GetNodes()))
	}
	got := differences(whole, cut)
	if !slices.EqualFunc(got, []string{fmt.Sprint("i=", MaxSurveyedNodes)}, func(d *quoratev1.SourceDifference, node string) bool {
		return d.GetNode() == node && d.GetA() == ""
	}) {
		t.Errorf("the differences are %v", got)
	}
}
