package server

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/gopcua/opcua/ua"
)

// shadow is what a subscription has that stands in for one of another server. It has real items,
// and is never published. Its owner is a closed publisher of its own, whose session says whose it is.
type shadow struct {
	origin   *origin
	patience time.Duration // how long its client may take to notice that the server is gone
}

// origin is a connection on which a peer tells of its subscriptions.
type origin struct {
	process uint64 // 0 before the hello, and for a shadow that its server has left
	heard   atomic.Int64
}

// maxUnconfirmed is after how many records a reply is sent although more have come.
const maxUnconfirmed = 64

// Receive keeps shadows of the subscriptions of a peer that runs Send, until the connection ends.
// The shadows stay for their lifetime after that.
func (m *Mirror) Receive(conn io.ReadWriter) error {
	in, from := bufio.NewReaderSize(conn, 64<<10), &origin{}
	var answer reply
	for {
		var r record
		if err := readFrame(in, &r); err != nil {
			return err
		}
		if (r.Kind == recordHello) != (answer.Count == 0) || r.Kind > recordOrphan {
			return fmt.Errorf("record %d is of kind %d", answer.Count, r.Kind)
		}
		from.heard.Store(int64(m.engine.schedule.now()))
		switch r.Kind {
		case recordHello:
			m.greet(from, &r)
		case recordBeat:
		default:
			m.receive(from, &r, &answer)
		}
		if answer.Count++; in.Buffered() > 0 && answer.Count%maxUnconfirmed != 0 && r.Kind != recordMessage {
			continue
		}
		b, err := framed(&answer)
		if err == nil {
			_, err = conn.Write(b)
		}
		if err != nil {
			return err
		}
		answer = reply{Count: answer.Count}
	}
}

// greet ends the shadows whose originals have ended while the peer was not connected.
func (m *Mirror) greet(from *origin, hello *record) {
	from.process = hello.Process
	live := make(map[uint64]bool, len(hello.Live))
	for _, name := range hello.Live {
		live[name.Key] = true
	}
	for _, s := range m.engine.registry.allShadows() {
		p := s.lock()
		if !s.ended && s.isShadow() && s.copy.shadow.origin.process == from.process && !live[s.copy.Key] {
			p.end(s)
		}
		p.mu.Unlock()
	}
}

// receive applies a record of a subscription, and notes in the reply what its server should know.
func (m *Mirror) receive(from *origin, r *record, answer *reply) {
	s := m.engine.registry.find(r.Sub.ID)
	if s != nil && r.Kind == recordWhole {
		m.withOriginal(r.Sub, func(s *subscription) { s.surrender(r.Sub) })
		s = m.engine.registry.find(r.Sub.ID)
	}
	if s == nil && r.Kind == recordWhole && len(r.Terms) == 1 {
		s = m.newShadow(from, r.Sub)
	}
	if s == nil {
		answer.Missing = append(answer.Missing, r.Sub)
		return
	}
	s.applying.Lock()
	defer s.applying.Unlock()
	p := s.lock()
	c, ok := s.copy, false
	switch {
	case s.ended || c == nil || c.Key != r.Sub.Key:
	case c.Epoch > r.Sub.Epoch:
		answer.Taken = append(answer.Taken, c.lineage)
	case c.shadow != nil && (c.shadow.origin == from || r.Kind == recordWhole):
		c.Epoch, c.shadow.origin, ok = r.Sub.Epoch, from, true
		s.applyState(r)
	}
	p.mu.Unlock()
	if ok && (r.Kind == recordWhole || r.Kind == recordChange) {
		if err := s.applyItems(p, r); err != nil {
			m.logger.Warn("A subscription of another server has no shadow here.", "subscription", s.id, "error", err)
			s.evict()
			ok = false
		}
	}
	if !ok {
		answer.Missing = append(answer.Missing, r.Sub)
	}
}

// newShadow makes an empty shadow, which nobody can transfer yet. It is nil where there is no room.
func (m *Mirror) newShadow(from *origin, name lineage) *subscription {
	e := m.engine
	if name.ID == 0 || m.stopped() || !take(&e.subscriptions, 1, e.limits.MaxSubscriptions) {
		return nil
	}
	p := e.newPublisher(&session{})
	p.closed, p.shadowing = true, true
	s := &subscription{id: name.ID, engine: e, sequence: 1, items: make(map[uint32]*item), shadowed: true}
	s.owner.Store(p)
	s.timer = timer{order: orderPublish, fire: s.cycle}
	s.mirror(name)
	s.copy.shadow = &shadow{origin: from}
	p.subs[s.id] = s
	p.held.Add(1)
	if !e.registry.add(s, true) {
		e.subscriptions.Add(-1)
		return nil
	}
	return s
}

// applyState applies all of a record but its items. The owner is locked.
func (s *subscription) applyState(r *record) {
	for i := range r.Terms {
		s.applyTerms(&r.Terms[i])
	}
	switch r.Kind {
	case recordWhole:
		s.sent, s.copy.quiet = nil, nil
		for i := range r.Messages {
			s.keep(&r.Messages[i])
		}
		s.sequence = max(r.Sequence, 1)
	case recordMessage:
		for i := range r.Messages {
			s.keep(&r.Messages[i])
			s.trim(&r.Messages[i])
		}
	case recordAcks:
		for _, n := range r.Numbers {
			_ = s.acknowledge(n) // It may have made room for a later one.
		}
	case recordOrphan:
		s.copy.shadow.origin = &origin{}
		s.copy.shadow.origin.heard.Store(int64(s.engine.schedule.now()))
	case recordEnd:
		s.owner.Load().end(s)
	}
}

// absentChannel is what is known of the channel of a client of another server. A closed publisher
// asks for nothing else.
type absentChannel struct {
	secureChannel
	mode ua.MessageSecurityMode
}

func (c absentChannel) SecurityMode() ua.MessageSecurityMode { return c.mode }

func (s *subscription) applyTerms(t *termsRecord) {
	s.revise(t.Interval, t.Lifetime, t.KeepAlive, t.Limit, t.Priority)
	s.enabled, s.copy.shadow.patience = t.Enabled, time.Duration(t.Patience)
	owner := s.owner.Load().session
	b := &binding{ch: absentChannel{mode: t.Mode}, identity: Identity{Name: t.User, Role: Role(t.Role)}, named: t.Named}
	if old := owner.bound.Load(); old != nil && *old == *b && owner.application == t.Application {
		return
	}
	s.engine.listeners.mu.Lock() // Who hands out events reads the mode, under one of these.
	s.queueMu.Lock()
	owner.application, owner.mode = t.Application, t.Mode
	s.queueMu.Unlock()
	s.engine.listeners.mu.Unlock()
	owner.bound.Store(b)
	s.followRole()
}

// keep keeps a message for Republish.
func (s *subscription) keep(r *messageRecord) {
	for _, part := range r.Message.NotificationData {
		if _, ok := part.Value.(*ua.EventNotificationList); ok {
			part.TypeID = eventListType // By which followAuditor knows it.
		}
	}
	s.sequence = r.Message.SequenceNumber
	s.remember(r.Message)
	if r.AfterKeepAlive {
		s.noteQuiet(r.Message.SequenceNumber)
	}
	s.queueMu.Lock()
	defer s.queueMu.Unlock()
	s.toldAudit = s.toldAudit || r.Audit
}

// linger is the cycle of a shadow: it ends when its server has been silent for the lifetime, after
// the time that its client needs to notice.
func (s *subscription) linger(now time.Duration) {
	sh := s.copy.shadow
	s.next = time.Duration(sh.origin.heard.Load()) + beatInterval + sh.patience + time.Duration(s.lifetime)*s.interval
	if now >= s.next {
		s.owner.Load().end(s)
		return
	}
	s.engine.schedule.set(&s.timer, s.next)
}

var errShadowEnded = errors.New("it has made room for clients of this server")

func (r *registry) allShadows() []*subscription {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Collect(maps.Keys(r.shadows))
}

// evictShadow ends any one shadow, and reports whether there was one.
func (r *registry) evictShadow() bool {
	var s *subscription
	r.mu.Lock()
	for s = range r.shadows {
		delete(r.shadows, s)
		break
	}
	r.mu.Unlock()
	if s != nil {
		s.evict()
	}
	return s != nil
}

// makeRoom ends subscriptions that have no session here while they are in the way of new items.
// Shadows give up their queues and their events too.
func (p *publisher) makeRoom(items []*ua.MonitoredItemCreateRequest) {
	e := p.engine
	if p.shadowing {
		return
	}
	for int(e.items.Load())+len(items) > e.limits.MaxMonitoredItems && e.registry.evictOldest() {
	}
	if e.mirror == nil {
		return
	}
	var places, hearing int
	for _, c := range items {
		if size := int(min(c.RequestedParameters.QueueSize, uint32(e.limits.MaxQueueSize))); size > 1 {
			places += size
		}
		if c.ItemToMonitor.AttributeID == ua.AttributeIDEventNotifier {
			hearing++
		}
	}
	for (int(e.queued.Load())+places > e.limits.MaxQueuedValues || int(e.eventItems.Load())+hearing > e.limits.MaxEventItems) && e.registry.evictShadow() {
	}
}
