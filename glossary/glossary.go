// Package glossary says what Quorate's own words mean, to somebody who knows a plant and OPC UA, and neither Raft nor Quorate. The web page,
// `quorate explain` and the help of commands all take their words from here.
//
// A word (words.go) has one line. A band or a reason of a ServiceLevel (levels.go) has three: what it is, what clients do, and what to do. A test in
// package redundancy fails if a server can give a band or a reason that is not here.
package glossary

import (
	"regexp"
	"slices"
	"strings"
	"sync"
)

// Entry explains one word, band or reason.
type Entry struct {
	Name string `json:"name"`
	// Also are its other forms and names. A plural with s needs none.
	Also []string `json:"also,omitempty"`
	// Is says what it is.
	Is string `json:"is"`
	// Clients says what OPC UA clients do then, and Do what a person should. Only bands and reasons have them.
	Clients string `json:"clients,omitempty"`
	Do      string `json:"do,omitempty"`
	// plain says that the name is everyday English, too: a text that has it doesn't for that need it explained.
	plain bool
}

// Slug is the name as a part of an address.
func (e Entry) Slug() string { return strings.ReplaceAll(strings.ToLower(e.Name), " ", "-") }

// OfLevel tells whether it is a band or a reason of a ServiceLevel.
func (e Entry) OfLevel() bool { return e.Do != "" }

// All returns the bands, the best first, then the other reasons, then the words by the alphabet.
func All() []Entry { return slices.Concat(levels, words) }

// key is a name without what people write in different ways.
func key(name string) string {
	return strings.Join(strings.FieldsFunc(strings.ToLower(name), func(c rune) bool { return strings.ContainsRune(" -_\n\t", c) }), "")
}

var byKey = sync.OnceValue(func() map[string]Entry {
	found := make(map[string]Entry)
	for _, e := range All() {
		for _, name := range e.names() {
			found[key(name)] = e
		}
	}
	return found
})

func (e Entry) names() []string { return append([]string{e.Name}, e.Also...) }

// Lookup finds a word or a band, in any case and in the plural too, or a reason as a server gives it: that is known by what stands before its colon.
func Lookup(text string) (Entry, bool) {
	name, _, _ := strings.Cut(text, ":")
	if e, ok := byKey()[key(name)]; ok {
		return e, true
	}
	e, ok := byKey()[strings.TrimSuffix(key(name), "s")]
	return e, ok
}

// Like returns the entries of which a name holds the text, or is held by it: for who misremembers one.
func Like(text string) []Entry {
	k := key(text)
	return slices.DeleteFunc(All(), func(e Entry) bool {
		return k == "" || !slices.ContainsFunc(e.names(), func(name string) bool { return strings.Contains(key(name), k) || strings.Contains(k, key(name)) })
	})
}

// longestName is of how many words a name has at most.
const longestName = 2

var token = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`[A-Za-z]+|[^A-Za-z\s-]+`) })

// In returns the entries that a text uses, in the order of All. "Serving lease" is not also a use of "lease".
func In(text string) []Entry {
	used := make(map[string]bool)
	tokens := token().FindAllString(text, -1)
	for i := 0; i < len(tokens); i++ {
		for n := min(longestName, len(tokens)-i); n > 0; n-- {
			if phrase := strings.Join(tokens[i:i+n], " "); !strings.Contains(phrase, ":") {
				if e, ok := Lookup(phrase); ok {
					used[e.Name], i = true, i+n-1
					break
				}
			}
		}
	}
	return slices.DeleteFunc(All(), func(e Entry) bool { return e.plain || !used[e.Name] })
}
