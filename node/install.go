package node

import (
	"io"

	"github.com/hashicorp/raft"
)

// InstallSnapshot implements raft.Transport. The log behind the snapshot is kept for that member meanwhile.
func (p *raftTransport) InstallSnapshot(id raft.ServerID, target raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	before := p.beats(id)
	ended := p.log.retained.sendingSnapshot(id, args.LastLogIndex)
	err := p.Transport.InstallSnapshot(id, target, args, resp, untilStopped{data, p})
	ended(err == nil && resp.Success)
	if err != nil {
		p.awaitHeartbeat(id, args.Term, before)
	}
	return err
}

// untilStopped ends a snapshot when the member stops: raft's Shutdown waits for it, on either side, and it may take hours.
type untilStopped struct {
	io.Reader
	member *raftTransport
}

func (u untilStopped) Read(b []byte) (int, error) {
	if u.member.hasStopped() {
		return 0, raft.ErrRaftShutdown
	}
	return u.Reader.Read(b)
}

// receiveSnapshot hands a snapshot to raft, which does nothing else meanwhile, and passes its answer on. One that was broken off gets none: the transport
// would take the rest of it for the next request.
func (p *raftTransport) receiveSnapshot(rpc raft.RPC) {
	answers := make(chan raft.RPCResponse, 1)
	select {
	case p.requests <- raft.RPC{Command: rpc.Command, Reader: untilStopped{rpc.Reader, p}, RespChan: answers}:
	case <-p.stopped:
		return
	}
	select {
	case answer := <-answers:
		if !p.hasStopped() {
			rpc.Respond(answer.Response, answer.Error)
		}
	case <-p.stopped:
	}
}
