package node

import "quorate/places"

// maxPendingConnections bounds the connections to the raft port that have not yet shown whose they
// are. When there are too many the oldest has to go, of the address that has most of them if there
// is one: so neither silent connections nor a flood of new ones keep out a member whose line is long.
const maxPendingConnections = 256

// pendingRejected is how many of them had to go.
func (t *NetTransport) pendingRejected() uint64 { return t.pending.Stats().Closed[places.Strangers] }
