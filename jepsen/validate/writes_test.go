package validate

import "testing"

// TestWrites: m1 writes 1, m2 writes 2, and m1 writes 3 over a new connection.
func TestWrites(t *testing.T) {
	const first = `op w 1 3 write write R ok 1 -
		mark 2 landed a:1 m1 1
		op w 4 6 write write R ok 2 -
		mark 5 landed b:1 m2 2
		`
	const well = first + `op w 7 9 write write R ok 3 -
		mark 8 landed a:2 m1 3
		`
	run1(t, writes(), []past1{
		{"well", well, ""},
		{"unknown fates", well + "op w 10 11 write write R unknown 4 -\nop w 12 13 write write R unknown 5 -\nmark 14 landed a:2 m1 5", ""},
		{"the former holder's", well + "op w 10 12 write write R unknown 4 -\nmark 11 landed b:1 m2 4", "from m2 (b:1), after m1 had written"},
		{"one of an earlier term", well + "op w 1 2 write write R unknown 4 -\nmark 11 landed a:1 m1 4", "from m1 (a:1), after m2 had written"},
		{"twice", well + "mark 8.5 landed a:2 m1 3", "landed twice"},
		{"Good and lost", well + "op w 10 12 write write R ok 4 -", "had not landed"},
		{"Good too soon", well + "op w 10 12 write write R ok 4 -\nmark 13 landed a:2 m1 4", "had not landed"},
		{"refused and landed", well + "op w 10 12 write write R failed 4 -\nmark 11 landed a:2 m1 4", "landed, though"},
		{"nobody's", well + "mark 11 landed a:2 m1 4", "nobody wrote"},
		{"few hand-overs", first, "fewer than"},
		{"nothing forwarded", "op w 1 3 write write R ok 1 -\nmark 2 landed a:1 - 1", "no write was passed on"},
	})
}
