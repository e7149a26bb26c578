// Package blind shows what a client that knows nothing of redundancy sees of a fail-over, for tests
// and benchmarks, on Linux and as root.
//
// A [Site] is a network of its own with three members, of which m1 is the Primary and m2 the Backup
// of a set with an address; a node-opcua source whose tags count up; and two clients of node-opcua
// that have the address as their one URL. [Site.Round] does something to the Primary and measures
// the gap, and [Site.Tally] says what was missing or came twice.
package blind
