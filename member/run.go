package member

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"time"
)

// start runs all parts. Each that ends without being told to is a failure of the member.
func (m *Member) start(p *parts) {
	ctx, cancel := context.WithCancel(context.Background())
	m.stopManager, m.stopAudits = cancel, m.audits.start()
	m.running.Go(func() { m.trimCache(ctx) })
	m.running.Go(func() { m.tellLevels(ctx) })
	m.running.Go(func() { p.silences.Run(ctx, m.node.Node) })
	m.running.Go(func() { m.node.WatchProcesses(ctx, p.raft) })
	m.running.Go(func() { m.trust.keep(ctx) })
	m.running.Go(func() { m.revocations.follow(ctx) })
	m.running.Go(func() { m.revocations.catchUp(ctx) })
	m.running.Go(func() { m.reviewConnections(ctx) })
	m.running.Go(func() { m.certificates.run(ctx) })
	m.running.Go(func() { m.revocations.endConnections(ctx) })
	m.sources.start()
	m.running.Go(func() { m.sources.follow(ctx) })
	m.running.Go(func() { m.compareSources(ctx, p.settings.Gateway.CompareInterval) })
	m.running.Go(func() { m.followAddress(ctx) })
	m.running.Go(func() { m.mirror.Run(ctx) })
	m.running.Go(func() { m.alarms.Run(ctx, alarmGroup{m}) })
	for name, run := range map[string]func() error{
		"redundancy": func() error { return m.manager.Load().Run(ctx) },
		"grpc":       func() error { return m.rpc.ServeGRPC(p.grpc) },
		"http":       func() error { return m.rpc.ServeHTTP(p.http) },
		"opcua":      func() error { return m.opcua.Serve(p.opcua) },
		"node": func() error {
			select {
			case err := <-m.node.Fatal():
				return err
			case <-ctx.Done():
				return nil
			}
		},
	} {
		m.running.Go(func() {
			err := run()
			if m.stopping.Load() {
				return
			}
			if err == nil {
				err = errors.New("ended by itself")
			}
			m.failures <- fmt.Errorf("%s: %w", name, err)
		})
	}
}

// Failed delivers what makes the member unable to go on.
func (m *Member) Failed() <-chan error { return m.failures }

// Stop stops the member in order, and waits for each step for as long as ctx lets it.
func (m *Member) Stop(ctx context.Context) error {
	m.stopping.Store(true)
	m.manager.Load().Resign(ctx) // Before its clients lose their connections, another server is ready for them.
	errs := []error{named("opcua", m.opcua.Shutdown(ctx))}
	m.writes.Close()
	m.gateway.Close()
	if m.history != nil {
		m.history.Close()
	}
	m.page.Close() // Its streams have no end by themselves.
	errs = append(errs, named("rpc", m.rpc.Shutdown(ctx)), named("origins", m.closeOrigins()))
	m.stopAudits()
	m.stopManager()
	errs = append(errs, named("node", m.node.Shutdown(ctx)), named("metrics", m.metrics.Shutdown(ctx)))
	m.running.Wait()
	return errors.Join(errs...)
}

func named(part string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s: %w", part, err)
}

// Stopping says whether Stop was called.
func (m *Member) Stopping() bool { return m.stopping.Load() }

// shutdownLimit is how long a member may take to end what is in flight and hand over, and stopLimit is when its process ends whatever still hangs: a store that
// never returns must not keep a member alive that serves nobody.
const (
	shutdownLimit = 10 * time.Second
	stopLimit     = 30 * time.Second
)

// RunUntil waits for the end of ctx or of the member, whichever is first, and stops the member in order.
func (m *Member) RunUntil(ctx context.Context) error {
	var failure error
	select {
	case <-ctx.Done():
		m.logger.Info("stopping")
	case failure = <-m.Failed():
		m.logger.Error("the member can't go on", "error", failure)
		failure = fmt.Errorf("the member can't go on: %w", failure)
	}
	stopping, cancel := context.WithTimeout(context.Background(), shutdownLimit)
	defer cancel()
	if err := within(stopLimit, func() error { return m.Stop(stopping) }); err != nil {
		return errors.Join(failure, fmt.Errorf("stop: %w", err))
	}
	m.logger.Info("stopped")
	return failure
}

// within calls stop, and waits for it so long at most.
func within(limit time.Duration, stop func() error) error {
	stopped := make(chan error, 1)
	go func() { stopped <- stop() }()
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case err := <-stopped:
		return err
	case <-timer.C:
		return fmt.Errorf("not done after %v", limit)
	}
}

// NewLogger returns the logger that the settings ask for.
func NewLogger(s *Settings, w io.Writer) *slog.Logger {
	handler := slog.Handler(slog.NewTextHandler(w, &slog.HandlerOptions{Level: s.logLevel()}))
	if s.Log.Format == "json" {
		handler = slog.NewJSONHandler(w, &slog.HandlerOptions{Level: s.logLevel()})
	}
	return slog.New(handler)
}
