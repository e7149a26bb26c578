package validate

import (
	"fmt"
	"testing"
)

// TestDevices: levels are numbered as in the API, from 1 for NONE to 4 for COMPLETE.
func TestDevices(t *testing.T) {
	const unassessed, adapter = 3, 5
	report := func(at int, outcome string, level, revision int) string {
		return fmt.Sprintf(`op a %d %d device report d %s {"reports":[{"id":"d","level":%d}]} {"header":{"revision":%d}}`+"\n", at, at+5, outcome, level, revision)
	}
	list := func(revision, level, reported, reason int) string {
		return fmt.Sprintf(`{"header":{"revision":%d},"devices":[{"id":"d","adapter":"a","level":%d,"reportedLevel":%d,"reason":%d}]}`+"\n", revision, level, reported, reason)
	}
	read := func(at, revision, level, reported, reason int) string {
		return fmt.Sprintf("op r %d %d device list all ok - ", at, at+1) + list(revision, level, reported, reason)
	}
	told := func(revision, before, after int) string {
		return fmt.Sprintf(`mark 1 note devices_changed - {"header":{"revision":%d},"changes":[{"revision":%[1]d,"id":"d","before":%d,"after":%d}]}`+"\n", revision, before, after)
	}
	registered := `op s 2 3 device register a ok {"devices":[{"id":"d","level":4}]} {"header":{"revision":2}}` + "\n"
	checked := `op s 0 1 device put_adapter a ok {"adapter":"a","settings":{"healthUrl":"http://a"}} -` + "\n" + registered
	outage := checked + read(10, 3, 1, 4, adapter) + read(12, 4, 1, 4, unassessed)
	assessed := outage + report(20, "ok", 3, 5)
	final := report(90000, "ok", 2, 90) + "op final 90010 90011 device list all ok - " + list(91, 2, 2, 1) + "mark 1 note devices_listed - " + list(2, 4, 4, 0)
	end := final + told(80, 4, 3) + told(90, 3, 2) + told(92, 2, 1)
	cameBack := `mark 31 event - - {"watch":"w","event":{"revision":8,"adapterChanged":{"adapter":{"name":"a"},"change":"available"}}}` + "\n"
	run1(t, devices(), []past1{
		{"well", assessed + read(30, 5, 3, 3, 1) + end, ""},
		{"either while a report is under way", assessed + report(30, "ok", 2, 6) + read(31, 5, 3, 3, 1) + read(33, 6, 2, 2, 1) + end, ""},
		{"a lost report", assessed + report(30, "ok", 2, 6) + read(40, 6, 3, 3, 1) + end, "neither the last"},
		{"a report before its call", assessed + read(30, 5, 2, 2, 1) + report(40, "ok", 2, 6) + end, "neither the last"},
		{"a failed report", assessed + report(30, "failed", 2, 0) + read(40, 6, 2, 2, 1) + end, "neither the last"},
		{"a late attempt", assessed + report(30, "unknown", 2, 0) + report(40, "ok", 4, 6) + read(50, 7, 2, 2, 1) + end, ""},
		{"too late an attempt", assessed + report(30, "unknown", 2, 0) + report(40000, "ok", 4, 6) + read(40010, 7, 2, 2, 1) + end, "neither the last"},
		{"trusted after an outage", outage + read(14, 4, 4, 4, 0) + end, "not assessed since"},
		{"trusted for a report during the outage", assessed + read(26, 6, 1, 3, adapter) + report(28, "ok", 2, 7) + cameBack + read(40, 8, 2, 2, 1) + end, "not assessed since"},
		{"above its report", assessed + read(30, 5, 4, 3, 0) + end, "does not follow"},
		{"NONE without a reason", assessed + read(30, 5, 1, 3, 1) + end, "does not follow"},
		{"an outage without a health URL", registered + read(10, 3, 1, 4, adapter) + end, "does not follow"},
		{"a lost device", assessed + "op r 30 31 device list all ok - {}\n" + end, "is not listed"},
		{"no outage", checked + read(10, 3, 4, 4, 0) + end, "no device was read between"},
		{"a missed change", assessed + final + told(90, 3, 2) + told(92, 2, 1), "begins at"},
		{"a missed last change", assessed + final + told(80, 4, 3) + told(92, 2, 1), "the query says"},
		{"a change twice", assessed + final + told(90, 4, 2) + told(90, 4, 2) + told(92, 2, 1), "twice or out of order"},
		{"a consumer that stays behind", assessed + final + told(90, 4, 2), "did not reach"},
		{"no last read", assessed, "not read at the end"},
	})
}
