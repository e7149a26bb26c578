package gateway

import (
	"time"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/opcua/server"
	"quorate/opcua/space"
)

// serverEventsWait is how long the making of an item for the events of our Server object waits for
// the sources. It is made whatever they say, and one that is slower adds its events later.
const serverEventsWait = time.Second

var serverObject = space.NumericKey(0, id.Server)

// serverTap is an item of our Server object's events at the Server objects of all sources.
type serverTap struct {
	values *values
	want   server.Want
	sink   server.Sink
	parts  map[string]*tap // by source; under values.mu
}

// tapServers is called with v.mu held.
func (v *values) tapServers(want server.Want, sink server.Sink) *serverTap {
	all := &serverTap{values: v, want: want, sink: sink, parts: map[string]*tap{}}
	v.servers[all] = struct{}{}
	all.follow()
	return all
}

// follow keeps one part for each source. values.mu is held.
func (all *serverTap) follow() {
	now := all.values.g.current.Load()
	for source, p := range all.parts {
		if now.link(source) == nil {
			p.close()
			delete(all.parts, source)
		}
	}
	for _, l := range now.links {
		if source := l.settings.GetId(); all.parts[source] == nil {
			all.parts[source] = all.values.tap(all.want, source, all.sink)
		}
	}
}

// Change does nothing: events have neither an interval nor a dead-band.
func (*serverTap) Change(server.Want) {}

func (all *serverTap) Close() {
	v := all.values
	v.mu.Lock()
	defer v.mu.Unlock()
	delete(v.servers, all)
	for _, p := range all.parts {
		p.close()
	}
}

// event takes an event from the source.
func (s *stream) event(fields []*ua.Variant) {
	t := s.tag
	t.mu.Lock()
	defer t.mu.Unlock()
	if s != t.current {
		return
	}
	for _, p := range t.taps {
		if p.sink != nil {
			p.sink.Event(fields)
		}
	}
}
