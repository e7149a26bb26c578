package gateway

import (
	"context"
	"slices"
	"time"

	"github.com/gopcua/opcua/ua"

	"quorate/gateway/history"
	"quorate/opcua/space"
)

// Limits of the own history in one response. Nodes beyond them get one value and a continuation
// point.
const (
	maxHistoryValues = 100_000
	maxHistoryBytes  = 8 << 20
)

// noHistory are the ways in which sources say that they have none, or that nobody knows.
var noHistory = []ua.StatusCode{
	ua.StatusBadHistoryOperationUnsupported, ua.StatusBadHistoryOperationInvalid, ua.StatusBadNotReadable, ua.StatusBadServiceUnsupported,
	ua.StatusBadNotSupported, ua.StatusBadNotImplemented, ua.StatusBadNoCommunication,
}

// rawDetails returns those of a request that the own history can answer, or nil.
func (g *Gateway) rawDetails(r *ua.HistoryReadRequest) *ua.ReadRawModifiedDetails {
	if g.cfg.History == nil || r.HistoryReadDetails == nil {
		return nil
	}
	if d, ok := r.HistoryReadDetails.Value.(*ua.ReadRawModifiedDetails); ok && !d.IsReadModified {
		return d
	}
	return nil
}

// withOwnHistory answers operations by their source, and by the member's own history where that
// has none or is lost. A read that began in the own history stays there.
func (g *Gateway) withOwnHistory(ctx context.Context, l *link, r *ua.HistoryReadRequest, nodes []*ua.HistoryReadValueID) []*ua.HistoryReadResult {
	isOwn := func(n *ua.HistoryReadValueID) bool { return history.IsPoint(n.ContinuationPoint) }
	forwarded := l.readHistory(ctx, r, slices.DeleteFunc(slices.Clone(nodes), isOwn))
	results := make([]*ua.HistoryReadResult, len(nodes))
	values, size := maxHistoryValues, maxHistoryBytes
	for i, n := range nodes {
		if !isOwn(n) {
			results[i], forwarded = forwarded[0], forwarded[1:]
			if len(n.ContinuationPoint) > 0 || !slices.Contains(noHistory, results[i].StatusCode) {
				continue
			}
		}
		if r.ReleaseContinuationPoints {
			results[i] = &ua.HistoryReadResult{}
			continue
		}
		if size <= 0 {
			values = 0
		}
		page, status := g.cfg.History.Read(ctx, space.KeyOf(n.NodeID), g.rawDetails(r), n.ContinuationPoint, values)
		values, size = values-len(page.Values), size-page.Bytes
		// Of a lost source's node that was not monitored, nothing is known: not that it has no data.
		if results[i] == nil || results[i].StatusCode != ua.StatusBadNoCommunication || slices.ContainsFunc(page.Values, wasKept) {
			results[i] = historyResult(page, status, n.IndexRange, r.TimestampsToReturn)
		}
	}
	return results
}

func wasKept(dv *ua.DataValue) bool { return dv.Status != ua.StatusBadBoundNotFound }

func historyResult(page history.Page, status ua.StatusCode, indexRange string, timestamps ua.TimestampsToReturn) *ua.HistoryReadResult {
	if _, ok := space.ParseRange(indexRange); !ok && indexRange != "" {
		status = ua.StatusBadIndexRangeInvalid
	} else if timestamps == ua.TimestampsToReturnNeither {
		status = ua.StatusBadTimestampsToReturnInvalid // Part 4 §5.11.3.2.
	}
	if isBad(status) {
		return failedHistory(status)
	}
	for i, dv := range page.Values {
		dv = partOf(dv, indexRange)
		space.Stamp(dv, time.Time{}, timestamps)
		dv.UpdateMask()
		page.Values[i] = dv
	}
	return &ua.HistoryReadResult{StatusCode: status, ContinuationPoint: page.Next, HistoryData: ua.NewExtensionObject(&ua.HistoryData{DataValues: page.Values})}
}
