package node

import (
	"slices"
	"testing"

	quoratev1 "quorate/proto/quorate/v1"
)

func TestWhoIsShownAsRefused(t *testing.T) {
	type refusals = []*quoratev1.HandshakeRefusal
	of := func(by, member string, inDoubt bool) *quoratev1.HandshakeRefusal {
		return &quoratev1.HandshakeRefusal{By: by, Member: member, AuthorityInDoubt: inDoubt}
	}
	for name, test := range map[string]struct {
		told refusals
		want []string
	}{
		"nobody":                  {nil, nil},
		"one has expired":         {refusals{of("m1", "m3", false), of("m2", "m3", false)}, []string{"m3"}},
		"two have expired":        {refusals{of("m1", "m2", false), of("m1", "m3", false)}, []string{"m2", "m3"}},
		"of an unknown authority": {refusals{of("m1", "m3", true), of("m2", "m3", true)}, []string{"m3"}},
		"lacks the authority":     {refusals{of("m3", "m1", true), of("m3", "m2", true)}, []string{"m3"}},
		"only two differ":         {refusals{of("m3", "m1", true)}, []string{"m1"}},
		"of one that has left":    {refusals{of("m1", "m9", false)}, nil},
	} {
		var members []*quoratev1.Member
		for _, id := range []string{"m1", "m2", "m3"} {
			members = append(members, &quoratev1.Member{Id: id, Suffrage: quoratev1.Suffrage_SUFFRAGE_VOTER})
		}
		members[0].Refusals = test.told
		markRefused(members)
		var got []string
		for _, m := range members {
			if m.GetRefused() != "" {
				got = append(got, m.GetId())
			}
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%s: %v are refused, want %v", name, got, test.want)
		}
	}
}
