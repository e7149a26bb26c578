package member

import (
	"context"
	"errors"
	"net"
	"time"

	"quorate/gateway/address"
	"quorate/gateway/guard"
	"quorate/node"
	quoratev1 "quorate/proto/quorate/v1"
)

// SetGuard names the arguments, from the program's name on, with which this program runs guard.Run.
// A member without them has no guard, and holds no address.
func (s *Settings) SetGuard(command []string) { s.guard = command }

// holder is what a member needs to hold its set's address, and to follow another that did.
type holder struct {
	peers  *address.Peers
	keeper *address.Keeper
	// farewells is the HOST:PORT at which those of other servers come, and deafen closes it.
	farewells string
	deafen    func()
	// dev holds no address beyond loopback; refused is the one that the log was told of.
	dev     bool
	refused address.Address
}

// openAddress makes the keeper of the address, which does nothing until followAddress runs.
func (p *parts) openAddress(m *Member) error {
	listening, ok := p.opcua.Addr().(*net.TCPAddr)
	if !ok {
		return errors.New("opcua.address: it is no TCP port")
	}
	m.holder.farewells, m.holder.dev = p.settings.Raft.Address, p.settings.Dev
	m.holder.keeper = address.New(address.Config{
		Right: func() (time.Duration, uint64) {
			right := m.manager.Load().Right()
			return right.Left, right.Term
		},
		Guard: m.guard, Peers: m.holder.peers, Listening: listening, Logger: p.logger,
		Serve: func(l net.Listener) error { return m.opcua.Serve(l) },
	})
	p.opcua = m.holder.keeper.Listener(p.opcua)
	return nil
}

// followAddress has a guard, and the address with the right, while this member's set has sources or
// an address, until ctx ends.
func (m *Member) followAddress(ctx context.Context) {
	defer m.manager.Load().Subscribe(m.holder.keeper.Look)()
	defer m.restAddress()
	for {
		changed := m.node.Changed() // Before looking, so that no change falls between.
		if set, _, _ := m.node.Local().State.Server(m.node.ID()); set.GetAddress() != nil || len(set.GetSources()) > 0 {
			m.keepAddress(set)
		} else {
			m.restAddress()
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
		select {
		case <-time.After(addressPause):
		case <-ctx.Done():
		}
	}
}

// addressPause is the least time between two looks at the set, however busy the group is.
const addressPause = 20 * time.Millisecond

func (m *Member) keepAddress(set *quoratev1.RedundantSet) {
	manager, h := m.manager.Load(), &m.holder
	group := address.Group{
		Member: m.node.ID(), Farewell: manager.Farewell(), Dial: m.node.Bulk,
		Admit: func(ctx context.Context) error {
			return m.node.AnswerMember(ctx, "address", func(node.Caller) error { return nil })
		},
	}
	will := guard.Will{Secret: group.Farewell}
	for _, server := range set.GetServers() {
		if record, ok := m.node.Local().State.Member(server.GetMember()); ok && record.GetId() != group.Member {
			group.Others = append(group.Others, record.GetId())
			will.Heirs = append(will.Heirs, record.GetRaftAddress())
		}
	}
	h.peers.Join(group)
	m.guard.Start(will)
	if h.deafen == nil {
		var err error
		if h.deafen, err = guard.Listen(h.farewells, func(secret []byte) {
			if h.peers.IsFarewell(secret) {
				manager.Bid(secret)
			}
		}); err != nil {
			h.deafen = func() {}
			m.logger.Warn("raft.address: its UDP port can't be opened, so this server follows one that dies only when the lease has run out", "error", err)
		}
	}
	// The group has checked it; none is the zero Address.
	a, _ := address.Parse(set.GetAddress().GetIp(), set.GetAddress().GetInterface())
	h.keeper.Keep(m.allowedAddress(a))
}

// allowedAddress returns a, or none where it would open the OPC UA port of a dev member to others.
func (m *Member) allowedAddress(a address.Address) address.Address {
	h := &m.holder
	if !h.dev || a.IsZero() || a.Prefix.Addr().IsLoopback() {
		h.refused = address.Address{}
		return a
	}
	if h.refused != a {
		h.refused = a
		m.logger.Error("this server leaves the set's address alone: in dev it takes only loopback", "address", a.String(),
			"remedy", "take dev out and give tls.ca, tls.cert and tls.key")
	}
	return address.Address{}
}

func (m *Member) restAddress() {
	if h := &m.holder; h.deafen != nil {
		h.keeper.Rest()
		m.guard.Stop()
		h.deafen()
		h.deafen = nil
	}
}
