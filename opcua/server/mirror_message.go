package server

import (
	"slices"
	"time"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/wire"
)

// heldMessage is a message that waits for the peers. It has taken neither a Publish request nor its
// sequence number yet, and Republish doesn't know it. A subscription has one at most.
type heldMessage struct {
	message  *ua.NotificationMessage
	receipts []receipt
	made     time.Duration
	free     bool // its wait is over
}

// mirroredMessage is message for a subscription that has shadows. It returns nil while the message
// is held; reconsider then puts the subscription among the late ones again.
func (s *subscription) mirroredMessage(now time.Time) (msg *ua.NotificationMessage, more bool) {
	c := s.copy
	if c.held == nil {
		if c.arrival != nil && s.enabled {
			s.arrive()
		}
		s.flush()
		var d drained
		if msg, d, more = s.compose(now); len(msg.NotificationData) == 0 {
			s.noteQuiet(s.sequence)
			return msg, false
		}
		if len(c.known) == 0 {
			s.remember(msg)
			return msg, more
		}
		s.hold(msg, &d)
	}
	if !s.free() {
		return nil, false
	}
	msg, c.held = c.held.message, nil
	s.remember(msg)
	return msg, s.enabled && s.pending()
}

// hold posts a message to the peers. Its parts are encoded here, for them and for the client.
func (s *subscription) hold(made *ua.NotificationMessage, d *drained) {
	msg := &ua.NotificationMessage{SequenceNumber: made.SequenceNumber, PublishTime: made.PublishTime}
	for _, part := range made.NotificationData {
		if body, err := wire.Append(nil, part.Value); err == nil { // Else those who send it tell of it.
			part = extension(part.TypeID, wire.Raw(body))
		}
		msg.NotificationData = append(msg.NotificationData, part)
	}
	r := messageRecord{Message: msg, Values: d.items, AfterKeepAlive: slices.Contains(s.copy.quiet, msg.SequenceNumber)}
	for _, t := range d.events {
		r.Events = append(r.Events, t.item)
		r.Audit = r.Audit || t.event != nil && t.event.audit
	}
	receipts := s.tellPeers(&record{Kind: recordMessage, Messages: []messageRecord{r}}, s)
	s.copy.held = &heldMessage{message: msg, receipts: receipts, made: s.engine.schedule.now()}
}

// free reports whether the held message may go. If not, the timer asks again.
func (s *subscription) free() bool {
	h, schedule := s.copy.held, s.engine.schedule
	if h.free = h.free || s.engine.mirror.mayGo(h.receipts, h.made, s.patience()); !h.free && !s.copy.changed {
		schedule.set(&s.copy.timer, max(h.made+shortPatience, schedule.now()+patiencePoll))
	}
	return h.free
}

// reconsider sends the held message, if there is one that may go now.
func (s *subscription) reconsider() {
	if s.copy.held == nil || !s.free() {
		return
	}
	p := s.owner.Load()
	if s.late = true; !slices.Contains(p.late, s) {
		p.late = append(p.late, s)
	}
	p.serveLate()
}

// noteQuiet notes that a keep-alive has had a sequence number, and forgets those that don't matter.
func (s *subscription) noteQuiet(sequence uint32) {
	s.copy.quiet = append(slices.DeleteFunc(s.copy.quiet, func(n uint32) bool { return n == sequence || s.find(n) < 0 }), sequence)
}

// following returns the sequence number after n, which wraps around to 1 (Part 4 §5.14.1.1).
func following(n uint32) uint32 { return max(n+1, 1) }
