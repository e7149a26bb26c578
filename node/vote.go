package node

import (
	"errors"

	"github.com/hashicorp/raft"
)

// errNoData is what a member answers to raft's requests while it may not take part.
var errNoData = errors.New("the member lacks its data: `quorate member list` says what it waits for")

// admitRPC says why raft must not see a request. A member without its data gives no vote, and takes entries only after its admission.
func (n *Node) admitRPC(rpc raft.RPC) error {
	switch c := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		if err := n.admitLeader(c.RPCHeader, c.Term); err != nil {
			return err
		}
		return n.checkHistory(c)
	case *raft.InstallSnapshotRequest:
		return n.admitLeader(c.RPCHeader, c.Term)
	}
	if !n.hasData() {
		return errNoData
	}
	return nil
}

func (n *Node) admitLeader(from raft.RPCHeader, term uint64) error {
	if n.dataState() == dataComplete {
		return nil
	}
	n.leaderCall.Store(&leaderCall{id: string(from.ID), address: string(from.Addr), at: n.cfg.Clock.Elapsed()})
	n.wakeJoin()
	if a := n.admission.Load(); a != nil && term >= a.term || n.hasData() {
		return nil
	}
	return errNoData
}

// SetHeartbeatHandler implements raft.Transport: heartbeats don't come by the Consumer.
func (p *raftTransport) SetHeartbeatHandler(handle func(raft.RPC)) {
	p.Transport.SetHeartbeatHandler(func(rpc raft.RPC) {
		if err := p.admit(rpc); err != nil {
			rpc.Respond(nil, err)
			return
		}
		handle(rpc)
	})
}
