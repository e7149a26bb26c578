// Package lan is a network for tests and benchmarks: hosts, each a network namespace, on a bridge in
// another. The namespaces have no names, change nothing of the machine's own, and go with the last
// process that uses them.
package lan
