package server

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gopcua/opcua/ua"
)

// subscription is a subscription and its state machine (Part 4 §5.14.1.2). It lives on the timers of the schedule and has no
// goroutine. All fields but the last two groups are under the lock of their owner, which lock takes.
type subscription struct {
	id     uint32
	engine *engine
	owner  atomic.Pointer[publisher] // changes with both owners locked
	timer  timer
	ended  bool

	interval  time.Duration
	next      time.Duration // when the next publishing cycle is due
	keepAlive uint32        // cycles without a message after which one is sent
	lifetime  uint32        // cycles without a sign of the client after which the subscription ends
	limit     int           // values per message
	priority  uint8
	enabled   bool
	bulk      bulk

	keepAliveLeft uint32
	lifetimeLeft  uint32
	signs         uint64 // of the owner, as the last cycle saw them
	late          bool   // has a message to send, and waits for a Publish request
	sequence      uint32
	sent          []*ua.NotificationMessage // that are not acknowledged, oldest first
	items         map[uint32]*item
	record        subscriptionRecord
	copy          *mirrored // nil unless other servers have it too

	applying sync.Mutex // keeps a transfer out of a shadow's change; taken before the owner's lock

	queueMu   sync.Mutex // a leaf, held for moments only: whoever changes a value takes it
	waiting   []*item    // those that have values to report
	toldAudit bool       // an audit event may be in a queue, or in sent
	shadowed  bool       // it is a shadow: what comes goes to the items' trails
	marking   bool       // the client may have what is sent, which is marked for it
}

// lock locks the owner, and returns it.
func (s *subscription) lock() *publisher {
	for {
		p := s.owner.Load()
		p.mu.Lock()
		if s.owner.Load() == p {
			return p
		}
		p.mu.Unlock() // It was transferred while we waited.
	}
}

// cycle is one publishing cycle.
func (s *subscription) cycle(now time.Duration) {
	p := s.lock()
	defer p.mu.Unlock()
	if s.ended || now < s.next {
		return
	}
	if s.isShadow() {
		s.linger(now)
		return
	}
	if s.copy != nil && s.copy.settle != 0 && now >= s.copy.settle {
		s.settled()
	}
	s.next = after(s.next, s.interval, now)
	p.dropTimedOut(now)
	if s.signs != p.signs {
		s.signs = p.signs
		s.alive()
	}
	if len(p.parked) > 0 {
		s.alive()
	} else if s.lifetimeLeft--; s.lifetimeLeft == 0 {
		p.expire(s)
		return
	}
	p.engine.schedule.set(&s.timer, s.next)
	if s.late {
		return
	}
	s.keepAliveLeft--
	if !s.enabled || !s.pending() {
		if s.keepAliveLeft > 0 {
			return
		}
	}
	if len(p.parked) == 0 {
		s.record.wereLate++
	}
	s.late = true
	p.late = append(p.late, s)
	p.serveLate()
}

// message makes the next message: values if there are some, else a keep-alive, which has the sequence number of the
// message after it (Part 4 §5.14.1.1). more reports whether values are left for another message.
// msg is nil while the message waits for other servers.
func (s *subscription) message(now time.Time) (msg *ua.NotificationMessage, more bool) {
	if s.copy != nil {
		return s.mirroredMessage(now)
	}
	if msg, _, more = s.compose(now); len(msg.NotificationData) > 0 {
		s.remember(msg)
	}
	return msg, more
}

// compose takes what is due from the queues, and makes a message of it.
func (s *subscription) compose(now time.Time) (msg *ua.NotificationMessage, d drained, more bool) {
	s.keepAliveLeft = s.keepAlive
	s.record.published++
	m := &draft{message: ua.NotificationMessage{SequenceNumber: s.sequence, PublishTime: now}}
	msg = &m.message
	if !s.enabled {
		return msg, d, false
	}
	s.refresh()
	d, more = s.drain(s.limit, m)
	msg.NotificationData = d.notifications(s.engine, m)
	if len(msg.NotificationData) == 0 {
		return msg, d, false
	}
	s.record.values += uint32(len(d.values))
	s.record.events += uint32(len(d.events))
	return msg, d, more
}

// remember keeps a message for Republish and takes its sequence number.
func (s *subscription) remember(msg *ua.NotificationMessage) {
	s.sequence = following(s.sequence)
	if len(s.sent) == s.engine.limits.MaxUnacknowledged {
		s.sent = slices.Delete(s.sent, 0, 1)
		s.record.discarded++
	}
	s.sent = append(s.sent, msg)
}

// acknowledge forgets a message.
func (s *subscription) acknowledge(sequence uint32) ua.StatusCode {
	if s.copy != nil && s.copy.arrival != nil {
		s.expects(following(sequence))
	}
	i := s.find(sequence)
	if i < 0 {
		return ua.StatusBadSequenceNumberUnknown
	}
	s.sent = slices.Delete(s.sent, i, i+1)
	if s.isOriginal() {
		s.tellPeers(&record{Kind: recordAcks, Numbers: []uint32{sequence}}, nil)
	}
	return ua.StatusOK
}

func (s *subscription) find(sequence uint32) int {
	return slices.IndexFunc(s.sent, func(m *ua.NotificationMessage) bool { return m.SequenceNumber == sequence })
}

// available lists the messages that Republish can give, nil if there are none. It appends to list, which is empty.
func (s *subscription) available(list []uint32) []uint32 {
	if len(s.sent) == 0 {
		return nil
	}
	for _, m := range s.sent {
		list = append(list, m.SequenceNumber)
	}
	return list
}

// alive notes a sign of the client.
func (s *subscription) alive() { s.lifetimeLeft = s.lifetime }
