// Package plant is a simulated tank line with an OPC UA server of its own: the source of `quorate
// dev`, and a quick one for tests. It has no security, and everybody may write, so it belongs on
// loopback.
package plant

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/opcua/channel"
	"quorate/opcua/nodeset"
	"quorate/opcua/server"
	"quorate/opcua/space"
)

const (
	// Namespace is the URI of the tags. Their identifiers are their paths: Tank1.Level.
	Namespace = "urn:quorate:demo:plant"
	// Tick is the time between two steps of the simulation.
	Tick = 100 * time.Millisecond

	applicationURI = "urn:quorate:demo:plc"
	stopLimit      = 5 * time.Second
	// So many clients can monitor all counters, each with a queue of counterQueue.
	counterClients, counterQueue = 4, 32
)

// Config says where a Plant listens, and how it behaves.
type Config struct {
	// Address is HOST:PORT.
	Address string
	// Before are namespaces that stand before Namespace, whose index is 2 without them.
	Before []string
	// Counters adds so many tags, Counters.0 and up, that count the seconds.
	Counters int
	// Still leaves all tags as they are, but for what is written or Set.
	Still bool
	// Written is told of each write before it takes effect, and may refuse it. Nil takes all. It is
	// called for one at a time, with the writer's session as HOST:PORT#NUMBER: ports are used again.
	Written func(from, tag string, value any) ua.StatusCode
}

// Plant is a running tank line.
type Plant struct {
	cfg      Config
	index    uint16
	tags     map[string]*tag // never changed once it runs
	counters []*tag
	space    *space.Space
	server   *server.Server
	listener net.Listener
	cancel   context.CancelFunc
	running  sync.WaitGroup
	sessions atomic.Uint64
}

// Start returns a plant that listens. It has to be ended with Stop.
func Start(cfg Config) (*Plant, error) {
	p := &Plant{cfg: cfg, index: uint16(2 + len(cfg.Before)), tags: map[string]*tag{}}
	if err := p.makeSpace(); err != nil {
		return nil, fmt.Errorf("plant: %w", err)
	}
	var err error
	if p.listener, err = net.Listen("tcp", cfg.Address); err != nil {
		return nil, fmt.Errorf("plant: %w", err)
	}
	p.server, err = server.New(server.Config{
		ApplicationURI: applicationURI, ProductURI: applicationURI, ApplicationName: "Tank line", Space: p.space,
		Offers:       []channel.SecurityOffer{{PolicyURI: ua.SecurityPolicyURINone, Mode: ua.MessageSecurityModeNone}},
		Limits:       server.Limits{MaxMonitoredItems: counterClients * cfg.Counters, MaxQueuedValues: counterQueue * counterClients * cfg.Counters},
		Authenticate: p.authenticate,
	})
	if err != nil {
		return nil, errors.Join(fmt.Errorf("plant: %w", err), p.listener.Close())
	}
	ctx, cancel := context.WithCancel(context.Background())
	p.cancel = cancel
	p.running.Go(func() { _ = p.server.Serve(p.listener) }) // Clients see it if it ends early.
	if !cfg.Still {
		p.running.Go(func() { p.simulate(ctx) })
	}
	return p, nil
}

// authenticate takes everybody as one operator, unless Written has to tell sessions apart.
func (p *Plant) authenticate(c server.Credentials) (server.Identity, ua.StatusCode) {
	who := server.Identity{Role: server.RoleOperator}
	if p.cfg.Written != nil {
		who.Name = fmt.Sprint(c.RemoteAddr, "#", p.sessions.Add(1))
	}
	return who, ua.StatusOK
}

// URL is that of its endpoint.
func (p *Plant) URL() string { return "opc.tcp://" + p.listener.Addr().String() }

// Stats returns what its server has: sessions, subscriptions and monitored items.
func (p *Plant) Stats() server.Stats { return p.server.Stats() }

// Stop ends all connections and the simulation. It may be called again.
func (p *Plant) Stop() error {
	p.cancel()
	ctx, cancel := context.WithTimeout(context.Background(), stopLimit)
	defer cancel()
	err := p.server.Shutdown(ctx)
	p.running.Wait()
	return err
}

func (p *Plant) makeSpace() error {
	standard, err := nodeset.New(nodeset.Options{})
	if err != nil {
		return err
	}
	counters, err := p.counterTables()
	if err != nil {
		return err
	}
	table := space.NewTable()
	namespaces := slices.Concat([]string{space.NamespaceUA, applicationURI}, p.cfg.Before, []string{Namespace})
	if p.space, err = space.New(namespaces, slices.Concat([]space.Source{table}, counters, []space.Source{standard})...); err != nil {
		return err
	}
	return table.Edit(func(edit *space.Edit) error {
		for number, v := range map[uint32]any{
			id.Server_NamespaceArray: namespaces, id.Server_ServerArray: []string{applicationURI},
			id.Server_ServerStatus_State: int32(ua.ServerStateRunning), id.Server_ServiceLevel: byte(255),
		} {
			node, ok := standard.Node(space.NumericKey(0, number))
			if !ok {
				return fmt.Errorf("namespace 0 has no node i=%d", number)
			}
			own := *node
			if own.Value, err = space.Constant(v); err != nil {
				return err
			}
			edit.Put(&own)
		}
		p.addLine(edit)
		return nil
	})
}
