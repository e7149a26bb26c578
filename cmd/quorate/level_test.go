package main

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	quoratev1 "quorate/proto/quorate/v1"
)

func TestLevelHistorySaysWhatItLacks(t *testing.T) {
	request := &quoratev1.ListLevelChangesRequest{Since: &timestamppb.Timestamp{Seconds: 100}}
	for want, answer := range map[string]*quoratev1.ListLevelChangesResponse{
		"":                                {KeptSince: &timestamppb.Timestamp{Seconds: 50}},
		"the history is whole only since": {KeptSince: &timestamppb.Timestamp{Seconds: 150}},
		"there is more in that time":      {More: true},
	} {
		var said strings.Builder
		o := &options{}
		o.std.err = &said
		if o.sayWhatIsMissing(request, answer); !strings.Contains(said.String(), want) || want == "" && said.Len() > 0 {
			t.Errorf("of %v it says %q, want %q", answer, said.String(), want)
		}
	}
}
