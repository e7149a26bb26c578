package adapter

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"time"

	"quorate/client"
	quoratev1 "quorate/proto/quorate/v1"
)

// confirmEvery is how often the group wants to hear of an adapter; after three times it is silent.
const confirmEvery = time.Minute

// Run confirms the untrusted devices, at once and then each minute, and answers audits. Call it
// after Register. It returns nil when ctx ends, and an error when the group refuses, as after the
// adapter's removal. Three minutes after its end the group takes the adapter for unavailable.
func (a *Adapter) Run(ctx context.Context) error {
	a.mu.Lock()
	registered := a.devices != nil
	a.mu.Unlock()
	if !registered {
		return fmt.Errorf("adapter %s: %w", a.name, ErrNotRegistered)
	}
	running, cancel := context.WithCancel(ctx)
	ended := make(chan error, 2)
	var both sync.WaitGroup
	both.Go(func() { ended <- a.keepConfirming(running) })
	both.Go(func() { ended <- a.persist(running, "audit", func() error { return a.answerAudits(running) }) })
	err := <-ended
	cancel()
	both.Wait()
	if ctx.Err() != nil {
		return nil
	}
	return err
}

func (a *Adapter) keepConfirming(ctx context.Context) error {
	ticker := time.NewTicker(confirmEvery)
	defer ticker.Stop()
	for {
		if err := a.persist(ctx, "confirm", func() error { return a.confirm(ctx) }); err != nil {
			return err
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return nil
		}
	}
}

func (a *Adapter) confirm(ctx context.Context) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	request := &quoratev1.ConfirmDevicesRequest{Adapter: a.name}
	for id, d := range a.devices {
		if d.level < Complete || !d.lostAt.IsZero() {
			sum := sha256.Sum256([]byte(id))
			request.Untrusted++
			request.Digest ^= binary.BigEndian.Uint64(sum[:])
		}
	}
	_, err := a.group.ConfirmDevices(ctx, request)
	return err
}

// answerAudits answers those of one stream. A new stream brings the one that is wanted anew.
func (a *Adapter) answerAudits(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := a.group.WatchAudits(ctx, &quoratev1.WatchAuditsRequest{Adapter: a.name})
	if err != nil {
		return err
	}
	theirs := map[string]device{}
	for {
		page, err := stream.Recv()
		if err != nil {
			return err
		}
		for _, d := range page.GetDevices() {
			if d.GetReason() == quoratev1.TrustReason_TRUST_REASON_ABSENT {
				continue
			}
			known := device{birth: d.GetBirth(), level: d.GetReportedLevel()}
			if d.GetHeartbeatLost() != nil {
				known.lostAt = a.options.Now()
			}
			theirs[d.GetId()] = known
		}
		if !page.GetLast() {
			continue
		}
		err = a.answer(ctx, page, theirs)
		switch client.ReasonOf(err) {
		case client.ReasonStaleAudit, client.ReasonUnknownDevice, client.ReasonDeviceTaken:
			return errAgain
		}
		if err != nil {
			return err
		}
		theirs = map[string]device{}
	}
}

// answer reports where the group's devices differ from the program's, and then ends the audit.
// Devices that were removed are forgotten. Those that somebody else has registered are NONE, as
// the program has said nothing of them.
func (a *Adapter) answer(ctx context.Context, last *quoratev1.WatchAuditsResponse, theirs map[string]device) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if last.GetHeader().GetRevision() < a.registered {
		return errAgain
	}
	known := make(map[string]*device, len(theirs))
	var differ []string
	for id, their := range theirs {
		d := a.devices[id]
		if d == nil {
			d = &device{level: None}
		}
		known[id], d.birth = d, their.birth
		if d.level != their.level || d.lostAt.IsZero() != their.lostAt.IsZero() {
			differ = append(differ, id)
		}
	}
	a.devices = known
	if err := errors.Join(a.sendLevels(ctx, differ), a.sendHeartbeats(ctx, differ)); err != nil {
		return err
	}
	_, err := a.group.AnswerAudit(ctx, &quoratev1.AnswerAuditRequest{Adapter: a.name, Audit: last.GetAudit().GetNumber()})
	return err
}
