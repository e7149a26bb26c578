// Package outbox delivers each change of a device's effective level to Kafka and MQTT 5, in order
// for each device and at least once, and takes NCMP's reports from Kafka. Both are duties of the
// leader. How far a sink has got is in the log, so the next leader goes on with the same events.
package outbox

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"quorate/fsm"
	"quorate/node"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/telemetry"
)

const (
	// maxBatch is the most events that are sent before the cursor moves, and so the most repeats
	// that one failure causes.
	maxBatch = 4096
	// brokerTimeout bounds connecting, and the delivery of one batch.
	brokerTimeout = 30 * time.Second
	// lookPause is the least time between two looks at a busy state.
	lookPause = 20 * time.Millisecond
	// A failure is tried again after minRetry, and then after twice as long each time.
	minRetry, maxRetry = 100 * time.Millisecond, 5 * time.Second
	// warnInterval is the least time between two warnings about one sink.
	warnInterval = time.Minute
)

// Config says where changes go. Without Kafka and MQTT the outbox only removes former sinks.
type Config struct {
	// Site names the group: in the source of events, and in the ids by which brokers know it.
	Site    string
	Kafka   *Kafka
	MQTT    *MQTT
	Logger  *slog.Logger
	Metrics *telemetry.Metrics
}

// Outbox is the duty of one member.
type Outbox struct {
	logger *slog.Logger
	sinks  []*sink
	intake intake
}

// leadership is what the outbox needs of a node.Leadership.
type leadership interface {
	Context() context.Context
	Go(work func())
	State() (*fsm.State, <-chan struct{})
	Confirm(ctx context.Context, op string) (uint64, error)
	ProposeInTerm(ctx context.Context, cmd *logv1.Command, settled func()) (*logv1.Outcome, error)
}

// connection is to a broker. It is of no use after an error.
type connection interface {
	// send returns nil when the broker has acknowledged all events.
	send(ctx context.Context, events []event) error
	close()
}

type sink struct {
	name string
	// connect ends the connection of whoever delivered to this sink before.
	connect                      func(context.Context) (connection, error)
	delivered, resyncs, failures atomic.Uint64
}

// New makes the outbox and registers its metrics. It connects to nothing before the member leads.
func New(cfg Config) (*Outbox, error) {
	o := &Outbox{logger: cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))}
	id, source := "quorate-"+cfg.Site, "urn:quorate:"+cfg.Site
	if k := cfg.Kafka; k != nil {
		if k.Topic != "" {
			o.sinks = append(o.sinks, k.sink("kafka", id, k.Topic, nativeFormat(source)))
		}
		if k.NCMP {
			o.sinks = append(o.sinks, k.sink("ncmp", id+"-ncmp", ncmpEventsTopic, ncmpFormat))
			o.intake.kafka, o.intake.group = k, id
		}
	}
	if cfg.MQTT != nil {
		o.sinks = append(o.sinks, cfg.MQTT.sink(id, nativeFormat(source)))
	}
	return o, o.measure(cfg.Metrics)
}

// Duty is the node.Duty of the outbox.
func (o *Outbox) Duty(l *node.Leadership) { o.begin(l) }

func (o *Outbox) begin(l leadership) {
	run := func(name string, failures *atomic.Uint64, work func(leadership) error) {
		l.Go(func() { o.keepTrying(l, name, failures, work) })
	}
	run("former sinks", new(atomic.Uint64), o.removeFormerSinks)
	for _, s := range o.sinks {
		run(s.name, &s.failures, s.deliver)
	}
	if o.intake.kafka != nil {
		run(ncmpReportsTopic, &o.intake.failures, o.intake.consume)
	}
}

// keepTrying does work, once all members know devices, until it succeeds or the leadership ends.
func (o *Outbox) keepTrying(l leadership, name string, failures *atomic.Uint64, work func(leadership) error) {
	ctx := l.Context()
	for state, changed := l.State(); state.CommandVersion() < fsm.DeviceVersion; state, changed = l.State() {
		if !awaitChange(ctx, changed) {
			return
		}
	}
	var quiet <-chan time.Time
	for retry := minRetry; ; retry = min(2*retry, maxRetry) {
		calm := time.After(warnInterval)
		err := work(l)
		if err == nil || ctx.Err() != nil {
			return
		}
		if failures.Add(1); quiet == nil || fired(quiet) {
			o.logger.Warn("outbox failed and keeps trying", "with", name, "error", err)
			quiet = time.After(warnInterval)
		}
		if fired(calm) {
			retry = minRetry
		}
		if !await(ctx, time.After(retry)) {
			return
		}
	}
}

func fired(timer <-chan time.Time) bool {
	select {
	case <-timer:
		return true
	default:
		return false
	}
}

func await[T any](ctx context.Context, c <-chan T) bool {
	select {
	case <-c:
		return true
	case <-ctx.Done():
		return false
	}
}

func awaitChange(ctx context.Context, changed <-chan struct{}) bool {
	return await(ctx, time.After(lookPause)) && await(ctx, changed)
}

func propose(l leadership, cmd *logv1.Command) (*logv1.Outcome, error) {
	outcome, err := l.ProposeInTerm(l.Context(), cmd, nil)
	if err != nil {
		return nil, err
	}
	if refusal := fsm.RefusalOf(outcome); refusal != nil {
		return nil, refusal
	}
	return outcome, nil
}

// confirmed returns a state that has all that was acknowledged, if this member still leads.
func confirmed(l leadership) (*fsm.State, error) {
	if _, err := l.Confirm(l.Context(), "outbox"); err != nil {
		return nil, err
	}
	state, _ := l.State()
	return state, nil
}

// removeFormerSinks lets go of the backlog of sinks that are no longer configured.
func (o *Outbox) removeFormerSinks(l leadership) error {
	state, _ := l.State()
	for _, known := range state.Sinks() {
		name := known.GetName()
		if slices.ContainsFunc(o.sinks, func(s *sink) bool { return s.name == name }) {
			continue
		}
		if _, err := propose(l, &logv1.Command{Body: &logv1.Command_RemoveSink{RemoveSink: &logv1.RemoveSink{Name: name}}}); err != nil {
			return err
		}
		o.logger.Warn("removed a sink that this member's settings lack", "sink", name)
	}
	return nil
}

// deliver connects and delivers until something fails.
func (s *sink) deliver(l leadership) error {
	// The first confirmation keeps a deposed leader from cutting its successor off. The second shows
	// that every successor connects later than this member did, and so fences it.
	if _, err := confirmed(l); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(l.Context(), brokerTimeout)
	conn, err := s.connect(ctx)
	if cancel(); err != nil {
		return err
	}
	defer conn.close()
	if _, err := confirmed(l); err != nil {
		return err
	}
	for {
		state, changed := l.State()
		if err := s.catchUp(l, conn, state); err != nil {
			return err
		}
		if !awaitChange(l.Context(), changed) {
			return l.Context().Err()
		}
	}
}

// catchUp delivers all that waits in a state. Moving a cursor adds nothing to a backlog, so an idle
// group writes nothing.
func (s *sink) catchUp(l leadership, conn connection, state *fsm.State) error {
	sinks := state.Sinks()
	i := slices.IndexFunc(sinks, func(known *quoratev1.Sink) bool { return known.GetName() == s.name })
	var events iter.Seq[event]
	switch {
	case i < 0 || sinks[i].GetNeedsResync():
		s.resyncs.Add(1)
		events = levelsOf(state)
	case sinks[i].GetBacklog() == 0:
		return nil
	default:
		changes, kept := state.DeviceChanges(fsm.DeviceCursor{Revision: sinks[i].GetRevision(), Device: sinks[i].GetDevice()})
		if !kept {
			return errors.New("the changes behind the cursor are no longer kept")
		}
		events = eventsOf(changes)
	}
	var batch []event
	for e := range events {
		if batch = append(batch, e); len(batch) < maxBatch {
			continue
		}
		err := s.send(l, conn, batch)
		// A resync has no place among the changes until it is whole.
		if err == nil && !e.resync {
			err = s.advance(l, e.GetRevision(), e.GetId())
		}
		if err != nil {
			return err
		}
		batch = batch[:0]
	}
	if len(batch) > 0 {
		if err := s.send(l, conn, batch); err != nil {
			return err
		}
	}
	return s.advance(l, state.Revision(), "")
}

func (s *sink) send(l leadership, conn connection, batch []event) error {
	ctx, cancel := context.WithTimeout(l.Context(), brokerTimeout)
	defer cancel()
	if err := conn.send(ctx, batch); err != nil {
		return err
	}
	s.delivered.Add(uint64(len(batch)))
	return nil
}

// advance returns when the leadership's state has the new cursor.
func (s *sink) advance(l leadership, revision uint64, device string) error {
	outcome, err := propose(l, &logv1.Command{Body: &logv1.Command_AdvanceSink{AdvanceSink: &logv1.AdvanceSink{Name: s.name, Revision: revision, Device: device}}})
	if err != nil {
		return err
	}
	for state, changed := l.State(); state.Revision() < outcome.GetRevision(); state, changed = l.State() {
		if !await(l.Context(), changed) {
			return l.Context().Err()
		}
	}
	return nil
}

func (o *Outbox) measure(m *telemetry.Metrics) error {
	bySink := func(name, help string, of func(*sink) *atomic.Uint64) telemetry.Metric[*Outbox] {
		return telemetry.CounterBy(name, help, []string{"sink"}, func(o *Outbox, report telemetry.Report) {
			for _, name := range []string{"kafka", "mqtt", "ncmp"} {
				count := uint64(0)
				if i := slices.IndexFunc(o.sinks, func(s *sink) bool { return s.name == name }); i >= 0 {
					count = of(o.sinks[i]).Load()
				}
				report(float64(count), name)
			}
		})
	}
	return telemetry.Register(m, func() *Outbox { return o },
		bySink("quorate_outbox_events_total", "Events that this member delivered as leader, with those that the preset ncmp omits.", func(s *sink) *atomic.Uint64 { return &s.delivered }),
		bySink("quorate_outbox_resyncs_total", "Resyncs that this member began as leader.", func(s *sink) *atomic.Uint64 { return &s.resyncs }),
		bySink("quorate_outbox_failures_total", "Attempts to connect or deliver that failed.", func(s *sink) *atomic.Uint64 { return &s.failures }),
		telemetry.Counter("quorate_ncmp_intake_failures_total", "Attempts to read dmi-device-heartbeat that failed.", func(o *Outbox) uint64 { return o.intake.failures.Load() }),
		telemetry.CounterBy("quorate_ncmp_records_total", "Records of dmi-device-heartbeat that this member read as leader: taken, malformed or unknown_device.",
			[]string{"result"}, func(o *Outbox, report telemetry.Report) {
				report(float64(o.intake.taken.Load()), "taken")
				report(float64(o.intake.malformed.Load()), "malformed")
				report(float64(o.intake.unknown.Load()), "unknown_device")
			}),
	)
}
