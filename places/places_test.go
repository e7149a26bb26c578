package places

import (
	"errors"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
)

// line is a connection from an address, which loopback does not have many of on every system.
type line struct {
	net.Conn
	from   string
	closed bool
}

func (l *line) RemoteAddr() net.Addr {
	return &net.TCPAddr{IP: net.ParseIP("192.0.2." + l.from), Port: 1}
}

func (l *line) Read(b []byte) (int, error) { return len(b), nil }

func (l *line) Close() error {
	l.closed = true
	return nil
}

// play opens connections, each written ADDRESS[:IDENTITY[:busy]], and returns the numbers of those
// that were closed.
func play(t *testing.T, limits Limits, script string) (closed []int, stats Stats) {
	t.Helper()
	table := NewTable(limits)
	var all []*Place
	for word := range strings.FieldsSeq(script) {
		parts := strings.Split(word, ":")
		l := &line{from: parts[0]}
		p := table.Admit(l)
		if len(parts) > 1 && p.Identify(parts[1]) == l.closed {
			t.Errorf("%s is told otherwise than that it is closed: %t", word, l.closed)
		}
		if len(parts) > 2 {
			p.Begin()
		}
		all = append(all, p)
	}
	stats = table.Stats()
	for i, p := range all {
		if p.conn.(*line).closed {
			closed = append(closed, i)
		}
		p.Leave()
	}
	if len(table.addresses)+len(table.identities)+table.known.Len()+table.strangers.Len() > 0 {
		t.Errorf("left behind: %v, %v, %+v", table.addresses, table.identities, table.Stats())
	}
	return closed, stats
}

func TestWhoMakesRoom(t *testing.T) {
	for name, c := range map[string]struct {
		limits Limits
		script string
		closed []int
		reason Reason
	}{
		"one fleet may have all":             {Limits{Connections: 3}, "1:a 1:a 1:a", nil, Connections},
		"the oldest stranger":                {Limits{Strangers: 2}, "1:a 1 2 3", []int{1}, Strangers},
		"a flood pushes out itself":          {Limits{Strangers: 3}, "1 2 2 2 2", []int{1, 2}, Strangers},
		"strangers of an address":            {Limits{StrangersPerAddress: 1}, "1 2:a 2 2", []int{2}, StrangersPerAddress},
		"strangers push out no identity":     {Limits{Connections: 1}, "1:a" + strings.Repeat(" 2", Spare+1), []int{1}, Connections},
		"an idle one of who has most":        {Limits{Connections: 4}, "1:b 1:a:busy 1:a 1:a 1:c", []int{2}, Connections},
		"a busy one of who has more":         {Limits{Connections: 3}, "1:b 1:a:busy 1:a:busy 1:c", []int{1}, Connections},
		"who has most pays himself":          {Limits{Connections: 3}, "1:b 1:a 1:a 1:a", []int{1}, Connections},
		"and is refused if all his are busy": {Limits{Connections: 3}, "1:b 1:a:busy 1:a:busy 1:a", []int{3}, Connections},
		"of one identity, the larger host":   {Limits{Connections: 3}, "1:a:busy 2:a:busy 2:a:busy 3:a", []int{1}, Connections},
		"of equals, an idle one":             {Limits{Connections: 2}, "1:a:busy 2:b 3:c", []int{1}, Connections},
		"of an address":                      {Limits{PerAddress: 2}, "2:a 1:a:busy 1:a:busy 1:member", []int{1}, PerAddress},
		"of an identity":                     {Limits{PerIdentity: 2}, "1:b 1:a 2:a 3:a", []int{1}, PerIdentity},
	} {
		t.Run(name, func(t *testing.T) {
			closed, stats := play(t, c.limits, c.script)
			if !slices.Equal(closed, c.closed) || stats.Closed[c.reason] != uint64(len(c.closed)) {
				t.Errorf("closed %v, want %v; counted %v", closed, c.closed, stats.Closed)
			}
		})
	}
}

func TestTheLongestUnusedGoesFirst(t *testing.T) {
	table := NewTable(Limits{Connections: 2})
	open := func() *Place {
		p := table.Admit(&line{from: "1"})
		p.Identify("a")
		return p
	}
	older, newer := open(), open()
	older.Begin()
	older.End()
	open()
	if _, stays := older.Identity(); !stays || newer.Identify("a") {
		t.Error("the one that was used last had to go")
	}
}

func TestStrangersAreReadOnlySoFar(t *testing.T) {
	table := NewTable(Limits{})
	for _, known := range []bool{false, true} {
		l := &line{from: "1"}
		conn := &Conn{Conn: l, Place: table.Admit(l)}
		if known {
			conn.Identify("a")
		}
		n, err := io.CopyN(io.Discard, conn, 2*MaxStrangerBytes)
		if known && err != nil || !known && (n != MaxStrangerBytes || !errors.Is(err, errStrangerBytes) || !l.closed) {
			t.Errorf("known: %t; read %d, %v", known, n, err)
		}
	}
	if stats := table.Stats(); stats.Closed[StrangerBytes] != 1 || stats.Strangers != 0 {
		t.Errorf("%+v", stats)
	}
}
