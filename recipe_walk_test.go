//go:build recipe

package quorate

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestRecipeWorks adds the example of the recipe to a copy of the tree, and runs the tests that hold
// every resource to its registration. It needs the generators in bin/tools.
func TestRecipeWorks(t *testing.T) {
	files, _ := followRecipe(t)
	tracked(t, func(path string) {
		if _, written := files[path]; !written {
			b, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			files[path] = string(b)
		}
	})
	dir := t.TempDir()
	for path, text := range files {
		path = filepath.Join(dir, path)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	bin, err := filepath.Abs("bin")
	if err := errors.Join(err, os.Symlink(bin, filepath.Join(dir, "bin"))); err != nil {
		t.Fatal(err)
	}
	for _, command := range []string{
		"bin/tools/buf generate", "bin/tools/buf generate --template buf.gen.rest.yaml", "bin/tools/buf lint", "go test ./fsm ./rpc",
	} {
		words := strings.Fields(command)
		cmd := exec.CommandContext(t.Context(), words[0], words[1:]...)
		cmd.Dir = dir
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", command, err, out)
		}
	}
}
