// Package adapter is for programs that manage devices and tell a Quorate group how they are.
//
// Such a program calls Register with all its devices, keeps Run running, and calls Lost, Restored
// and Report when something changes. The package remembers what was said, repeats it until the
// group has acknowledged it, and confirms it and answers audits from that memory. A program that
// loses sight of its devices must therefore report them as NONE, or end Run.
package adapter

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/durationpb"

	"quorate/client"
	"quorate/clock"
	quoratev1 "quorate/proto/quorate/v1"
)

// The levels of a device.
const (
	None     = quoratev1.TrustLevel_TRUST_LEVEL_NONE
	Poor     = quoratev1.TrustLevel_TRUST_LEVEL_POOR
	Partial  = quoratev1.TrustLevel_TRUST_LEVEL_PARTIAL
	Complete = quoratev1.TrustLevel_TRUST_LEVEL_COMPLETE
)

const (
	// maxBatch is how many devices a member takes in one call, and maxAge the oldest loss.
	maxBatch = 1000
	maxAge   = 30 * 24 * time.Hour
	// retryPause is the wait before a call or a stream is tried again.
	retryPause = 200 * time.Millisecond
)

// Options may all be left out.
type Options struct {
	// Logger is told of what is tried again.
	Logger *slog.Logger
	// Now is the clock by which lost heartbeats age; time.Now if nil.
	Now func() time.Time
}

// Adapter speaks for one adapter. It may be used from many goroutines; their calls take turns, so
// that a repetition never overtakes a newer report.
type Adapter struct {
	name    string
	group   quoratev1.DeviceServiceClient
	options Options

	mu      sync.Mutex
	devices map[string]*device
	// registered is the revision at which the last registration ended.
	registered uint64
}

// device is what the program last said of one.
type device struct {
	birth uint64
	level quoratev1.TrustLevel
	// lostAt is zero while its heartbeat is there.
	lostAt time.Time
}

// New returns the adapter of that name, which an operator has added to the group.
func New(group *client.Client, name string, options Options) *Adapter {
	if options.Logger == nil {
		options.Logger = slog.New(slog.DiscardHandler)
	}
	if options.Now == nil {
		options.Now = time.Now
	}
	return &Adapter{name: name, group: group.Devices(), options: options}
}

// Lost reports that the heartbeats of devices have been missing for age. Like all reports it
// returns when the group has acknowledged or refused it, or ctx has ended.
func (a *Adapter) Lost(ctx context.Context, age time.Duration, ids ...string) error {
	if age < 0 {
		return fmt.Errorf("adapter: age: %v is negative", age)
	}
	at := a.options.Now().Add(-age)
	return a.change(ids, func(_ string, d *device) {
		if d.lostAt.IsZero() {
			d.lostAt = at
		}
	}, func() error { return a.sendHeartbeats(ctx, ids) })
}

// Restored reports that the heartbeats of devices are back.
func (a *Adapter) Restored(ctx context.Context, ids ...string) error {
	return a.change(ids, func(_ string, d *device) { d.lostAt = time.Time{} }, func() error { return a.sendHeartbeats(ctx, ids) })
}

// Report sets the level of devices at once. One above None also restores their heartbeats.
func (a *Adapter) Report(ctx context.Context, level quoratev1.TrustLevel, ids ...string) error {
	if level < None || level > Complete {
		return fmt.Errorf("adapter: level: %d is not None, Poor, Partial or Complete", level)
	}
	var heard []string
	return a.change(ids, func(id string, d *device) {
		if d.report(level) {
			heard = append(heard, id)
		}
	}, func() error {
		if err := a.sendLevels(ctx, ids); err != nil {
			return err
		}
		return a.sendHeartbeats(ctx, heard)
	})
}

// report sets the level, and says whether that has restored the heartbeat.
func (d *device) report(level quoratev1.TrustLevel) (heard bool) {
	if d.level, heard = level, level > None && !d.lostAt.IsZero(); heard {
		d.lostAt = time.Time{}
	}
	return heard
}

// change edits devices, if all are known, and sends that.
func (a *Adapter) change(ids []string, edit func(string, *device), send func() error) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, id := range ids {
		if a.devices[id] == nil {
			return fmt.Errorf("adapter: device %q: %w", id, ErrNotRegistered)
		}
	}
	for _, id := range ids {
		edit(id, a.devices[id])
	}
	return send()
}

// ErrNotRegistered means that a device was not in the last Register, or has been removed since.
var ErrNotRegistered = errors.New("it is not registered: call Register")

func (a *Adapter) sendLevels(ctx context.Context, ids []string) error {
	return a.inBatches(ctx, ids, func(batch []string) error {
		request := &quoratev1.ReportLevelsRequest{Adapter: a.name}
		for _, id := range batch {
			request.Reports = append(request.Reports, &quoratev1.LevelReport{Id: id, Level: a.devices[id].level, Birth: a.devices[id].birth})
		}
		_, err := a.group.ReportLevels(ctx, request)
		return err
	})
}

func (a *Adapter) sendHeartbeats(ctx context.Context, ids []string) error {
	return a.inBatches(ctx, ids, func(batch []string) error {
		request, now := &quoratev1.ReportHeartbeatsRequest{Adapter: a.name}, a.options.Now()
		for _, id := range batch {
			d := a.devices[id]
			report := &quoratev1.HeartbeatReport{Id: id, Birth: d.birth}
			if !d.lostAt.IsZero() {
				report.Lost, report.Age = true, durationpb.New(min(now.Sub(d.lostAt), maxAge))
			}
			request.Reports = append(request.Reports, report)
		}
		_, err := a.group.ReportHeartbeats(ctx, request)
		return err
	})
}

func (a *Adapter) inBatches(ctx context.Context, ids []string, send func([]string) error) error {
	for batch := range slices.Chunk(ids, maxBatch) {
		if err := a.persist(ctx, "report", func() error { return send(batch) }); err != nil {
			return err
		}
	}
	return nil
}

// errAgain asks persist for another attempt.
var errAgain = errors.New("it is out of date")

// persist tries until it succeeds, the group refuses it, or ctx ends.
func (a *Adapter) persist(ctx context.Context, what string, try func() error) error {
	for {
		err := try()
		if err == nil {
			return nil
		}
		if !passes(err) {
			return fmt.Errorf("adapter %s: %s: %w", a.name, what, err)
		}
		if clock.Sleep(ctx, retryPause) != nil {
			return fmt.Errorf("adapter %s: %s: %w", a.name, what, errors.Join(ctx.Err(), err))
		}
		a.options.Logger.Warn("trying again", "adapter", a.name, "what", what, "error", err)
	}
}

// passes says whether an error may go away by itself.
func passes(err error) bool {
	e := client.AsError(err)
	if e == nil {
		return errors.Is(err, io.EOF) || errors.Is(err, errAgain)
	}
	return e.RetryDelay > 0 || e.Reason == client.ReasonUnknownOutcome || e.Reason == client.ReasonNotYetSupported ||
		e.Code == codes.Unavailable || e.Code == codes.DeadlineExceeded || e.Code == codes.Canceled
}
