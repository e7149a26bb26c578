// Package mirror carries subscriptions between the servers of a set that has sources, over the
// members' own connections (docs/gateway.md). What is carried is the business of server.Mirror; this
// package says to whom, and how long a message waits for them.
package mirror

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"

	"quorate/clock"
	"quorate/opcua/server"
	peerv1 "quorate/proto/quorate/peer/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	// The pause before a peer is called again doubles from the first to the last.
	firstPause = 50 * time.Millisecond
	lastPause  = time.Second
	// addressMargin is added to the lease time, with a tenth of it, for the removal of the address.
	addressMargin = 250 * time.Millisecond
)

// Config is what a Carrier needs of its member.
type Config struct {
	Member string
	// Set returns this member's set, nil if it is in none. It must be cheap.
	Set func() *quoratev1.RedundantSet
	// Subscribe has a function called when the set may have changed.
	Subscribe func(func()) (cancel func())
	// LeaseTime returns for how long a set's serving lease lasts.
	LeaseTime func(*quoratev1.RedundantSet) time.Duration
	// Left is for how long yet this member holds the serving lease; 0 if it doesn't. It must be cheap.
	Left func() time.Duration
	// Bulk returns a connection to another member.
	Bulk func(member string) (grpc.ClientConnInterface, error)
	// Admit says why the caller of a context is not served.
	Admit  func(context.Context) error
	Logger *slog.Logger
}

// Carrier is one member's end.
type Carrier struct {
	cfg     Config
	mirror  *server.Mirror
	running chan struct{} // closed when Run has begun
	ended   chan struct{} // closed when it is to end
}

// New registers the service. Calls of other members wait for Run.
func New(port grpc.ServiceRegistrar, cfg Config) *Carrier {
	c := &Carrier{cfg: cfg, running: make(chan struct{}), ended: make(chan struct{})}
	c.mirror = server.NewMirror(server.MirrorConfig{Patience: c.patience, Reached: c.reached})
	peerv1.RegisterMirrorServiceServer(port, service{Carrier: c})
	return c
}

// Mirror returns what the member's OPC UA server has to be made with, before Run.
func (c *Carrier) Mirror() *server.Mirror { return c.mirror }

// patience lets a client that came by the set's address wait until a member that is cut off has
// lost that address. Other clients stay with their server whatever the lease does.
func (c *Carrier) patience(local net.Addr) time.Duration {
	set := c.cfg.Set()
	tcp, ok := local.(*net.TCPAddr)
	if !ok || set.GetAddress() == nil {
		return 0
	}
	prefix, err := netip.ParsePrefix(set.GetAddress().GetIp())
	if err != nil || prefix.Addr() != tcp.AddrPort().Addr().Unmap().WithZone("") {
		return 0
	}
	lease := c.cfg.LeaseTime(set)
	return lease + lease/10 + addressMargin
}

// reached goes by the lease: one that ends later than a lease time after some moment was asked for,
// and granted by a leader, after that moment.
func (c *Carrier) reached(ago time.Duration) bool {
	left := c.cfg.Left()
	return left > 0 && left+ago > c.cfg.LeaseTime(c.cfg.Set())
}

// peers returns the other members of a set that has sources.
func (c *Carrier) peers() (members []string) {
	set := c.cfg.Set()
	for _, s := range set.GetServers() {
		if len(set.GetSources()) > 0 && s.GetMember() != c.cfg.Member {
			members = append(members, s.GetMember())
		}
	}
	return members
}

// Run keeps a call to each peer, and serves theirs, until ctx ends. It is called once.
func (c *Carrier) Run(ctx context.Context) {
	changed := make(chan struct{}, 1)
	defer c.cfg.Subscribe(func() {
		select {
		case changed <- struct{}{}:
		default:
		}
	})()
	var calling sync.WaitGroup
	defer calling.Wait()
	close(c.running)
	defer close(c.ended)
	calls := map[string]context.CancelFunc{}
	for {
		peers := c.peers()
		for peer, cancel := range calls {
			if !slices.Contains(peers, peer) {
				cancel()
				delete(calls, peer)
			}
		}
		for _, peer := range peers {
			if calls[peer] == nil {
				wanted, cancel := context.WithCancel(ctx)
				calls[peer] = cancel
				calling.Go(func() { c.keepCalling(wanted, peer) })
			}
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

func (c *Carrier) keepCalling(ctx context.Context, peer string) {
	for pause := firstPause; ; pause = min(2*pause, lastPause) {
		if conn, err := c.call(ctx, peer); err == nil {
			began := time.Now()
			if err := c.mirror.Send(ctx, peer, conn); ctx.Err() == nil && time.Since(began) > lastPause {
				c.cfg.Logger.Warn("subscriptions are not mirrored to a peer until it is reached again", "peer", peer, "error", err)
				pause = firstPause
			}
		} else {
			c.cfg.Logger.Debug("subscriptions can't be mirrored to a peer", "peer", peer, "error", err)
		}
		if clock.Sleep(ctx, pause) != nil {
			return
		}
	}
}
