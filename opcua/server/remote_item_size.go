package server

import (
	"slices"
	"sync/atomic"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/wire"
)

// Limits of what other servers send, which may be of any size. Bytes are those on the wire.
const (
	// maxQueueBytes bounds an item's queue: it keeps as many values or events as would fit if all were
	// as large as the newest, and at least that one.
	maxQueueBytes = 32 << 20
	// maxSentBytes bounds a subscription's messages that are kept for Republish, but for the newest.
	maxSentBytes = 32 << 20
	// maxMessageBytes is where a message ends, unless one value is larger.
	maxMessageBytes = 1 << 20
	// smallBytes is the size up to which the limits of counts are enough.
	smallBytes = 256
	// valueOverhead and messageOverhead are more than what surrounds a value, and all values.
	valueOverhead, messageOverhead = 40, 1 << 10
)

// bulk is what a subscription keeps for large values and events.
type bulk struct {
	queued atomic.Bool // there have been some
	sent   []sentBytes // under the owner's lock
}

type sentBytes struct {
	sequence uint32
	bytes    int
}

// room is the size of the largest value that a client can ever be sent, and of the largest now.
type room struct{ most, now int }

// widths are the sizes of the built-in types that have one.
var widths = [...]int{
	ua.TypeIDBoolean: 1, ua.TypeIDSByte: 1, ua.TypeIDByte: 1, ua.TypeIDInt16: 2, ua.TypeIDUint16: 2, ua.TypeIDInt32: 4, ua.TypeIDUint32: 4,
	ua.TypeIDInt64: 8, ua.TypeIDUint64: 8, ua.TypeIDFloat: 4, ua.TypeIDDouble: 8, ua.TypeIDDateTime: 8, ua.TypeIDGUID: 16, ua.TypeIDStatusCode: 4,
}

// weigh returns about the size of values, and no less.
func weigh(values ...*ua.Variant) (bytes int) {
	for _, v := range values {
		if bytes += valueOverhead; v == nil || v.Type() == ua.TypeIDNull {
			continue
		}
		if t := int(v.Type()); t < len(widths) && widths[t] > 0 {
			bytes += widths[t]*max(int(v.ArrayLength()), 1) + 4*len(v.ArrayDimensions())
			continue
		}
		switch x := v.Value().(type) {
		case string:
			bytes += len(x)
		case []byte:
			bytes += len(x)
		default:
			encoded, _ := wire.Append(nil, v) // It was decoded, so it can be encoded.
			bytes += len(encoded)
		}
	}
	return bytes
}

// bound makes room in the queue for a value or an event of that size, which is about to be queued.
func (it *item) bound(bytes int) {
	if bytes <= smallBytes {
		return
	}
	s := it.sub
	s.queueMu.Lock()
	defer s.queueMu.Unlock()
	s.bulk.queued.Store(true)
	keep, q, events := max(maxQueueBytes/bytes, 2)-1, &it.queue, &it.happenings
	if t := it.trail; t != nil { // That of a shadow, which takes its size anew with each value.
		t.log.resize(min(keep, t.log.size), true)
		t.events.resize(min(keep, t.log.size), true)
	}
	if n := len(events.list) - keep; n > 0 {
		events.resize(keep, q.discardOldest)
		s.engine.counts.lostEvents.Add(uint64(n))
		s.record.lostEvents += uint32(n)
	}
	if n := q.length - keep; n > 0 {
		size := q.size
		q.resize(keep, q.discardOldest)
		if q.size = size; keep == 1 { // A queue of one marks no loss by itself.
			q.ring[q.head] = overflown(q.ring[q.head])
		}
		s.engine.counts.lostValues.Add(uint64(n))
		s.record.lostValues += uint32(n)
	}
}

// room asks the owner's channel, if there is a reason to. The owner is locked.
func (s *subscription) room() (r room, bounded bool) {
	if !s.bulk.queued.Load() {
		return room{}, false
	}
	session := s.owner.Load().session
	r.most, r.now = session.channel().Room()
	if session.maxResponse > 0 {
		r.most = min(r.most, int(min(session.maxResponse, 1<<30)))
	}
	return room{r.most - messageOverhead, min(r.most, r.now) - messageOverhead}, true
}

// fit returns how many of the waiting values and events go into the next message, at most limit.
// Items whose next one has to wait for the connection go behind the others; held says that only
// those are left. The owner is locked, and queueMu held.
func (s *subscription) fit(limit int, r room) (n int, held bool) {
	var later []*item
	bytes, full, kept, seen := 0, false, 0, 0
	for ; seen < len(s.waiting) && !full; seen++ {
		it := s.waiting[seen]
		if it.due() > 0 && it.sizeAt(0, r.most) > r.now {
			later = append(later, it)
			continue
		}
		s.waiting[kept] = it
		kept++
		for i := 0; i < it.due() && !full; i++ {
			size := it.sizeAt(i, r.most)
			if full = n == limit || n > 0 && bytes+size > min(r.now, maxMessageBytes); !full {
				n, bytes = n+1, bytes+size
			}
		}
	}
	if len(later) > 0 {
		s.waiting = append(slices.Delete(s.waiting, kept, seen), later...)
	}
	s.keepWithin(bytes)
	return n, !full && len(later) > 0
}

// sizeAt returns the size of the i-th value or event that is due. One that is larger than most is
// replaced by a status, or by statuses, for the response with it would be lost as a whole.
func (it *item) sizeAt(i, most int) int {
	if it.remote == nil {
		return smallBytes
	}
	if !it.hears {
		dv := &it.queue.ring[it.queue.at(i)]
		if size := weigh((*dv).Value); size <= most {
			return size
		}
		c := **dv
		c.Value, c.Status = nil, ua.StatusBadEncodingLimitsExceeded
		c.UpdateMask()
		*dv = &c
		return valueOverhead
	}
	q := &it.happenings
	if q.lost && it.queue.discardOldest {
		i--
	}
	if i < 0 || i >= len(q.list) || q.list[i].selected == nil {
		return smallBytes
	}
	h := q.list[i] // It is this item's alone, but its fields are shared.
	if weigh(h.selected...) > most {
		h.selected = slices.Clone(h.selected)
		for field, v := range h.selected {
			if weigh(v) > most/len(h.selected) {
				h.selected[field] = ua.MustVariant(ua.StatusBadEncodingLimitsExceeded)
			}
		}
	}
	return min(weigh(h.selected...), most)
}

// keepWithin drops the oldest messages that are kept for Republish, to make room for the next.
func (s *subscription) keepWithin(next int) {
	if next == 0 {
		return
	}
	b, sum := &s.bulk, next
	b.sent = slices.DeleteFunc(b.sent, func(m sentBytes) bool { return s.find(m.sequence) < 0 })
	for _, m := range slices.Backward(b.sent) {
		if sum += m.bytes; sum > maxSentBytes {
			s.sent = slices.DeleteFunc(s.sent, func(kept *ua.NotificationMessage) bool { return kept.SequenceNumber == m.sequence })
			s.record.discarded++
		}
	}
	b.sent = append(b.sent, sentBytes{s.sequence, next})
}
