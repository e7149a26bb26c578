package quorate

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// maxRecipeEdits is the most existing files that a new resource may have to edit.
const maxRecipeEdits = 8

// recipeStep is a line that says where a block of code goes, and the block.
var recipeStep = regexp.MustCompile("(?ms)^(Create|In) `([^`]+)`(?:, (after|in place of) `([^`]+)`)?:\n\n```\\w*\n(.*?)^```$")

// followRecipe returns the files as docs/adding-a-resource.md has them written, and those of them
// that exist already.
func followRecipe(t *testing.T) (files map[string]string, edited []string) {
	t.Helper()
	recipe, err := os.ReadFile("docs/adding-a-resource.md")
	if err != nil {
		t.Fatal(err)
	}
	files = map[string]string{}
	for _, step := range recipeStep.FindAllStringSubmatch(string(recipe), -1) {
		verb, path, how, anchor, code := step[1], step[2], step[3], step[4], step[5]
		before, err := os.ReadFile(path)
		if exists := err == nil; exists != (verb == "In") {
			t.Fatalf("%s %s: it exists: %t", verb, path, exists)
		}
		if verb == "Create" {
			files[path] = code
			continue
		}
		if _, again := files[path]; !again {
			files[path], edited = string(before), append(edited, path)
		}
		lines := slices.Collect(strings.Lines(files[path]))
		at := slices.IndexFunc(lines, func(line string) bool { return strings.Contains(line, anchor) })
		if at < 0 {
			t.Fatalf("%s has no line with %q", path, anchor)
		}
		if how == "after" {
			code = lines[at] + code
		}
		lines[at] = code
		files[path] = strings.Join(lines, "")
	}
	return files, edited
}

// TestRecipeEditsFewFiles counts them. `make test-recipe` shows that they are enough.
func TestRecipeEditsFewFiles(t *testing.T) {
	_, edited := followRecipe(t)
	t.Logf("%d files are edited: %v", len(edited), edited)
	if len(edited) == 0 || len(edited) > maxRecipeEdits {
		t.Errorf("%d files are edited, want 1 to %d", len(edited), maxRecipeEdits)
	}
}
