package quorate

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	walfs "github.com/hashicorp/raft-wal/fs"
)

// linkedModules returns the modules whose own code is in the binary.
func linkedModules(t *testing.T) map[string]bool {
	t.Helper()
	out, err := exec.Command("go", "list", "-deps", "-f", "{{with .Module}}{{with .Replace}}{{.Path}}{{else}}{{.Path}}{{end}}{{end}}", "./cmd/quorate").Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	linked := map[string]bool{}
	for _, module := range strings.Fields(string(out)) {
		linked[module] = true
	}
	return linked
}

func TestUnmaintainedModulesAreOutOrNamed(t *testing.T) {
	linked := linkedModules(t)
	for _, module := range []string{"boltdb/bolt", "coreos/etcd", "coreos/pkg", "coreos/go-systemd", "armon/go-metrics"} {
		if linked["github.com/"+module] {
			t.Errorf("%s is linked, and nobody maintains it: see Modules in docs/security.md", module)
		}
	}
	page, err := os.ReadFile("docs/security.md")
	if err != nil {
		t.Fatal(err)
	}
	_, staying, _ := strings.Cut(string(page), "\n| stays |")
	staying, _, _ = strings.Cut(staying, "\n\n")
	named := regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(staying, -1)
	if len(named) == 0 {
		t.Error("docs/security.md has no table of the modules that stay")
	}
	for _, module := range named {
		if !linked["github.com/"+module[1]] {
			t.Errorf("docs/security.md says that %s stays, and it is not linked", module[1])
		}
	}
}

// The one replacement that runs: raft-wal takes the zeros of a new segment for its end.
func TestReplacedModulePreallocatesSegments(t *testing.T) {
	const size = 1 << 20
	dir := t.TempDir()
	segment, err := walfs.New().Create(dir, "segment", size)
	if err != nil {
		t.Fatal(err)
	}
	defer segment.Close()
	if content, err := os.ReadFile(filepath.Join(dir, "segment")); err != nil || !bytes.Equal(content, make([]byte, size)) {
		t.Errorf("a new segment has %d bytes, want %d zeros: %v", len(content), size, err)
	}
}
