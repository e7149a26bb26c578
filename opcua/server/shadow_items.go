package server

import (
	"fmt"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/wire"
)

// applyItems gives a shadow the items of a record. Those that it has keep their values. The owner is
// locked item by item, so that a large subscription holds up no publishing cycle.
func (s *subscription) applyItems(p *publisher, r *record) error {
	watches := joined{}
	defer watches.sample()
	for _, id := range s.goneBy(r) {
		p.mu.Lock()
		if it := s.items[id]; it != nil {
			s.deleteItem(it)
		}
		p.mu.Unlock()
	}
	for i := range r.Items {
		if status := s.applyItem(p, &r.Items[i], watches); status != ua.StatusOK {
			return fmt.Errorf("the item of %s: %s", r.Items[i].Request.ItemToMonitor.NodeID, wire.StatusName(status))
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if s.ended {
		return errShadowEnded
	}
	s.queueMu.Lock()
	defer s.queueMu.Unlock()
	now := s.engine.schedule.now()
	for _, d := range r.Items {
		it := s.items[d.ID]
		for to := range it.links {
			it.unlink(to)
		}
		for _, id := range d.Triggers {
			if status := it.link(s.items[id]); status != ua.StatusOK {
				return fmt.Errorf("a triggering link: %s", wire.StatusName(status))
			}
		}
		if len(d.Told) > 0 && !it.hears {
			it.follow(d.Told[0], now)
		}
	}
	return nil
}

// goneBy returns the ids of the items that a record deletes, or that a whole has not.
func (s *subscription) goneBy(r *record) (ids []uint32) {
	if r.Kind != recordWhole {
		return r.Numbers
	}
	has := make(map[uint32]bool, len(r.Items))
	for _, d := range r.Items {
		has[d.ID] = true
	}
	defer s.lock().mu.Unlock()
	for id := range s.items {
		if !has[id] {
			ids = append(ids, id)
		}
	}
	return ids
}

// applyItem makes or changes one item. A shorter queue than the client has would lose values.
func (s *subscription) applyItem(p *publisher, d *itemRecord, watches joined) (status ua.StatusCode) {
	c := d.Request
	if d.ID == 0 || !validMode(c.MonitoringMode) || !validTimestamps(d.Timestamps) {
		return ua.StatusBadInvalidArgument
	}
	p.mu.Lock()
	it, interval := s.items[d.ID], s.interval
	p.mu.Unlock()
	made := it == nil
	if made {
		if it, _, status = s.engine.newItem(s, c, d.Timestamps, interval); status != ua.StatusOK {
			return status
		}
		it.id = d.ID
		if status = p.add(it).StatusCode; status != ua.StatusOK {
			return status
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if s.ended {
		return ua.StatusBadSubscriptionIDInvalid
	}
	if !made {
		if status, _ = s.modify(it, c.RequestedParameters, d.Timestamps, Offer{}, watches); status != ua.StatusOK {
			return status
		}
	}
	if uint32(it.queue.size) < c.RequestedParameters.QueueSize {
		return ua.StatusBadResourceUnavailable
	}
	s.setMode(it, c.MonitoringMode, watches)
	return ua.StatusOK
}

// trim takes from the items' trails what a message has brought to the client. The owner is locked.
func (s *subscription) trim(r *messageRecord) {
	now := s.engine.schedule.now()
	s.queueMu.Lock()
	defer s.queueMu.Unlock()
	for _, part := range r.Message.NotificationData {
		switch n := part.Value.(type) {
		case *ua.DataChangeNotification:
			for i := range min(len(n.MonitoredItems), len(r.Values)) {
				if it := s.items[r.Values[i]]; it != nil && !it.hears {
					it.follow(n.MonitoredItems[i].Value, now)
				}
			}
		case *ua.EventNotificationList:
			for i := range min(len(n.Events), len(r.Events)) {
				if it := s.items[r.Events[i]]; it != nil && it.hears {
					it.followEvent(n.Events[i].EventFields, now)
				}
			}
		}
	}
}
