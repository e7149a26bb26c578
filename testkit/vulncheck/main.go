// Command vulncheck judges a report of `govulncheck -format json`, for `make vulncheck`. It fails on
// a reachable finding that has no exception, and on an exception that no finding needs.
//
//	vulncheck EXCEPTIONS < REPORT
package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
)

// toolchain is the module of findings in the standard library.
const toolchain = "stdlib"

// key names a finding: one vulnerability may be in several modules.
type key struct{ id, module string }

// message is what is read of govulncheck's. It has one of the three.
type message struct {
	Config *struct {
		ScanLevel string `json:"scan_level"`
	}
	OSV     *struct{ ID, Summary string }
	Finding *struct {
		OSV   string
		Fixed string `json:"fixed_version"`
		// Trace begins at what is vulnerable. It names a function only if that is reachable.
		Trace []struct{ Module, Version, Package, Function string }
	}
}

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: vulncheck EXCEPTIONS < REPORT")
		os.Exit(2)
	}
	exceptions, err := os.ReadFile(os.Args[1])
	if err == nil {
		err = judge(os.Stdin, string(exceptions), os.Getenv("CI") == "true", os.Stdout)
	}
	if err != nil {
		fmt.Fprintf(os.Stderr, "%v\nThe exceptions are in %s.\n", err, os.Args[1])
		os.Exit(1)
	}
}

// judge tells out what it lets pass. An exception for the standard library is needed for as long as
// CI's Go needs it: elsewhere a newer Go is no failure.
func judge(report io.Reader, exceptions string, ci bool, out io.Writer) error {
	excepted, err := parseExceptions(exceptions)
	if err != nil {
		return err
	}
	found, err := reachable(report)
	if err != nil {
		return err
	}
	var failures []error
	for _, k := range sorted(found) {
		if reason, ok := excepted[k]; ok {
			_, _ = fmt.Fprintf(out, "%s in %s is excepted: %s\n", k.id, k.module, reason) // The verdict does not depend on it.
		} else {
			failures = append(failures, fmt.Errorf("%s is reachable: %s", k.id, found[k]))
		}
	}
	for _, k := range sorted(excepted) {
		if _, needed := found[k]; !needed && (ci || k.module != toolchain) {
			failures = append(failures, fmt.Errorf("%s in %s is not reachable: remove its exception", k.id, k.module))
		}
	}
	return errors.Join(failures...)
}

func sorted(m map[key]string) []key {
	return slices.SortedFunc(maps.Keys(m), func(a, b key) int { return cmp.Or(cmp.Compare(a.id, b.id), cmp.Compare(a.module, b.module)) })
}

// parseExceptions returns the reason of each.
func parseExceptions(text string) (map[key]string, error) {
	excepted := map[key]string{}
	for i, line := range strings.Split(text, "\n") {
		words := strings.Fields(line)
		if len(words) == 0 || strings.HasPrefix(words[0], "#") {
			continue
		}
		if len(words) < 3 {
			return nil, fmt.Errorf("line %d of the exceptions must be ID MODULE REASON", i+1)
		}
		excepted[key{words[0], words[1]}] = strings.Join(words[2:], " ")
	}
	return excepted, nil
}

// reachable describes each finding whose function the program can call.
func reachable(report io.Reader) (map[key]string, error) {
	found, summaries, bySymbol := map[key]string{}, map[string]string{}, false
	for decoder := json.NewDecoder(report); ; {
		var m message
		if err := decoder.Decode(&m); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return nil, fmt.Errorf("read the report: %w", err)
		}
		switch f := m.Finding; {
		case m.Config != nil:
			bySymbol = m.Config.ScanLevel == "symbol"
		case m.OSV != nil:
			summaries[m.OSV.ID] = m.OSV.Summary
		case f != nil && len(f.Trace) > 0 && f.Trace[0].Function != "":
			at, from := f.Trace[0], f.Trace[len(f.Trace)-1]
			found[key{f.OSV, at.Module}] = fmt.Sprintf("%s\n\tin %s %s, fixed in %s; %s of %s leads to %s of %s", summaries[f.OSV],
				at.Module, at.Version, cmp.Or(f.Fixed, "no version"), from.Function, from.Package, at.Function, at.Package)
		}
	}
	// Modules of any size have entries that concern some version of them, and the library has many.
	if !bySymbol || len(summaries) == 0 {
		return nil, errors.New("the report is not of a scan of symbols, or its database is empty")
	}
	return found, nil
}
