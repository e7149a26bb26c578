package alarms

import (
	"cmp"
	"context"
	"crypto/rand"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"quorate/advice"
	"quorate/fsm"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	// lookTimeout bounds reading the overview, and each command.
	lookTimeout = 5 * time.Second
	// idLetters make 80 random bits.
	idLetters = 16
)

// watcher raises and clears the alarms of a book. It believes only what it has seen itself, so that
// no wall clock decides: under a new leader troubles last, and are gone, from the start.
type watcher struct {
	*Alarms
	book book
	// seen is since when troubles have been at least so severe, and gone since when those of open alarms have been away.
	seen map[sighting]time.Time
	gone map[uint64]time.Time
	// complained is the last failure, which is logged once.
	complained string
}

// sighting has the cause, so that what outlives its cause has to last by itself.
type sighting struct {
	key, cause string
	severity   advice.Severity
}

func (a *Alarms) newWatcher(b book) *watcher { return &watcher{Alarms: a, book: b} }

func (w *watcher) lookAsLeader(ctx context.Context) {
	state := w.book.state()
	if state.CommandVersion() < fsm.AlarmVersion || len(w.Config.Receivers) == 0 && !slices.ContainsFunc(state.Alarms(), (*quoratev1.Alarm).GetOpen) {
		return
	}
	o, ok := w.overview(ctx)
	if !ok {
		return
	}
	troubles := advice.Troubles(o, w.Now())
	if slices.ContainsFunc(troubles, isNoLeader) {
		return // It is about to be deposed, and what it sees is its own isolation.
	}
	w.note(troubles)
	w.raise(ctx, troubles, 0)
	w.clear(ctx, func(c *quoratev1.AlarmCause) bool {
		// Of a member that is silent nothing is known, and so not that it is well.
		return slices.ContainsFunc(troubles, func(t advice.Trouble) bool {
			return t.Key == c.GetKey() || t.Kind == advice.MemberSilent && t.Server == c.GetServer()
		})
	})
}

func isNoLeader(t advice.Trouble) bool { return t.Kind == advice.NoLeader }

func (w *watcher) overview(ctx context.Context) (*quoratev1.GetOverviewResponse, bool) {
	bounded, cancel := context.WithTimeout(ctx, lookTimeout)
	defer cancel()
	o, err := w.group.Overview(bounded)
	w.complain(ctx, err)
	return o, err == nil
}

func (w *watcher) write(ctx context.Context, cmd *logv1.Command) {
	bounded, cancel := context.WithTimeout(ctx, lookTimeout)
	defer cancel()
	w.complain(ctx, w.book.write(bounded, cmd))
}

func (w *watcher) complain(ctx context.Context, err error) {
	if err != nil && ctx.Err() == nil && err.Error() != w.complained {
		w.complained = err.Error()
		w.Logger.Warn("alarms could not be brought up to date, and are looked at again", "error", err)
	}
}

// note remembers since when each trouble is there.
func (w *watcher) note(troubles []advice.Trouble) {
	seen, now := map[sighting]time.Time{}, time.Now()
	for _, t := range troubles {
		for severity := advice.Notice; severity <= t.Severity; severity++ {
			s := sighting{t.Key, t.Cause, severity}
			seen[s] = cmp.Or(w.seen[s], now)
		}
	}
	w.seen = seen
}

// raise has one alarm for each cause that is due, with all that follows from it. Troubles have to last longer by delay.
func (w *watcher) raise(ctx context.Context, troubles []advice.Trouble, delay time.Duration) {
	open, following := map[string]*quoratev1.Alarm{}, map[string][]advice.Trouble{}
	for _, alarm := range w.book.state().Alarms() {
		if alarm.GetOpen() {
			open[alarm.GetCause().GetKey()] = alarm
		}
	}
	for _, t := range troubles {
		following[t.Cause] = append(following[t.Cause], t)
	}
	for _, root := range following[""] {
		severity, receivers := w.due(append([]advice.Trouble{root}, following[root.Key]...), delay)
		alarm := open[root.Key]
		untold := slices.ContainsFunc(receivers, func(name string) bool { return fsm.DeliveryTo(alarm, name) == nil })
		worse := fsm.AlarmRank(severity.String()) > fsm.AlarmRank(alarm.GetCause().GetSeverity())
		if len(receivers) == 0 || !worse && (!untold || len(alarm.GetDeliveries()) == fsm.MaxAlarmReceivers) {
			continue
		}
		w.write(ctx, &logv1.Command{Body: &logv1.Command_RaiseAlarm{RaiseAlarm: &logv1.RaiseAlarm{
			Id: newID(), Cause: w.causeOf(root, following[root.Key], severity), Receivers: receivers,
		}}})
	}
}

func newID() string { return strings.ToLower(rand.Text()[:idLetters]) }

// due returns who is to be told by now of a cause or of what follows from it, and how severe it has been for long enough.
func (w *watcher) due(troubles []advice.Trouble, delay time.Duration) (worst advice.Severity, receivers []string) {
	for _, rule := range w.Rules {
		matched := advice.Fine
		for _, t := range troubles {
			for severity := advice.Notice; severity <= t.Severity; severity++ {
				if after, ok := rule.after(t, severity); ok && time.Since(w.seen[sighting{t.Key, t.Cause, severity}]) >= after+delay {
					matched = max(matched, severity)
				}
			}
		}
		for _, r := range w.Config.Receivers {
			if matched != advice.Fine && allows(rule.Receivers, r.Name) && !slices.Contains(receivers, r.Name) {
				receivers = append(receivers, r.Name)
			}
		}
		worst = max(worst, matched)
	}
	return worst, receivers
}

func (w *watcher) causeOf(t advice.Trouble, following []advice.Trouble, severity advice.Severity) *quoratev1.AlarmCause {
	detail, steps := t.Text, t.Next
	for i, f := range following {
		detail += either(i == 0, " With it: ", "; ") + f.Title + either(i == len(following)-1, ".", "")
		steps = slices.Concat(steps, f.Next)
	}
	var next []string
	for _, step := range steps {
		if line := step.Text + either(step.Command == "", "", " Command: "+step.Command); !slices.Contains(next, line) {
			next = append(next, line)
		}
	}
	// Half a command is worse than none.
	for len(next) > 1 && len(strings.Join(next, "\n")) > fsm.MaxAlarmText {
		next = next[:len(next)-1]
	}
	since := cmp.Or(t.Since, w.Now().Add(-time.Since(w.seen[sighting{t.Key, "", advice.Notice}])))
	return &quoratev1.AlarmCause{
		Key: t.Key, Kind: string(t.Kind), Set: t.Set, Server: t.Server, Severity: severity.String(), Since: timestamppb.New(since),
		Title: clip(t.Title, fsm.MaxTextBytes), Detail: clip(detail, fsm.MaxAlarmText), Next: clip(strings.Join(next, "\n"), fsm.MaxAlarmText),
	}
}

// clear ends the alarms whose troubles have been gone for long enough.
func (w *watcher) clear(ctx context.Context, stands func(*quoratev1.AlarmCause) bool) {
	gone := map[uint64]time.Time{}
	for _, alarm := range w.book.state().Alarms() {
		if !alarm.GetOpen() || stands(alarm.GetCause()) {
			continue
		}
		n := alarm.GetNumber()
		if gone[n] = cmp.Or(w.gone[n], time.Now()); time.Since(gone[n]) >= w.ClearAfter {
			w.write(ctx, &logv1.Command{Body: &logv1.Command_ClearAlarm{ClearAlarm: &logv1.ClearAlarm{Number: n}}})
		}
	}
	w.gone = gone
}
