package server

import (
	"slices"
	"time"

	"github.com/gopcua/opcua/ua"
)

// arrival is the time from the transfer of a mirrored subscription to its first message, in which
// the client shows how far it has got.
type arrival struct {
	shadow  bool // it was one
	initial bool // every item is to send a value
	doubt   bool // the client may have messages that this server knows nothing of
	asked   bool // for Republish
}

// moved is the end of a transfer for a subscription that is mirrored. A shadow becomes the original.
// The new owner is locked.
func (s *subscription) moved(initialValues bool) {
	e, c := s.engine, s.copy
	c.Epoch = max(c.Epoch+1, uint64(e.wall().UnixMilli()))
	if c.shadow == nil {
		if c.arrival == nil && c.held == nil {
			c.arrival = &arrival{}
		}
		s.touch(nil)
		if initialValues {
			s.resend()
		}
		return
	}
	now := e.schedule.now()
	c.shadow, c.arrival, c.settle = nil, &arrival{shadow: true, initial: initialValues, doubt: true}, now+maxLag
	e.mirror.takeovers.Add(1)
	s.queueMu.Lock()
	s.shadowed = false
	for _, reporting := range []bool{false, true} { // What is triggered comes before its trigger.
		for _, it := range s.items {
			if it.trail != nil && (it.mode == ua.MonitoringModeReporting) == reporting {
				it.takeOver(now)
			}
		}
	}
	s.queueMu.Unlock()
	s.touch(nil)
	s.next = now
	e.schedule.set(&s.timer, now)
}

func (it *item) takeOver(now time.Duration) {
	t := it.trail
	if it.remote != nil {
		t.forgive(now)
		it.catchUp(false)
		return
	}
	// A node of the server itself has another past here than there.
	if it.trail = nil; t.last != nil && (it.told == nil || !alike(t.last, it.told)) {
		it.enqueue(t.last)
	}
}

// arrive ends the arrival. Whatever the client may have already is marked as an overflow is: there
// may be a gap or an overlap before it.
func (s *subscription) arrive() {
	a := s.copy.arrival
	s.copy.arrival = nil
	s.queueMu.Lock()
	defer s.queueMu.Unlock()
	for _, it := range s.items {
		if a.initial && it.told != nil && it.mode == ua.MonitoringModeReporting && it.queue.length == 0 {
			it.queue.push(overflown(it.told))
			it.enlist()
		}
		if a.doubt && !it.hears {
			it.marks = max(it.queue.length, 1)
		}
	}
}

// settled ends the trails, when a source that was behind has had its time to catch up.
func (s *subscription) settled() {
	s.copy.settle = 0
	s.queueMu.Lock()
	defer s.queueMu.Unlock()
	arrived := s.engine.wall().Add(-maxLag)
	for _, it := range s.items {
		if it.trail != nil {
			it.catchUp(true)
		}
		if s.marking && it.remote != nil && !it.hears {
			it.mayLag(arrived)
		}
	}
	s.marking = false
}

// expects notes the sequence number that a client which has just arrived expects next. If it is
// this server's next, the client has nothing that is unknown here. If it is later, it has.
func (s *subscription) expects(sequence uint32) {
	c := s.copy
	ahead := int32(sequence - s.sequence)
	switch {
	case ahead == 0 && !s.marking:
		c.arrival.doubt = false
	case ahead == 1 && !c.arrival.shadow && slices.Contains(c.quiet, s.sequence): // See recovered.
	case ahead > 0 && sequence != 0 && c.held == nil:
		s.sequence, c.arrival.doubt, c.settle = sequence, true, s.engine.schedule.now()+maxLag
		s.queueMu.Lock()
		s.marking = true
		s.queueMu.Unlock()
	}
}

// recovered notes what a client that has just arrived asks to be republished, and returns the message
// for it if that is another than the one of that number.
//
// node-opcua counts a keep-alive as the message whose number it has, and so passes over that message
// if it was lost. It can't be told from a client that has got it, whose acknowledgement was lost. So
// its notifications come marked, ahead of those that were asked for. Before its first message
// node-opcua asks for 0.
func (s *subscription) recovered(sequence uint32) *ua.NotificationMessage {
	a := s.copy.arrival
	first := a.shadow && !a.asked
	a.asked = true
	s.expects(sequence)
	if i := s.find(1); first && sequence == 0 && i >= 0 {
		return s.sent[i]
	}
	passed := s.find(sequence - 1)
	if !first || passed < 0 || !slices.Contains(s.copy.quiet, sequence-1) {
		return nil
	}
	msg := &ua.NotificationMessage{SequenceNumber: sequence, PublishTime: s.engine.wall()}
	for _, part := range s.sent[passed].NotificationData {
		if change, ok := part.Value.(*ua.DataChangeNotification); ok {
			marked := &ua.DataChangeNotification{}
			for _, n := range change.MonitoredItems {
				marked.MonitoredItems = append(marked.MonitoredItems, &ua.MonitoredItemNotification{ClientHandle: n.ClientHandle, Value: overflown(n.Value)})
			}
			part = extension(dataChangeType, marked)
		}
		msg.NotificationData = append(msg.NotificationData, part)
	}
	if i := s.find(sequence); i >= 0 {
		msg.NotificationData = append(msg.NotificationData, s.sent[i].NotificationData...)
		s.sent[i] = msg
	} else if sequence == s.sequence {
		s.remember(msg)
	}
	clear(s.copy.known) // The peers get the whole again, with this message.
	s.touch(nil)
	return msg
}
