package devices

import (
	"context"
	"encoding/json"
	"net/http"
	"sync/atomic"
	"time"

	"quorate/clock"
	"quorate/fsm"
	"quorate/node"
	logv1 "quorate/proto/quorate/log/v1"
	peerv1 "quorate/proto/quorate/peer/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	// failedChecks in a row, retryPause apart, make the leader ask the other members.
	failedChecks = 3
	retryPause   = time.Second
	// wordTimeout is how long another member has for its word.
	wordTimeout = callTimeout + 2*time.Second
	// proposeTimeout bounds one command. If it fails, the next check brings it again.
	proposeTimeout = 5 * time.Second
	// lookPause is the least time between two looks at a busy state.
	lookPause = 100 * time.Millisecond
)

// target is what is called for an adapter. When it changes, the adapter is taken for a new one.
type target struct {
	name, healthURL, auditURL string
	ncmp                      bool
}

// watched is one adapter under one leadership.
type watched struct {
	target
	checker    *Checker
	leadership *node.Leadership
	stop       context.CancelFunc
	// checkNow and auditNow cut the wait for the next interval short.
	checkNow, auditNow chan struct{}
	// audit is the number of the last audit that lead has seen wanted.
	audit uint32
}

// lead watches each adapter that has a URL, for as long as it has that one.
func (c *Checker) lead(l *node.Leadership) {
	all := map[target]*watched{}
	for {
		state, changed := l.State()
		current := make(map[target]*watched, len(all))
		for _, a := range state.Adapters() {
			s := a.GetSettings()
			t := target{a.GetName(), s.GetHealthUrl(), s.GetAuditUrl(), s.GetNcmp()}
			w := all[t]
			if w == nil {
				w = c.watch(l, t)
			}
			current[t] = w
			delete(all, t)
			if audit := a.GetAudit(); audit.GetWanted() && audit.GetNumber() != w.audit {
				w.audit = audit.GetNumber()
				wake(w.auditNow)
			}
		}
		for _, gone := range all {
			gone.stop()
		}
		all = current
		if clock.Sleep(l.Context(), lookPause) != nil {
			return
		}
		select {
		case <-changed:
		case <-l.Context().Done():
			return
		}
	}
}

func (c *Checker) watch(l *node.Leadership, t target) *watched {
	ctx, stop := context.WithCancel(l.Context())
	w := &watched{target: t, checker: c, leadership: l, stop: stop, checkNow: make(chan struct{}, 1), auditNow: make(chan struct{}, 1)}
	if t.healthURL != "" {
		wake(w.checkNow)
		l.Go(func() { w.repeat(ctx, w.checkNow, w.check) })
	}
	if t.auditURL != "" {
		l.Go(func() { w.repeat(ctx, w.auditNow, w.askForAudit) })
	}
	return w
}

// repeat works when it is woken, and an interval after it last began.
func (w *watched) repeat(ctx context.Context, now <-chan struct{}, work func(context.Context)) {
	due := time.NewTimer(w.checker.cfg.Interval)
	defer due.Stop()
	for ctx.Err() == nil {
		select {
		case <-now:
		case <-due.C:
		case <-ctx.Done():
			return
		}
		due.Reset(w.checker.cfg.Interval)
		work(ctx)
	}
}

// adapter is as the state has it now; nil once it is removed.
func (w *watched) adapter() *quoratev1.Adapter {
	state, _ := w.leadership.State()
	a, _ := state.Adapter(w.name)
	return a
}

func (w *watched) down() bool { return w.adapter().GetUnreachable() != "" }

// check finds out whether any member reaches the adapter, and commits that if it is news.
func (w *watched) check(ctx context.Context) {
	err := w.checker.health(ctx, w.healthURL)
	for failed := 1; err != nil && failed < failedChecks && !w.ncmp && !w.down() && clock.Sleep(ctx, retryPause) == nil; failed++ {
		err = w.checker.health(ctx, w.healthURL)
	}
	if err != nil && ctx.Err() == nil && w.reachedByAnother(ctx) {
		w.checker.cfg.Logger.Warn("another member reaches an adapter that this one does not", "adapter", w.name, "reason", reason(err))
		err = nil
	}
	if ctx.Err() != nil || w.down() == (err != nil) {
		return
	}
	health := &logv1.SetAdapterHealth{Adapter: w.name, HealthUrl: w.healthURL, Unreachable: reason(err)}
	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()
	outcome, err := w.leadership.ProposeInTerm(ctx, &logv1.Command{Body: &logv1.Command_SetAdapterHealth{SetAdapterHealth: health}}, nil)
	if refusal := fsm.RefusalOf(outcome); err == nil && refusal != nil {
		err = refusal
	}
	if err != nil {
		w.checker.cfg.Logger.Warn("the health of an adapter may not be recorded", "adapter", w.name, "error", err)
		return
	}
	w.checker.cfg.Logger.Info("the health of an adapter changed", "adapter", w.name, "unreachable", health.GetUnreachable())
}

// reachedByAnother asks all other members. One that doesn't answer gives no word.
func (w *watched) reachedByAnother(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, wordTimeout)
	defer cancel()
	var reached atomic.Bool
	w.leadership.AskOthers(func(peer peerv1.PeerServiceClient) {
		word, err := peer.CheckAdapter(ctx, &peerv1.CheckAdapterRequest{Adapter: w.name, HealthUrl: w.healthURL})
		if err == nil && word.GetUnreachable() == "" {
			reached.Store(true)
			cancel()
		}
	})
	return reached.Load()
}

// askForAudit tells the adapter of the audit that is wanted, if there is one.
func (w *watched) askForAudit(ctx context.Context) {
	audit := w.adapter().GetAudit()
	if !audit.GetWanted() {
		return
	}
	body, _ := json.Marshal(map[string]any{"adapter": w.name, "audit": audit.GetNumber(), "cause": audit.GetCause()}) // These always encode.
	if _, err := w.checker.call(ctx, http.MethodPost, w.auditURL, body); err != nil && ctx.Err() == nil {
		w.checker.cfg.Logger.Warn("an adapter could not be asked for an audit", "adapter", w.name, "reason", reason(err))
		wake(w.checkNow)
	}
}

func wake(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
