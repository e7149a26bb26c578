package relay

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync/atomic"

	"google.golang.org/grpc"

	"quorate/origins/driver"
	peerv1 "quorate/proto/quorate/peer/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// maxBlocks bounds the blocks of one search, which stand for 64 GiB. More take several.
const maxBlocks = 1 << 16

// relayed is the driver of an origin that other members reach.
type relayed struct {
	relay    *Relay
	origin   *quoratev1.Origin
	settings []byte
	// first is the index of the member that is asked first: the one that answered last.
	first  atomic.Int64
	closed context.Context
	close  context.CancelFunc
}

// Driver returns a driver that reads an origin through its members. It is a driver.Finder, and for
// a local origin a driver.Notifier. It does no I/O.
func (r *Relay) Driver(origin *quoratev1.Origin) driver.Driver {
	d := &relayed{relay: r, origin: origin, settings: settingsSum(origin)}
	d.closed, d.close = context.WithCancel(context.Background())
	if origin.GetLocal() != nil {
		return notifying{d}
	}
	return d
}

func (d *relayed) target(path string) *peerv1.RelayTarget {
	return &peerv1.RelayTarget{Origin: d.origin.GetId(), Settings: d.settings, Path: path}
}

// through makes a call at one member after the other, until one answers that reaches the origin. A
// call that has delivered something is not made again; the next call goes to the next member.
func through[T any](ctx context.Context, d *relayed, path string, open opener[T], each func(*T) error) error {
	if err := driver.CheckPath(path); err != nil {
		return err
	}
	call, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(d.closed, cancel)()
	members, first := d.origin.GetMembers(), int(d.first.Load())
	queue := make([]int, len(members))
	for i := range queue {
		queue[i] = (first + i) % len(members)
	}
	var failures []string
	for turn := 0; turn < len(queue) && d.closed.Err() == nil; turn++ {
		at := queue[turn]
		var delivered bool
		var callers error
		// A silent member is asked again at the end, and the last in the queue is waited for.
		err := ask(call, d.relay, members[at], turn == len(queue)-1, open, func(message *T) error {
			if delivered, callers = true, ctx.Err(); callers == nil {
				callers = each(message)
			}
			return callers
		})
		if callers != nil {
			return callers
		}
		if answered(err) {
			d.first.Store(int64(at))
			return err
		}
		if err := ended(ctx); err != nil {
			return fmt.Errorf("through %s: %w", members[at], err)
		}
		d.first.CompareAndSwap(int64(at), int64((at+1)%len(members)))
		failures = append(failures, fmt.Sprintf("through %s: %v", members[at], err))
		if delivered {
			break
		}
		if errors.Is(err, errSilent) && turn < len(members) {
			queue = append(queue, at)
		}
	}
	if d.closed.Err() != nil {
		return fmt.Errorf("%w: the origin was closed", driver.ErrUnreachable)
	}
	return fmt.Errorf("%w: %s", driver.ErrUnreachable, strings.Join(failures, "; "))
}

// answered says whether a result is the origin's own, which another member would get as well.
func answered(err error) bool {
	_, classed := errors.AsType[*failure](err)
	_, degraded := errors.AsType[*driver.Degraded](err)
	return err == nil || degraded || classed && !errors.Is(err, driver.ErrUnreachable)
}

// Stat implements driver.Driver.
func (d *relayed) Stat(ctx context.Context, path string) (driver.Entry, error) {
	var entry *peerv1.RelayEntry
	err := through(ctx, d, path, func(ctx context.Context, c peerv1.RelayServiceClient) (grpc.ServerStreamingClient[peerv1.StatResponse], error) {
		return c.Stat(ctx, &peerv1.StatRequest{Target: d.target(path)})
	}, func(m *peerv1.StatResponse) error {
		entry = m.GetEntry()
		return nil
	})
	if err != nil {
		return driver.Entry{}, err
	}
	return entryFromWire(entry), nil
}

// List implements driver.Driver.
func (d *relayed) List(ctx context.Context, dir string, each func(driver.Entry) error) error {
	return through(ctx, d, dir, func(ctx context.Context, c peerv1.RelayServiceClient) (grpc.ServerStreamingClient[peerv1.ListResponse], error) {
		return c.List(ctx, &peerv1.ListRequest{Target: d.target(dir)})
	}, func(m *peerv1.ListResponse) error {
		for _, entry := range m.GetEntries() {
			if err := ctx.Err(); err != nil {
				return err
			}
			if err := each(entryFromWire(entry)); err != nil {
				return err
			}
		}
		return nil
	})
}

// Read implements driver.Driver.
func (d *relayed) Read(ctx context.Context, path string, want driver.Version, offset, length int64, w io.Writer) error {
	left := length
	err := through(ctx, d, path, func(ctx context.Context, c peerv1.RelayServiceClient) (grpc.ServerStreamingClient[peerv1.ReadResponse], error) {
		return c.Read(ctx, &peerv1.ReadRequest{Target: d.target(path), Want: versionToWire(want), Offset: offset, Length: length})
	}, func(m *peerv1.ReadResponse) error {
		if left -= int64(len(m.GetData())); left < 0 {
			return fmt.Errorf("%w: the member sent more than the %d bytes that were asked for", driver.ErrCorrupt, length)
		}
		_, err := w.Write(m.GetData())
		return err
	})
	if err == nil && left > 0 {
		return fmt.Errorf("%w: the member sent %d of %d bytes", driver.ErrCorrupt, length-left, length)
	}
	return err
}

// Check implements driver.Driver.
func (d *relayed) Check(ctx context.Context) error {
	return through(ctx, d, "", func(ctx context.Context, c peerv1.RelayServiceClient) (grpc.ServerStreamingClient[peerv1.CheckResponse], error) {
		return c.Check(ctx, &peerv1.CheckRequest{Target: d.target("")})
	}, func(*peerv1.CheckResponse) error { return nil })
}

// Find implements driver.Finder. It finds nothing where the other member would have to fetch the
// file to look.
func (d *relayed) Find(ctx context.Context, path string, want driver.Version, blocks []driver.Block) ([]int64, error) {
	if !searchable(d.origin) {
		return slices.Repeat([]int64{-1}, len(blocks)), driver.CheckPath(path)
	}
	offsets := make([]int64, 0, len(blocks))
	for some := range slices.Chunk(blocks, maxBlocks) {
		request := &peerv1.FindRequest{Target: d.target(path), Want: versionToWire(want)}
		for i := range some {
			request.Blocks = append(request.Blocks, &peerv1.RelayBlock{Rolling: some[i].Rolling, Sha256: some[i].SHA256[:]})
		}
		err := through(ctx, d, path, func(ctx context.Context, c peerv1.RelayServiceClient) (grpc.ServerStreamingClient[peerv1.FindResponse], error) {
			return c.Find(ctx, request)
		}, func(m *peerv1.FindResponse) error {
			offsets = append(offsets, m.GetOffsets()...)
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	if len(offsets) != len(blocks) {
		return nil, fmt.Errorf("%w: the member sent %d offsets for %d blocks", driver.ErrCorrupt, len(offsets), len(blocks))
	}
	return offsets, nil
}

func searchable(o *quoratev1.Origin) bool { return o.GetLocal() != nil || o.GetNfs() != nil }

// Close implements driver.Driver. The connections are the member's, and stay.
func (d *relayed) Close() error {
	d.close()
	return nil
}

// notifying is the driver of a relayed origin whose own driver is told of changes.
type notifying struct{ *relayed }

// Notify implements driver.Notifier.
func (d notifying) Notify(ctx context.Context, dir string, ready func(), changed func(path string)) error {
	return through(ctx, d.relayed, dir, func(ctx context.Context, c peerv1.RelayServiceClient) (grpc.ServerStreamingClient[peerv1.NotifyResponse], error) {
		return c.Notify(ctx, &peerv1.NotifyRequest{Target: d.target(dir)})
	}, func(m *peerv1.NotifyResponse) error {
		if m.Changed == nil {
			ready()
		} else {
			changed(string(m.GetChanged()))
		}
		return nil
	})
}
