package validate

import (
	"fmt"
	"strings"
	"testing"
)

// TestOrigins: /f has 100 bytes. Version 1 is of 00:01; version 2, of 00:02, was written in place
// from 12:00:00.5 to 12:00:02.
func TestOrigins(t *testing.T) {
	const v1, v2 = "00:01:00", "00:02:00"
	part := func(member, modified, more string, runs ...int) string {
		var all []string
		for i := 0; i < len(runs); i += 2 {
			all = append(all, fmt.Sprintf(`{"stamp":%d,"bytes":%d}`, runs[i], runs[i+1]))
		}
		return fmt.Sprintf(`{"member":%q,"size":100,"modified":"2020-01-01T%sZ",%s"runs":[%s]}`, member, modified, more, strings.Join(all, ","))
	}
	read := func(client, outcome, asked string, parts ...string) string {
		return fmt.Sprintf(`op %s 1 2 origin read /f %s {%s} {"parts":[%s]}`+"\n", client, outcome, asked, strings.Join(parts, ","))
	}
	whole := func(parts ...string) string { return read("r", "ok", "", parts...) }
	const web = `"http":true,`
	written := `mark 1 note file_written - {"path":"/f","number":1,"size":100,"modified":"2020-01-01T00:01:00Z"}
		mark 2 note file_written - {"path":"/f","number":2,"size":100,"modified":"2020-01-01T00:02:00Z","inPlace":true,` +
		`"from":"2020-01-01T12:00:00.5Z","until":"2020-01-01T12:00:02Z"}
		op s 0 1 origin register a ok {"origin":{"id":"a","members":["m1"]}} -` + "\n"
	many := strings.Repeat(whole(part("m1", v1, "", 1, 100)), EnoughDownloads)
	resume := whole(part("m1", v1, "", 1, 40), part("m2", v1, web, 1, 60))
	failOver := whole(part("m1", v1, `"attempts":2,"origin":"a",`, 1, 100))
	relay := whole(part("m3", v1, `"origin":"a",`, 1, 100))
	damage := `op d 1 2 origin health all ok - {"members":[{"corruptChunks":1}]}` + "\n"
	final := read("final", "ok", "", part("m1", v2, "", 2, 100))
	well := written + many + resume + failOver + relay + damage + final
	without := func(lines string) string { return strings.Replace(well, lines, "", 1) }
	run1(t, origins(), []past1{
		{"well", well, ""},
		{"a range up to the end", well + read("r", "ok", `"offset":90,"length":50`, part("m1", v1, "", 1, 10)), ""},
		{"a prefix of a read that failed", well + read("r", "failed", "", part("m1", v1, "", 1, 10)), ""},
		{"what an origin held while it was written", well + whole(part("m1", "12:00:01", "", 2, 30, 1, 70)), ""},
		{"the same in whole seconds", well + whole(part("m1", "12:00:00", web, 2, 30, 1, 70)), ""},
		{"the same before it was written", well + whole(part("m1", "12:00:00", "", 2, 30, 1, 70)), "nobody wrote"},
		{"the same afterwards", well + whole(part("m1", "12:00:03", "", 2, 30, 1, 70)), "nobody wrote"},
		{"other bytes while it was written", well + whole(part("m1", "12:00:01", "", 2, 30, 3, 70)), "stamp 3"},
		{"mixed under the old version", well + whole(part("m1", v1, "", 1, 30, 2, 70)), "at 30 with the stamp 2"},
		{"mixed under the new version", well + whole(part("m1", v2, "", 2, 30, 1, 70)), "stamp 1"},
		{"mixed by a resumption", well + whole(part("m1", v1, "", 1, 30), part("m2", v2, "", 2, 70)), "m2 sent 70 bytes"},
		{"all of another version", well + whole(part("m1", v1, "", 2, 100)), "stamp 2"},
		{"a flipped bit in a read that failed", well + read("r", "failed", "", part("m1", v1, "", 1, 10, 65, 1)), "stamp 65"},
		{"too few bytes", well + whole(part("m1", v1, "", 1, 99)), "end at 99"},
		{"too many bytes", well + read("r", "failed", `"length":5`, part("m1", v1, "", 1, 6)), "end at 6"},
		{"no bytes", well + whole(part("m1", v1, "")), "without a byte"},
		{"an old version at the end", well + read("final", "ok", "", part("m1", v1, "", 1, 100)), "all origins have version 2"},
		{"few downloads", without(many), "fewer than"},
		{"no resumption", without(resume), resumed},
		{"no HTTP", without(resume), overHTTP},
		{"no fail-over", without(failOver), failedOver},
		{"no relay", without(relay), relayed},
		{"no damage", without(damage), damaged},
		{"no last read", without(final), readAtTheEnd},
	})
}
