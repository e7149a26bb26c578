package relay

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"

	"google.golang.org/grpc"

	"quorate/origins/delta"
	"quorate/origins/driver"
	peerv1 "quorate/proto/quorate/peer/v1"
)

const (
	// maxFinds bounds the searches that run at once, each of which keeps a core busy. More wait.
	maxFinds = 2
	// maxBatch bounds the entries of one message.
	maxBatch = 512
	// maxDataBytes bounds the bytes of one message, which then fits a buffer of 32 KiB: gRPC's next
	// size is 1 MiB, and it clears all of that for each message.
	maxDataBytes = 32<<10 - 16
)

var errStopping = errors.New("the member is shutting down")

// server answers the other members.
type server struct {
	peerv1.UnimplementedRelayServiceServer
	*Relay
}

// serve admits the caller, tells it that the call has come, and answers it.
func (s server) serve(stream grpc.ServerStream, answer func(context.Context) error) error {
	ctx, cancel := context.WithCancel(stream.Context())
	defer cancel()
	defer context.AfterFunc(s.closed, cancel)()
	select {
	case <-s.attached:
	case <-ctx.Done():
		return toWire(errStopping)
	}
	if s.closed.Err() != nil {
		return toWire(errStopping)
	}
	if err := s.cfg.Admit(ctx); err != nil {
		return err
	}
	if err := stream.SendHeader(nil); err != nil {
		return err
	}
	err := s.cfg.Current(ctx)
	if err == nil {
		err = answer(ctx)
	}
	if err != nil && s.closed.Err() != nil {
		err = errStopping
	}
	return toWire(err)
}

// drive answers a call by the driver of its target.
func (s server) drive(stream grpc.ServerStream, target *peerv1.RelayTarget, answer func(context.Context, driver.Driver) error) error {
	return s.serve(stream, func(ctx context.Context) error {
		d, err := s.driverOf(ctx, target)
		if err != nil {
			return err
		}
		if err := driver.CheckPath(target.GetPath()); err != nil {
			return err
		}
		return answer(ctx, d)
	})
}

// driverOf waits a moment for an origin that the caller knows and this member does not yet: members
// apply a change one after the other. Its errors have no class, as they say nothing about the path.
func (s server) driverOf(ctx context.Context, target *peerv1.RelayTarget) (driver.Driver, error) {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.AnswerTimeout/2)
	defer cancel()
	for {
		changed := s.cfg.Tree.Changed()
		d, origin, err := s.cfg.Tree.Driver(target.GetOrigin())
		if err == nil && bytes.Equal(settingsSum(origin), target.GetSettings()) {
			return d, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, errors.New("the two members have different settings of the origin: one of them lags")
		}
	}
}

// Stat implements peerv1.RelayServiceServer.
func (s server) Stat(request *peerv1.StatRequest, stream peerv1.RelayService_StatServer) error {
	return s.drive(stream, request.GetTarget(), func(ctx context.Context, d driver.Driver) error {
		entry, err := d.Stat(ctx, request.GetTarget().GetPath())
		if err != nil {
			return err
		}
		return stream.Send(&peerv1.StatResponse{Entry: entryToWire(entry)})
	})
}

// List implements peerv1.RelayServiceServer.
func (s server) List(request *peerv1.ListRequest, stream peerv1.RelayService_ListServer) error {
	return s.drive(stream, request.GetTarget(), func(ctx context.Context, d driver.Driver) error {
		batch := &peerv1.ListResponse{}
		err := d.List(ctx, request.GetTarget().GetPath(), func(entry driver.Entry) error {
			if batch.Entries = append(batch.Entries, entryToWire(entry)); len(batch.Entries) < maxBatch {
				return nil
			}
			full := batch
			batch = &peerv1.ListResponse{}
			return stream.Send(full)
		})
		if err != nil {
			return err
		}
		return stream.Send(batch)
	})
}

// Read implements peerv1.RelayServiceServer.
func (s server) Read(request *peerv1.ReadRequest, stream peerv1.RelayService_ReadServer) error {
	return s.drive(stream, request.GetTarget(), func(ctx context.Context, d driver.Driver) error {
		want, offset, length := versionFromWire(request.GetWant()), request.GetOffset(), request.GetLength()
		if offset < 0 || length < 0 || offset > want.Size || length > want.Size-offset {
			return fmt.Errorf("%w: %d bytes from %d are not within the file's %d", driver.ErrDenied, length, offset, want.Size)
		}
		return d.Read(ctx, request.GetTarget().GetPath(), want, offset, length, sender{stream})
	})
}

type sender struct {
	stream peerv1.RelayService_ReadServer
}

// Write implements io.Writer. Send has encoded the bytes when it returns.
func (s sender) Write(p []byte) (n int, err error) {
	for data := range slices.Chunk(p, maxDataBytes) {
		if err := s.stream.Send(&peerv1.ReadResponse{Data: data}); err != nil {
			return n, err
		}
		n += len(data)
	}
	return n, nil
}

// Check implements peerv1.RelayServiceServer.
func (s server) Check(request *peerv1.CheckRequest, stream peerv1.RelayService_CheckServer) error {
	return s.drive(stream, request.GetTarget(), func(ctx context.Context, d driver.Driver) error { return d.Check(ctx) })
}

// Find implements peerv1.RelayServiceServer.
func (s server) Find(request *peerv1.FindRequest, stream peerv1.RelayService_FindServer) error {
	return s.drive(stream, request.GetTarget(), func(ctx context.Context, d driver.Driver) error {
		blocks := make([]driver.Block, len(request.GetBlocks()))
		for i, block := range request.GetBlocks() {
			blocks[i].Rolling = block.GetRolling()
			copy(blocks[i].SHA256[:], block.GetSha256())
		}
		select {
		case s.finds <- struct{}{}:
			defer func() { <-s.finds }()
		case <-ctx.Done():
			return ctx.Err()
		}
		offsets, err := find(ctx, d, request.GetTarget().GetPath(), versionFromWire(request.GetWant()), blocks)
		if err != nil {
			return err
		}
		return stream.Send(&peerv1.FindResponse{Offsets: offsets})
	})
}

// find reads the file to its end, even if all is found sooner: only then does the driver say that
// the bytes were those of the version.
func find(ctx context.Context, d driver.Driver, path string, want driver.Version, blocks []driver.Block) ([]int64, error) {
	r, w := io.Pipe()
	var reading sync.WaitGroup
	defer reading.Wait()
	defer func() { _ = r.Close() }()
	reading.Go(func() { w.CloseWithError(d.Read(ctx, path, want, 0, max(want.Size, 0), w)) })
	offsets, err := delta.Find(ctx, r, blocks)
	if err == nil {
		_, err = io.Copy(io.Discard, r)
	}
	return offsets, err
}

// Notify implements peerv1.RelayServiceServer.
func (s server) Notify(request *peerv1.NotifyRequest, stream peerv1.RelayService_NotifyServer) error {
	return s.drive(stream, request.GetTarget(), func(ctx context.Context, d driver.Driver) error {
		notifier, ok := d.(driver.Notifier)
		if !ok {
			return errors.New("the origin is not told of changes")
		}
		var sending sync.Mutex
		send := func(message *peerv1.NotifyResponse) {
			sending.Lock()
			defer sending.Unlock()
			_ = stream.Send(message) // A stream that fails ends the context.
		}
		return notifier.Notify(ctx, request.GetTarget().GetPath(),
			func() { send(&peerv1.NotifyResponse{}) },
			func(path string) { send(&peerv1.NotifyResponse{Changed: append([]byte{}, path...)}) })
	})
}
