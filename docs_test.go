package quorate

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"
)

var (
	citedPage    = regexp.MustCompile(`[\w./-]*\w\.md\b( §)?`)
	citedTest    = regexp.MustCompile(`\bTest[A-Z]\w+`)
	declaredTest = regexp.MustCompile(`(?m)^func (Test\w+)\(`)
)

// TestCitedPagesAndTestsExist finds citations of pages that are not in the repository, and docs that
// name a test which is not there.
func TestCitedPagesAndTestsExist(t *testing.T) {
	texts, tests := map[string]string{}, ""
	tracked(t, func(path string) {
		b, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		// The baseline is the released API with its comments of then.
		if utf8.Valid(b) && path != "proto/baseline.binpb" && !strings.HasPrefix(path, "proto-deps/") {
			texts[path] = string(b)
		}
		for _, declared := range declaredTest.FindAllSubmatch(b, -1) {
			tests += " " + string(declared[1])
		}
	})
	for path, text := range texts {
		for _, page := range citedPage.FindAllString(text, -1) {
			if texts[page]+texts["docs/"+page]+texts[filepath.Join(filepath.Dir(path), page)] == "" && page != "DESIGN.md" && !strings.HasPrefix(page, "//") {
				t.Errorf("%s cites %q, which is no page of this repository", path, page)
			}
		}
		if filepath.Ext(path) != ".md" {
			continue
		}
		// A name may be the beginning of several, as -run takes it.
		for _, test := range citedTest.FindAllString(text, -1) {
			if !strings.Contains(tests, " "+test) {
				t.Errorf("%s names %s, and there is no such test", path, test)
			}
		}
	}
}
