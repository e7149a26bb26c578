package main

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// Advice is written far from the commands that it names.
func TestEachAdvisedCommandExists(t *testing.T) {
	told, err := os.ReadFile("../../advice/testdata/cases.golden")
	if err != nil {
		t.Fatal(err)
	}
	advised := regexp.MustCompile(`\$ quorate ([^\[\n]+)`).FindAllStringSubmatch(string(told), -1)
	if len(advised) == 0 {
		t.Fatal("no command is advised")
	}
	for _, line := range advised {
		cmd, rest, err := newRoot(streams{}).Find(strings.Fields(line[1]))
		if err == nil {
			err = cmd.ParseFlags(rest)
		}
		if err == nil {
			err = cmd.ValidateArgs(cmd.Flags().Args())
		}
		if err != nil || cmd.HasSubCommands() {
			t.Errorf("quorate %s: %v", line[1], err)
		}
	}
}
