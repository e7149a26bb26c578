package history

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"math"
	"slices"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/space"
)

// Limits of a page. One that reaches them has a continuation point.
const (
	MaxPageValues = 10_000
	// MaxPageBytes bounds its encoded values, but for the first.
	MaxPageBytes = 1 << 20
)

// pointPrefix begins a continuation point. The time at which the next page begins follows, so a
// point costs the store nothing, and is good at the other servers of the set too.
const pointPrefix = "qh1:"

// IsPoint reports whether a continuation point has the form of a store's.
func IsPoint(point []byte) bool {
	return len(point) == len(pointPrefix)+8 && bytes.HasPrefix(point, []byte(pointPrefix))
}

// Page is a part of a node's values.
type Page struct {
	Values []*ua.DataValue // with both timestamps
	Next   []byte          // the continuation point, nil at the end
	Bytes  int             // of the encoded values
}

// scan collects a page. Its times are negated if it goes backward, so that they always ascend.
type scan struct {
	sign       int64
	from, to   int64 // from is in the range, to is not
	most       int
	found      []record
	cut        int64   // what is from here on is for later pages; to if nothing is
	early, end *record // the last before the range, and the first after it
}

// Read returns a page of raw values as Part 11 §6.5.3.2 says, of at most limit values. Of values with
// the same timestamp it gives the one that came last. point is empty, or that of the page before.
func (s *Store) Read(ctx context.Context, node space.Key, d *ua.ReadRawModifiedDetails, point []byte, limit int) (Page, ua.StatusCode) {
	c, status := newScan(d, point, limit)
	if status != ua.StatusOK {
		return Page{}, status
	}
	sh := s.shardOf(node)
	s.mu.RLock()
	segments := s.segments
	sh.mu.Lock()
	var open []byte
	if r := sh.series[node]; r != nil {
		open = r.run // It is only appended to.
	}
	sh.mu.Unlock()
	s.mu.RUnlock()
	label, hash := labelOf(node)
	for _, seg := range segments {
		if ctx.Err() != nil {
			return Page{}, ua.StatusBadTimeout
		}
		c.take(s.recordsIn(seg, label, hash))
	}
	c.take(open)
	page := c.page(d.ReturnBounds, len(point) == 0)
	if len(page.Values) == 0 {
		return page, ua.StatusGoodNoData
	}
	return page, ua.StatusOK
}

// never is the end of a range that has none. It can be negated, and added to.
const never = math.MaxInt64 / 2

func newScan(d *ua.ReadRawModifiedDetails, point []byte, limit int) (*scan, ua.StatusCode) {
	// Clients say "no time" by the earliest that OPC UA has, in 1601.
	hasStart, hasEnd := d.StartTime.Year() > 1601, d.EndTime.Year() > 1601
	start, end := ticksOf(d.StartTime), ticksOf(d.EndTime)
	c := &scan{sign: 1, from: start, to: end, most: max(min(limit, MaxPageValues), 1)}
	switch {
	case !hasStart && !hasEnd, (!hasStart || !hasEnd) && d.NumValuesPerNode == 0:
		return nil, ua.StatusBadHistoryOperationInvalid
	case !hasEnd:
		c.to = never
	case !hasStart:
		c.sign, c.from, c.to = -1, -end, never
	case end < start:
		c.sign, c.from, c.to = -1, -start, -end
	case end == start:
		c.to++
	}
	if d.NumValuesPerNode > 0 {
		c.most = int(min(uint32(c.most), d.NumValuesPerNode))
	}
	if len(point) > 0 {
		if !IsPoint(point) {
			return nil, ua.StatusBadContinuationPointInvalid
		}
		c.from = min(max(c.from, int64(binary.BigEndian.Uint64(point[len(pointPrefix):]))), c.to)
	}
	c.cut = c.to
	return c, ua.StatusOK
}

// take looks at a run, which is newer than those before it, and keeps what may be on the page.
func (c *scan) take(run []byte) {
	if len(run) == 0 {
		return
	}
	var early, end record
	var hasEarly, hasEnd bool
	eachRecord(run, func(r record) {
		switch r.at *= c.sign; {
		case r.at < c.from:
			if !hasEarly || r.at >= early.at {
				early, hasEarly = r, true
			}
		case r.at >= c.to:
			if !hasEnd || r.at <= end.at {
				end, hasEnd = r, true
			}
		case r.at < c.cut:
			c.found = append(c.found, r)
		}
	})
	if hasEarly && (c.early == nil || early.at >= c.early.at) {
		c.early = &early
	}
	if hasEnd && (c.end == nil || end.at <= c.end.at) {
		c.end = &end
	}
	slices.SortStableFunc(c.found, func(a, b record) int { return cmp.Compare(a.at, b.at) })
	var kept []record
	size := 0
	for i, r := range c.found {
		if i+1 < len(c.found) && c.found[i+1].at == r.at {
			continue
		}
		if size += len(r.value); len(kept) == c.most || size > MaxPageBytes {
			c.cut = r.at
			break
		}
		r.value = bytes.Clone(r.value) // So that it doesn't keep the whole run.
		kept = append(kept, r)
	}
	c.found = kept
}

// page makes the page. A bound is the value at the edge of the range, or the nearest outside of it
// (Part 11 §4.4), and counts as one of the page's values.
func (c *scan) page(bounds, first bool) Page {
	bound := func(r *record, edge int64) record {
		if r != nil {
			return *r
		}
		return record{at: edge, server: edge * c.sign, status: ua.StatusBadBoundNotFound}
	}
	records, more := c.found, c.cut < c.to
	if bounds && first && (len(records) == 0 || records[0].at != c.from) {
		records = slices.Insert(records, 0, bound(c.early, c.from))
	}
	if bounds && !more && c.to != never {
		records = append(records, bound(c.end, c.to))
	}
	if len(records) > c.most {
		c.cut, records, more = min(records[c.most].at, c.cut), records[:c.most], true
	}
	var page Page
	for _, r := range records {
		r.at *= c.sign
		page.Values, page.Bytes = append(page.Values, r.dataValue()), page.Bytes+len(r.value)
	}
	if more {
		page.Next = binary.BigEndian.AppendUint64([]byte(pointPrefix), uint64(c.cut))
	}
	return page
}
