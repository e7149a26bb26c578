package node

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"quorate/testkit"
)

// testLine joins two of raft's network transports in virtual time, by a narrow line behind a buffer of 2 MiB.
type testLine struct {
	*stream
	t              *testing.T
	near           *raft.NetworkTransport
	farConns       *stream
	bytesPerSecond int
	tasks          sync.WaitGroup
	// cut loses all that is sent; mute has the far end answer only heartbeats, refuse has it refuse entries.
	cut, mute, refuse atomic.Bool
	// received says how the far end's reading of each snapshot ended.
	received chan error
}

func newTestLine(t *testing.T, bytesPerSecond int) *testLine {
	farEnd := &NetTransport{}
	farEnd.raftConns = newStream(farEnd)
	l := &testLine{stream: newStream(&NetTransport{}), t: t, farConns: farEnd.raftConns, bytesPerSecond: bytesPerSecond, received: make(chan error, 1)}
	l.near = raft.NewNetworkTransport(l, pooledConnections, LAN.RPC, io.Discard)
	far := raft.NewNetworkTransport(l.farConns, pooledConnections, LAN.RPC, io.Discard)
	far.SetHeartbeatHandler(func(rpc raft.RPC) { rpc.Respond(&raft.AppendEntriesResponse{Success: true}, nil) })
	l.tasks.Go(func() {
		for {
			select {
			case rpc := <-far.Consumer():
				if rpc.Reader != nil {
					_, err := io.Copy(io.Discard, rpc.Reader)
					l.received <- err
					rpc.Respond(&raft.InstallSnapshotResponse{Success: err == nil}, err)
				} else if !l.mute.Load() {
					rpc.Respond(&raft.AppendEntriesResponse{Success: !l.refuse.Load()}, nil)
				}
			case <-t.Context().Done():
				return
			}
		}
	})
	l.tasks.Go(func() {
		for ; t.Context().Err() == nil; time.Sleep(LAN.Heartbeat) {
			l.near.AppendEntries("m2", "m2", committedRequest(nil, 0), new(raft.AppendEntriesResponse))
		}
	})
	t.Cleanup(func() {
		synctest.Wait()
		l.near.Close()
		far.Close()
		l.end()
		l.farConns.end()
		l.tasks.Wait()
	})
	return l
}

// Dial implements raft.StreamLayer.
func (l *testLine) Dial(target raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	near, in := net.Pipe()
	out, far := net.Pipe()
	buffer := make(chan []byte, 256)
	l.tasks.Go(func() { io.Copy(in, out) })
	l.tasks.Go(func() {
		defer close(buffer)
		for {
			b := make([]byte, 8<<10)
			n, err := in.Read(b)
			if err != nil {
				return
			}
			buffer <- b[:n]
		}
	})
	l.tasks.Go(func() {
		for b := range buffer {
			if time.Sleep(time.Duration(len(b)) * time.Second / time.Duration(l.bytesPerSecond)); l.cut.Load() {
				<-l.t.Context().Done()
			}
			out.Write(b)
		}
	})
	return l.track(l.outbound(near, target, timeout), func() {}), l.farConns.put(far, func() {})
}

func (l *testLine) sendEntry(size int) error {
	return l.near.AppendEntries("m2", "m2", committedRequest(sealedEntries(1, 1, 3, size), 0), new(raft.AppendEntriesResponse))
}

func (l *testLine) sendSnapshot(size int64) error {
	return l.near.InstallSnapshot("m2", "m2", &raft.InstallSnapshotRequest{Size: size}, new(raft.InstallSnapshotResponse), bytes.NewReader(make([]byte, size)))
}

func TestLineMayBeSlow(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		l := newTestLine(t, minBytesPerSecond)
		if err := l.sendEntry(1 << 20); err != nil {
			t.Errorf("the largest entry: %v", err)
		}
		if err := l.sendSnapshot(12 << 20); err != nil {
			t.Errorf("a snapshot that takes longer than maxDrain: %v", err)
		}
		pipeline, err := l.near.AppendEntriesPipeline("m2", "m2")
		if err != nil {
			t.Fatal(err)
		}
		defer pipeline.Close()
		for range 2 {
			if _, err := pipeline.AppendEntries(committedRequest(sealedEntries(1, 1, 3, 1<<20), 0), new(raft.AppendEntriesResponse)); err != nil {
				t.Fatal(err)
			}
			if err := (<-pipeline.Consumer()).Error(); err != nil {
				t.Errorf("the largest entry in a pipeline: %v", err)
			}
			time.Sleep(2 * stallTimeout) // Between requests a connection may be idle.
		}
	})
}

func TestLineThatStopsTimesOut(t *testing.T) {
	const cutAt = 5 * time.Second
	for name, c := range map[string]struct {
		send   func(*testLine) error
		within time.Duration
	}{
		"entry":     {func(l *testLine) error { return l.sendEntry(1 << 20) }, cutAt + LAN.RPC},
		"no answer": {func(l *testLine) error { l.mute.Store(true); return l.sendEntry(1) }, LAN.RPC},
		"snapshot":  {func(l *testLine) error { return l.sendSnapshot(8 << 20) }, cutAt + stallTimeout},
		"receiver":  {func(l *testLine) error { l.sendSnapshot(8 << 20); return <-l.received }, cutAt + stallTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				l := newTestLine(t, 100_000)
				defer time.AfterFunc(cutAt, func() { l.cut.Store(true) }).Stop()
				ended := begin(func() error { return c.send(l) })
				time.Sleep(c.within + 100*time.Millisecond)
				if err, _ := ended(); err == nil || name == "receiver" && !errors.Is(err, os.ErrDeadlineExceeded) {
					t.Errorf("no time-out after %v: %v", c.within, err)
				}
			})
		})
	}
}

// TestLineHoldsUpNoShutdown stops the sender, and then the receiver, in the middle of a snapshot.
func TestLineHoldsUpNoShutdown(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		const size = 16 << 20
		p, _ := leadFollower(t, nil)
		stopped, answers := make(chan struct{}), make(chan raft.RPCResponse, 1)
		p.Transport = &NetTransport{NetworkTransport: newTestLine(t, 100_000).near, ids: map[raft.ServerAddress]string{}}
		p.stopped, p.requests = stopped, make(chan raft.RPC)
		go p.receiveSnapshot(raft.RPC{Reader: bytes.NewReader(make([]byte, size)), RespChan: answers})
		incoming := <-p.requests
		time.AfterFunc(time.Second, func() { close(stopped) })
		err := p.InstallSnapshot("m2", "m2", &raft.InstallSnapshotRequest{Size: size}, new(raft.InstallSnapshotResponse), bytes.NewReader(make([]byte, size)))
		if !errors.Is(err, raft.ErrRaftShutdown) {
			t.Errorf("the sender: %v", err)
		}
		_, err = io.Copy(io.Discard, incoming.Reader)
		incoming.Respond(nil, err)
		if synctest.Wait(); !errors.Is(err, raft.ErrRaftShutdown) || len(answers) > 0 {
			t.Errorf("the receiver: %v, and %d answers", err, len(answers))
		}
	})
}
