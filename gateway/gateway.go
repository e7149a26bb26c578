// Package gateway shows the sources of a member's set, OPC UA servers of the plant, as one address
// space (docs/gateway.md).
//
// A [Gateway] is handed the set and the group's table of namespaces, and keeps a link to each
// source. A namespace index belongs to one source of a set, so requests are routed by it, also
// while that source is lost. Everything here speaks the group's indexes; package source translates.
package gateway

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/gopcua/opcua/ua"
	"google.golang.org/protobuf/proto"

	"quorate/gateway/history"
	"quorate/gateway/source"
	"quorate/opcua/session"
	"quorate/opcua/space"
	quoratev1 "quorate/proto/quorate/v1"
)

// FirstIndex is the first namespace index of sources. Those before it are the endpoint's own.
const FirstIndex = 3

// Config is what a Gateway is made from. Member, Session and Indexes are required.
type Config struct {
	// Member is the id of this member.
	Member string
	// Session says how a source is logged in to, and trusted. It is asked at each connect.
	Session func(*quoratev1.Source) (session.Options, error)
	// Tunnels, if not nil, serves the sources with through: peer.
	Tunnels *Tunnels
	// Indexes returns the group's index for each namespace of a source, and adds those that it lacks.
	Indexes func(ctx context.Context, set, source string, uris []string) ([]uint16, error)
	Logger  *slog.Logger // nil means slog.Default

	// History gets the monitored values, and answers HistoryRead where a source doesn't. Nil keeps none.
	History *history.Store

	// Device returns a device of the group, nil if there is none. Changed returns a channel that is
	// closed when it may have other answers. Without them no device is known.
	Device  func(id string) *quoratev1.Device
	Changed func() <-chan struct{}
}

// Gateway is the sources of one member.
type Gateway struct {
	cfg     Config
	current atomic.Pointer[layout]

	values *values
	// recordValue, if New sets it, gets each monitored value as clients get it, in order, and nil when
	// the node is monitored no more. It must not block, nor call values.
	recordValue func(space.Key, *ua.DataValue)

	applying sync.Mutex // held by Apply and Close
	closed   bool

	subscribing sync.Mutex
	subscribers map[*func()]struct{}
}

// layout is the gateway under one set and one table. It is never changed.
type layout struct {
	set        *quoratev1.RedundantSet
	table      []*quoratev1.Namespace
	links      []*link  // in the order of the topology
	routes     []*link  // by index less FirstIndex; nil where none of the set has the namespace
	namespaces []string // likewise
}

// link is a source under one version of its settings.
type link struct {
	*source.Source
	settings *quoratev1.Source
	browsed  browsed
	points   historyPoints
}

// New returns a gateway without sources. It has to be ended with Close.
func New(cfg Config) *Gateway {
	if cfg.Logger == nil {
		cfg.Logger = slog.Default()
	}
	g := &Gateway{cfg: cfg, subscribers: map[*func()]struct{}{}}
	g.current.Store(&layout{})
	if cfg.History != nil {
		g.recordValue = cfg.History.Add
	}
	g.values = newValues(g)
	if cfg.Tunnels != nil {
		cfg.Tunnels.gateway.Store(g)
	}
	return g
}

// Apply puts this member's set into effect, nil if it is in none, with the table of namespaces in
// the order of their indexes. Sources whose settings are the same keep their connections.
func (g *Gateway) Apply(set *quoratev1.RedundantSet, table []*quoratev1.Namespace) {
	g.applying.Lock()
	defer g.applying.Unlock()
	if !g.closed {
		g.apply(set, table)
	}
}

// Close ends the connections to all sources.
func (g *Gateway) Close() {
	g.applying.Lock()
	defer g.applying.Unlock()
	g.closed = true
	g.values.close()
	g.apply(nil, g.current.Load().table)
}

func (g *Gateway) apply(set *quoratev1.RedundantSet, table []*quoratev1.Namespace) {
	was, is := g.current.Load(), &layout{set: set, table: table}
	for _, settings := range set.GetSources() {
		l := was.link(settings.GetId())
		if l == nil || was.set.GetId() != set.GetId() || !proto.Equal(l.settings, settings) {
			l = g.open(set.GetId(), settings)
		}
		is.links = append(is.links, l)
	}
	for _, row := range table {
		var owner *link
		for _, use := range row.GetUses() {
			if use.GetSet() == set.GetId() {
				owner = is.link(use.GetSource())
			}
		}
		is.routes, is.namespaces = append(is.routes, owner), append(is.namespaces, row.GetUri())
	}
	g.current.Store(is)
	g.changed()
	var closing sync.WaitGroup
	for _, l := range was.links {
		if !slices.Contains(is.links, l) {
			closing.Go(l.Close)
		}
	}
	closing.Wait()
}

func (g *Gateway) open(set string, settings *quoratev1.Source) *link {
	return &link{settings: settings, Source: source.Open(source.Config{
		ID: settings.GetId(), URLs: URLsOf(settings, g.cfg.Member), Timeout: settings.GetTimeout().AsDuration(),
		Session: func() (session.Options, error) { return g.cfg.Session(settings) },
		Indexes: func(ctx context.Context, uris []string) ([]uint16, error) {
			return g.cfg.Indexes(ctx, set, settings.GetId(), uris)
		},
		Detour: g.detourTo(set, settings), Changed: g.changed, Logger: g.cfg.Logger,
	})}
}

// URLsOf returns the URLs at which a member reaches a source, the preferred one first.
func URLsOf(settings *quoratev1.Source, member string) []string {
	for _, own := range settings.GetMembers() {
		if own.GetMember() == member {
			return slices.Concat(own.GetUrls(), settings.GetUrls())
		}
	}
	return settings.GetUrls()
}

func (l *layout) link(id string) *link {
	if i := slices.IndexFunc(l.links, func(k *link) bool { return k.settings.GetId() == id }); i >= 0 {
		return l.links[i]
	}
	return nil
}

// Set returns this member's set, nil if it is in none. It must not be modified.
func (g *Gateway) Set() *quoratev1.RedundantSet { return g.current.Load().set }

// Namespaces returns the URIs from FirstIndex on. They must not be modified.
func (g *Gateway) Namespaces() []string { return g.current.Load().namespaces }

// Connected reports whether any source is.
func (g *Gateway) Connected() bool {
	return slices.ContainsFunc(g.links(), func(l *link) bool { return l.Status().Connected })
}

// Review ends the connections to sources whose certificates would be refused now.
func (g *Gateway) Review() {
	for _, l := range g.links() {
		l.Review()
	}
}

func (g *Gateway) links() []*link { return g.current.Load().links }

// route returns the source that has a namespace, nil if none of this set has.
func (g *Gateway) route(namespace uint16) *link {
	if routes, i := g.current.Load().routes, int(namespace)-FirstIndex; i >= 0 && i < len(routes) {
		return routes[i]
	}
	return nil
}

// nodeID reads a NodeId of a source's settings, nsu=URI;s=Tanks or ns=1;s=Tanks, into the group's
// index. That fails until some member has reached the source.
func (g *Gateway) nodeID(l *link, text string) (*ua.NodeID, error) {
	uri := source.OwnNamespace(l.settings.GetId())
	identifier, own := strings.CutPrefix(text, "ns=1;")
	if !own {
		uri, identifier, _ = strings.Cut(strings.TrimPrefix(text, "nsu="), ";")
		uri = strings.NewReplacer("%3B", ";", "%3b", ";", "%25", "%").Replace(uri) // Part 6 §5.3.1.11.
	}
	now := g.current.Load()
	for _, row := range now.table {
		for _, use := range row.GetUses() {
			if use.GetSet() == now.set.GetId() && use.GetSource() == l.settings.GetId() && use.GetUri() == uri {
				return ua.ParseNodeID(fmt.Sprintf("ns=%d;%s", row.GetIndex(), identifier))
			}
		}
	}
	return nil, fmt.Errorf("source %s has shown no namespace %q", l.settings.GetId(), uri)
}

// Subscribe calls fn whenever the sources, their status or the table have changed, until cancel is
// called. It may be called from several goroutines at once, and must not block.
func (g *Gateway) Subscribe(fn func()) (cancel func()) {
	g.subscribing.Lock()
	defer g.subscribing.Unlock()
	g.subscribers[&fn] = struct{}{}
	return func() {
		g.subscribing.Lock()
		defer g.subscribing.Unlock()
		delete(g.subscribers, &fn)
	}
}

func (g *Gateway) changed() {
	g.subscribing.Lock()
	all := slices.Collect(maps.Keys(g.subscribers))
	g.subscribing.Unlock()
	for _, fn := range all {
		(*fn)()
	}
}
