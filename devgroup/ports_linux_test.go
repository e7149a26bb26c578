package devgroup

import (
	"os"
	"slices"
	"strings"
	"testing"
)

// The columns of the table of ports, after the port's name.
const (
	whoConnects = iota
	whatIsAsked
	whatHeCanDo
	whenItEnds
	portColumns
)

// portRow is a row of that table, with the cells that its check has not quoted yet.
type portRow struct {
	*testing.T
	cells, unquoted []string
}

// says quotes a cell, before the lines that check it. Words that no check quotes fail the test.
func (r *portRow) says(column int, words string) {
	r.Helper()
	if !strings.Contains(r.cells[column], words) {
		r.Errorf("the document says %q, and the test checks %q", r.cells[column], words)
	}
	r.unquoted[column] = strings.Replace(r.unquoted[column], words, "", 1)
}

// portRows reads the first table of docs/security.md.
func portRows(t *testing.T) map[string][]string {
	text, err := os.ReadFile("../docs/security.md")
	noError(t, err)
	rows := map[string][]string{}
	_, table, _ := strings.Cut(string(text), "--- |\n")
	table, _, _ = strings.Cut(table, "\n\n")
	for line := range strings.SplitSeq(table, "\n") {
		cells := strings.Split(strings.Trim(line, "| "), " | ")
		if len(cells) != 1+portColumns || rows[cells[0]] != nil {
			t.Fatalf("%q is no row of the table of ports, or a second one of its port", line)
		}
		rows[cells[0]] = cells[1:]
	}
	return rows
}

// TestPortsAreAsDocumented holds real members to each row of the table of ports. It must not run
// beside other tests: the threads that it ends would take their members along.
func TestPortsAreAsDocumented(t *testing.T) {
	rows, site, dev := portRows(t), &securedSite{t: t}, &devSite{t: t}
	for _, c := range []struct {
		port  string
		check func(*portRow)
	}{
		{"gRPC", site.checkGRPC},
		{"HTTP", site.checkHTTP},
		{"OPC UA", site.checkOPCUA},
		{"a set's address", site.checkAddress},
		{"raft, TCP", site.checkRaft},
		{"raft, UDP", site.checkFarewell}, // It kills a member, so it is the last of that site.
		{"`dev`: raft, gRPC, HTTP", dev.checkPlainPorts},
		{"`dev`: OPC UA", dev.checkOPCUA},
	} {
		cells, documented := rows[c.port]
		if delete(rows, c.port); !documented {
			t.Errorf("the table has no row %q", c.port)
			continue
		}
		t.Run(c.port, func(t *testing.T) {
			row := &portRow{t, cells, slices.Clone(cells)}
			c.check(row)
			for _, rest := range row.unquoted {
				if strings.Trim(rest, " .,;:") != "" {
					t.Errorf("nothing checks %q", rest)
				}
			}
		})
	}
	for port := range rows {
		t.Errorf("nothing checks the row %q", port)
	}
}

func noError(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
