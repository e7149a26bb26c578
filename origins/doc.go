// Package origins is a member's data plane: one tree of files over all origins, read through their
// failures. It is handed the registry (Tree.Apply), and needs neither the log nor a leader.
//
// A read goes this way: route.go orders the origins that could hold the path, by health.go. Each is
// asked what it has (lookup.go), and resolve.go picks a replica and pins its version (version.go).
// file.go copies chunks from the cache, and fetch.go gets the others from any replica of that
// version. digest.go holds replicas to pins and checksums. Directories go the same way through
// listing.go and list.go, on which watch.go and keep.go stand.
//
// All that is cached is filed under the origin that it came from. So the right to an origin is the
// right to its cached bytes, and they go when it goes.
//
// Time is that of package time; the tests run in synctest bubbles.
package origins
