package glossary

import (
	"slices"
	"strings"
	"testing"
)

func names(entries []Entry) string {
	var list []string
	for _, e := range entries {
		list = append(list, e.Name)
	}
	return strings.Join(list, ", ")
}

func TestEachEntryIsWholeAndFoundByAllItsNames(t *testing.T) {
	for _, e := range All() {
		for _, name := range append(e.names(), e.Slug(), strings.ToUpper(e.Name)) {
			if found, _ := Lookup(name); found.Name != e.Name {
				t.Errorf("%q leads to %q, not to %q", name, found.Name, e.Name)
			}
		}
		if found := names(In("Of " + e.Name + ".")); !e.plain && found != e.Name {
			t.Errorf("a text with %q uses %q", e.Name, found)
		}
		lines := []string{e.Is}
		if slices.ContainsFunc(levels, func(l Entry) bool { return l.Name == e.Name }) {
			lines = append(lines, e.Clients, e.Do)
		}
		for _, line := range lines {
			if !strings.HasSuffix(line, ".") || strings.Count(line, "`")%2 != 0 {
				t.Errorf("%s: %q is no sentence", e.Name, line)
			}
		}
	}
	if !slices.IsSortedFunc(words, func(a, b Entry) int { return strings.Compare(strings.ToLower(a.Name), strings.ToLower(b.Name)) }) {
		t.Errorf("the words are not by the alphabet: %s", names(words))
	}
}

func TestTheWordsOfATextAreFound(t *testing.T) {
	for text, want := range map[string]string{
		"Two voters hold the Serving\nlease: epoch 3": "epoch, serving lease, voter",
		"--expect-epoch, and a roll-out":              "epoch, roll-out",
		"serving, lease":                              "lease",
		"a gateway's terminal, set by a member":       "",
		"":                                            "",
	} {
		if got := names(In(text)); got != want {
			t.Errorf("%q uses %q, want %q", text, got, want)
		}
	}
}
