package gateway

import (
	"context"
	"slices"
	"sync"

	"github.com/gopcua/opcua/ua"

	"quorate/gateway/source"
	"quorate/opcua/space"
)

// Owns reports whether a key is in a namespace of sources.
func (g *Gateway) Owns(k space.Key) bool { return k.Namespace() >= FirstIndex }

// Holder returns the id of the source that has a namespace, empty if none of this set has.
func (g *Gateway) Holder(namespace uint16) string {
	if l := g.route(namespace); l != nil {
		return l.settings.GetId()
	}
	return ""
}

// Cached returns a monitored value that is at most maxAge milliseconds old, or nil.
func (g *Gateway) Cached(node *ua.ReadValueID, maxAge float64) *ua.DataValue {
	return g.cached(node, maxAge)
}

// Read reads attributes at the sources, with both timestamps. There is a value for each node, which
// must not be modified: failures are statuses. Rights are those of the gateway's user at the source.
func (g *Gateway) Read(ctx context.Context, maxAge float64, nodes []*ua.ReadValueID) []*ua.DataValue {
	return scatter(g, nodes, func(n *ua.ReadValueID) *ua.NodeID { return n.NodeID }, func(l *link, nodes []*ua.ReadValueID) []*ua.DataValue {
		if l == nil {
			return slices.Repeat([]*ua.DataValue{{EncodingMask: ua.DataValueStatusCode, Status: ua.StatusBadNodeIDUnknown}}, len(nodes))
		}
		values := l.Read(ctx, maxAge, nodes)
		for i, dv := range values {
			values[i] = g.asShown(l, nodes[i], g.qualified(nodes[i], dv))
		}
		return values
	})
}

// asShown changes what a source says can be done with a node to what can be done through the gateway.
func (g *Gateway) asShown(l *link, n *ua.ReadValueID, dv *ua.DataValue) *ua.DataValue {
	if n.AttributeID == ua.AttributeIDValue || dv.Value == nil {
		return dv
	}
	readOnly := l.settings.GetWrites() == "off"
	value := dv.Value.Value()
	switch level, isLevel := value.(byte); {
	case isLevel && (n.AttributeID == ua.AttributeIDAccessLevel || n.AttributeID == ua.AttributeIDUserAccessLevel):
		if readOnly && n.AttributeID == ua.AttributeIDUserAccessLevel {
			level &^= byte(ua.AccessLevelTypeCurrentWrite | ua.AccessLevelTypeStatusWrite | ua.AccessLevelTypeTimestampWrite)
		}
		if g.cfg.History != nil && level&byte(ua.AccessLevelTypeCurrentRead) != 0 {
			level |= byte(ua.AccessLevelTypeHistoryRead)
		}
		value = level
	case n.AttributeID == ua.AttributeIDAccessLevelEx && g.cfg.History != nil:
		if wide, ok := value.(uint32); ok && wide&uint32(ua.AccessLevelTypeCurrentRead) != 0 {
			value = wide | uint32(ua.AccessLevelTypeHistoryRead)
		}
	case n.AttributeID == ua.AttributeIDHistorizing && g.cfg.History != nil && g.cfg.History.Keeps(space.KeyOf(n.NodeID)):
		value = true
	case n.AttributeID == ua.AttributeIDUserExecutable && readOnly:
		value = false
	default:
		return dv
	}
	shown := *dv
	shown.Value = ua.MustVariant(value)
	return &shown
}

// scatter gives each source its operations, all sources at once, and returns the results in the
// order of the operations. Those on nodes of no source go to a nil link.
func scatter[Op, Result any](g *Gateway, ops []Op, node func(Op) *ua.NodeID, do func(*link, []Op) []Result) []Result {
	type share struct {
		link   *link
		ops    []Op
		places []int
	}
	var shares []*share
	for i, op := range ops {
		l := g.route(space.KeyOf(node(op)).Namespace())
		at := slices.IndexFunc(shares, func(s *share) bool { return s.link == l })
		if at < 0 {
			at, shares = len(shares), append(shares, &share{link: l})
		}
		shares[at].ops, shares[at].places = append(shares[at].ops, op), append(shares[at].places, i)
	}
	if len(shares) == 1 {
		return do(shares[0].link, ops)
	}
	results := make([]Result, len(ops))
	var running sync.WaitGroup
	for _, s := range shares {
		running.Go(func() {
			for i, result := range do(s.link, s.ops) {
				results[s.places[i]] = result
			}
		})
	}
	running.Wait()
	return results
}

// inBatches returns what ask gives for at most size operations at a time. Where it fails, or has
// not one result for each operation, they all get the result of failed.
func inBatches[Op, Result any](ops []Op, size int, ask func([]Op) ([]Result, error), failed func(ua.StatusCode) Result) []Result {
	results := make([]Result, 0, len(ops))
	for len(results) < len(ops) {
		batch := ops[len(results):min(len(results)+size, len(ops))]
		got, err := ask(batch)
		if err == nil && len(got) != len(batch) {
			err = ua.StatusBadUnknownResponse
		}
		switch status := source.StatusOf(err); {
		case err == nil:
			results = append(results, got...)
		case len(batch) > 1 && tooMuch(status):
			size = len(batch) / 2
		default:
			for range batch {
				results = append(results, failed(status))
			}
		}
	}
	return results
}

// tooMuch reports whether a request that failed may succeed in smaller parts.
func tooMuch(status ua.StatusCode) bool {
	return status == ua.StatusBadTooManyOperations || status == ua.StatusBadResponseTooLarge || status == ua.StatusBadEncodingLimitsExceeded
}
