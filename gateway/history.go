package gateway

import (
	"context"
	"crypto/rand"
	"slices"
	"sync"
	"time"

	"github.com/gopcua/opcua/ua"

	"quorate/gateway/source"
	"quorate/opcua/space"
)

// A source's continuation points of HistoryRead are those of our one session there. Clients get
// random ones in their place, and the source gets back what they leave unused.
const (
	// MaxHistoryPoints bounds those that are held at one source. The oldest makes room.
	MaxHistoryPoints = 100
	// historyPointLife is for how long one waits for its client.
	historyPointLife = time.Minute
	// releaseTimeout bounds the call that gives one back.
	releaseTimeout = 10 * time.Second
)

// historyPoints are the continuation points that a source holds for our clients.
type historyPoints struct {
	mu   sync.Mutex
	list []*historyPoint // oldest first
}

type historyPoint struct {
	token      string
	connection uint64
	node       *ua.HistoryReadValueID // with the source's point
	details    *ua.ExtensionObject
	expiry     *time.Timer
}

func failedHistory(status ua.StatusCode) *ua.HistoryReadResult {
	return &ua.HistoryReadResult{StatusCode: status}
}

// HistoryRead answers a request for nodes of sources (Part 4 §5.11.3).
func (g *Gateway) HistoryRead(ctx context.Context, r *ua.HistoryReadRequest) []*ua.HistoryReadResult {
	node := func(n *ua.HistoryReadValueID) *ua.NodeID { return n.NodeID }
	return scatter(g, r.NodesToRead, node, func(l *link, nodes []*ua.HistoryReadValueID) []*ua.HistoryReadResult {
		if l == nil {
			return slices.Repeat([]*ua.HistoryReadResult{failedHistory(ua.StatusBadNodeIDUnknown)}, len(nodes))
		}
		if g.rawDetails(r) != nil {
			return g.withOwnHistory(ctx, l, r, nodes)
		}
		return l.readHistory(ctx, r, nodes)
	})
}

// readHistory forwards operations. It goes on when the client has given up, so that the points that
// the source makes meanwhile are known, and given back in time.
func (l *link) readHistory(ctx context.Context, r *ua.HistoryReadRequest, nodes []*ua.HistoryReadValueID) []*ua.HistoryReadResult {
	done := make(chan []*ua.HistoryReadResult, 1)
	go func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), historyPointLife)
		defer cancel()
		done <- l.forwardHistory(ctx, r, nodes)
	}()
	select {
	case results := <-done:
		return results
	case <-ctx.Done():
		return slices.Repeat([]*ua.HistoryReadResult{failedHistory(source.StatusOf(ctx.Err()))}, len(nodes))
	}
}

func (l *link) forwardHistory(ctx context.Context, r *ua.HistoryReadRequest, nodes []*ua.HistoryReadValueID) []*ua.HistoryReadResult {
	connection := l.Status().Connections
	results := make([]*ua.HistoryReadResult, len(nodes))
	var asked []*ua.HistoryReadValueID
	var places []int
	for i, n := range nodes {
		if len(n.ContinuationPoint) > 0 {
			p := l.points.take(string(n.ContinuationPoint))
			if p == nil || p.connection != connection || space.KeyOf(p.node.NodeID) != space.KeyOf(n.NodeID) {
				results[i] = failedHistory(ua.StatusBadContinuationPointInvalid)
				continue
			}
			n = p.node
		}
		asked, places = append(asked, n), append(places, i)
	}
	size := min(l.Limits().HistoryRead, l.Limits().HistoryReadEvents)
	for i, result := range inBatches(asked, size, func(batch []*ua.HistoryReadValueID) ([]*ua.HistoryReadResult, error) {
		part := *r
		part.RequestHeader, part.NodesToRead = nil, batch
		response, err := source.Call[*ua.HistoryReadResponse](ctx, l.Source, &part)
		if err != nil {
			return nil, err
		}
		return response.Results, nil
	}, failedHistory) {
		if len(result.ContinuationPoint) > 0 {
			next := *asked[i]
			next.ContinuationPoint = result.ContinuationPoint
			result.ContinuationPoint = l.hold(&historyPoint{connection: connection, node: &next, details: r.HistoryReadDetails})
		}
		results[places[i]] = result
	}
	return results
}

// hold keeps a point of the source, and returns ours for it.
func (l *link) hold(p *historyPoint) []byte {
	p.token = rand.Text()
	l.points.mu.Lock()
	defer l.points.mu.Unlock()
	p.expiry = time.AfterFunc(historyPointLife, func() { l.release(l.points.take(p.token)) })
	if l.points.list = append(l.points.list, p); len(l.points.list) > MaxHistoryPoints {
		oldest := l.points.list[0]
		oldest.expiry.Stop()
		l.points.list = slices.Delete(l.points.list, 0, 1)
		go l.release(oldest)
	}
	return []byte(p.token)
}

// take removes and returns a point, or nil.
func (h *historyPoints) take(token string) *historyPoint {
	h.mu.Lock()
	defer h.mu.Unlock()
	i := slices.IndexFunc(h.list, func(p *historyPoint) bool { return p.token == token })
	if i < 0 {
		return nil
	}
	p := h.list[i]
	p.expiry.Stop()
	h.list = slices.Delete(h.list, i, i+1)
	return p
}

// release gives a point back to the source, unless it is nil or has ended with its session.
func (l *link) release(p *historyPoint) {
	if p == nil || p.connection != l.Status().Connections {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), releaseTimeout)
	defer cancel()
	_, _ = source.Call[*ua.HistoryReadResponse](ctx, l.Source, &ua.HistoryReadRequest{ // There is no other way to try.
		HistoryReadDetails: p.details, ReleaseContinuationPoints: true, NodesToRead: []*ua.HistoryReadValueID{p.node},
	})
}
