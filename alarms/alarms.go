// Package alarms tells people of troubles, by webhook and mail. What is wrong, package advice says.
//
// Two kinds of work meet in a book, which is the alarms of a state machine. A watcher raises and
// clears alarms by the rules (watcher.go), and a courier for each receiver sends what the book owes
// it and records that (courier.go). The leader's book is the log, so the next leader goes on where
// it stopped. A group without a leader has no log: for that one alarm each member has a book of its
// own, on its disk (lookout.go).
package alarms

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"quorate/advice"
	"quorate/clock"
	"quorate/fsm"
	"quorate/node"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/telemetry"
)

// lookInterval lies between two looks at the group, and at what is to be sent.
const lookInterval = time.Second

// Config says who is told of what. Without receivers nothing is raised, and nothing is sent.
type Config struct {
	Site, Member string
	Receivers    []Receiver
	// Rules say who is told; none means that all receivers are told of warnings and worse.
	Rules []Rule
	Quiet QuietHours
	// ClearAfter is for how long a trouble has to be gone.
	ClearAfter time.Duration
	// Kept is what Keep was last given, before a restart: the member's own book.
	Kept []byte
	Keep func([]byte) error
	// Now is the wall clock, for quiet hours and for what people read. Durations go by the monotonic one.
	Now     func() time.Time
	Logger  *slog.Logger
	Metrics *telemetry.Metrics
}

// Receiver is somewhere that messages go.
type Receiver struct {
	Name string
	Sender
}

// Sender is a *Webhook or a *Mail.
type Sender interface {
	// Type is "webhook" or "mail".
	Type() string
	// Send returns nil when the message was taken. Its error holds no secret.
	Send(context.Context, Message) error
}

// Group is what this member sees of its group, with or without a leader.
type Group interface {
	Overview(context.Context) (*quoratev1.GetOverviewResponse, error)
	// QuorumContact is how long ago it heard from a leader.
	QuorumContact() time.Duration
	State() *fsm.State
}

// Alarms is one member's part in alarms.
type Alarms struct {
	Config
	own *ownBook
	// group is set by Run, which then closes running.
	group   Group
	running chan struct{}
	// testing lets one test through at a time.
	testing      chan struct{}
	sent, failed atomic.Uint64
}

// New makes it and registers its metrics. It does nothing before Run.
func New(cfg Config) (*Alarms, error) {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	if len(cfg.Rules) == 0 {
		cfg.Rules = []Rule{{Severity: advice.Warning}}
	}
	a := &Alarms{Config: cfg, running: make(chan struct{}), testing: make(chan struct{}, 1)}
	a.own = newOwnBook(&a.Config)
	return a, a.measure()
}

// Run looks out for the loss of the leader until ctx ends.
func (a *Alarms) Run(ctx context.Context, group Group) {
	a.group = group
	close(a.running)
	l := &lookout{watcher: a.newWatcher(a.own)}
	a.work(ctx, a.own, l.look)
}

// Duty is the node.Duty of alarms.
func (a *Alarms) Duty(l *node.Leadership) { l.Go(func() { a.lead(l) }) }

func (a *Alarms) lead(l leadership) {
	select {
	case <-a.running:
	case <-l.Context().Done():
		return
	}
	b := logBook{l, a.Now}
	a.work(l.Context(), b, a.newWatcher(b).lookAsLeader)
}

// work keeps a book until ctx ends. A receiver that hangs holds up neither the others nor the watcher.
func (a *Alarms) work(ctx context.Context, b book, look func(context.Context)) {
	every := func(do func(context.Context)) {
		for clock.Sleep(ctx, lookInterval) == nil {
			do(ctx)
		}
	}
	var couriers sync.WaitGroup
	for _, r := range a.Config.Receivers {
		couriers.Go(func() { every((&courier{Alarms: a, book: b, to: r}).round) })
	}
	every(func(ctx context.Context) {
		look(ctx)
		a.giveUp(ctx, b)
	})
	couriers.Wait()
}

// book is where alarms are kept.
type book interface {
	state() *fsm.State
	// write returns when state has the command's effect.
	write(context.Context, *logv1.Command) error
	// confirm returns nil if nobody else has taken over the book.
	confirm(context.Context) error
}

// leadership is what alarms need of a node.Leadership.
type leadership interface {
	Context() context.Context
	State() (*fsm.State, <-chan struct{})
	Confirm(ctx context.Context, op string) (uint64, error)
	ProposeInTerm(ctx context.Context, cmd *logv1.Command, settled func()) (*logv1.Outcome, error)
}

// logBook is the log, for the length of one leadership.
type logBook struct {
	leadership
	now func() time.Time
}

func (b logBook) state() *fsm.State {
	state, _ := b.State()
	return state
}

func (b logBook) confirm(ctx context.Context) error {
	_, err := b.Confirm(ctx, "alarms")
	return err
}

func (b logBook) write(ctx context.Context, cmd *logv1.Command) error {
	cmd.WallTime = timestamppb.New(b.now())
	outcome, err := b.ProposeInTerm(ctx, cmd, nil)
	if err != nil {
		return err
	}
	if refusal := fsm.RefusalOf(outcome); refusal != nil {
		return refusal
	}
	for state, changed := b.State(); state.Revision() < outcome.GetRevision(); state, changed = b.State() {
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// Receivers describes the receivers, without their addresses.
func (a *Alarms) Receivers() (all []*quoratev1.AlarmReceiver) {
	for _, r := range a.Config.Receivers {
		described := &quoratev1.AlarmReceiver{Name: r.Name, Type: r.Type()}
		for _, rule := range a.Rules {
			if allows(rule.Receivers, r.Name) {
				described.Rules = append(described.Rules, rule.String())
			}
		}
		if allows(a.Quiet.Receivers, r.Name) {
			described.QuietHours = a.Quiet.String()
		}
		all = append(all, described)
	}
	return all
}

// allows says whether a filter lets something through. An empty one lets all.
func allows[T comparable](filter []T, value T) bool {
	return len(filter) == 0 || slices.Contains(filter, value)
}

func (a *Alarms) measure() error {
	all := func() []*quoratev1.Alarm {
		select {
		case <-a.running:
			return append(a.group.State().Alarms(), a.own.state().Alarms()...)
		default:
			return nil
		}
	}
	return telemetry.Register(a.Metrics, all,
		telemetry.GaugeBy("quorate_alarms_open", "Alarms that are open: those of the log, and this member's own for want of a leader.", []string{"severity"},
			func(all []*quoratev1.Alarm, report telemetry.Report) {
				open := map[string]float64{}
				for _, alarm := range all {
					open[alarm.GetCause().GetSeverity()] += float64(telemetry.Bit(alarm.GetOpen()))
				}
				for s := advice.Notice; s <= advice.Critical; s++ {
					report(open[s.String()], s.String())
				}
			}),
		telemetry.Gauge("quorate_alarm_deliveries_failing", "Alarms and all-clears that wait for a receiver which has failed to take them.",
			func(all []*quoratev1.Alarm) (n int) {
				for _, alarm := range all {
					for _, d := range alarm.GetDeliveries() {
						n += telemetry.Bit(fsm.DeliveryOwed(d) && d.GetFailures() > 0)
					}
				}
				return n
			}),
		telemetry.CounterBy("quorate_alarm_messages_total", "Attempts of this member to send an alarm or an all-clear: sent or failed.", []string{"result"},
			func(_ []*quoratev1.Alarm, report telemetry.Report) {
				report(float64(a.sent.Load()), "sent")
				report(float64(a.failed.Load()), "failed")
			}),
	)
}
