package leases

import (
	"slices"
	"testing"
)

func TestOnlyStrictlyMoreSourcesAreAnAdvantage(t *testing.T) {
	// Of the sources a and b: + is reached, - is lost, and ? is not known yet.
	server := func(states string) said {
		s := said{fit: true, sources: map[string]reach{}}
		for i, state := range states {
			if state != '?' {
				s.sources["ab"[i:i+1]] = reach{reached: state == '+'}
			}
		}
		return s
	}
	for _, c := range []struct {
		better, worse string
		want          []string
	}{
		{"++", "+-", []string{"b"}}, {"++", "--", []string{"a", "b"}}, {"+-", "--", []string{"a"}},
		{"++", "++", nil}, {"--", "--", nil}, {"+-", "-+", nil}, {"++", "+?", nil}, {"+?", "-+", nil},
	} {
		better, worse := server(c.better), server(c.worse)
		if got := slices.Sorted(slices.Values(advantage(better, worse))); !slices.Equal(got, c.want) {
			t.Errorf("%s over %s: %q, want %q", c.better, c.worse, got, c.want)
		}
		if better.fit = false; advantage(better, worse) != nil {
			t.Errorf("%s is better than %s without being fit", c.better, c.worse)
		}
	}
}
