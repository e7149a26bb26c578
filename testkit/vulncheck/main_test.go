package main

import (
	"io"
	"strings"
	"testing"
)

const (
	begin    = `{"config":{"scan_level":"symbol"}} {"osv":{"id":"GO-1","summary":"It breaks"}}`
	imported = `{"finding":{"osv":"GO-1","trace":[{"module":"a.example/m","version":"v1.0.0","package":"a.example/m/p"}]}}`
	called   = `{"finding":{"osv":"GO-1","fixed_version":"v1.0.1","trace":[` +
		`{"module":"a.example/m","version":"v1.0.0","package":"a.example/m/p","function":"Parse"},{"package":"quorate/rpc","function":"New"}]}}`
)

func TestOnlyReachableFindingsAndNeedlessExceptionsFail(t *testing.T) {
	for _, c := range []struct {
		name, report, exceptions string
		ci                       bool
		want                     string
	}{
		{"imported", begin + imported, "# none\n", true, ""},
		{"called", begin + imported + called, "", false, "GO-1 is reachable: It breaks\n\tin a.example/m v1.0.0, fixed in v1.0.1; New of quorate/rpc"},
		{"excepted", begin + called, "GO-1 a.example/m no fix yet", true, ""},
		{"excepted in another module", begin + called, "GO-1 stdlib no fix yet", false, "GO-1 is reachable"},
		{"no reason", begin + called, "\nGO-1 a.example/m", false, "line 2"},
		{"needless", begin + imported, "GO-1 a.example/m no fix yet", false, "remove its exception"},
		{"a newer Go", begin, "GO-1 stdlib old Go", false, ""},
		{"a newer Go in CI", begin, "GO-1 stdlib old Go", true, "remove its exception"},
		{"no report", "", "", false, "not of a scan"},
		{"no database", `{"config":{"scan_level":"symbol"}}`, "", false, "database is empty"},
		{"cut off", begin + called[:40], "", false, "read the report"},
	} {
		err := judge(strings.NewReader(c.report), c.exceptions, c.ci, io.Discard)
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", c.name, err, c.want)
		}
	}
}

func FuzzJudge(f *testing.F) {
	f.Add(begin+imported+called, "GO-1 a.example/m no fix yet")
	f.Fuzz(func(_ *testing.T, report, exceptions string) {
		_ = judge(strings.NewReader(report), exceptions, true, io.Discard)
	})
}
