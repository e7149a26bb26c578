package member

import (
	"context"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"quorate/fsm"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	// maxWaitingAudits is how many records of each class wait for the group. More are counted as lost.
	maxWaitingAudits = 2048
	// auditPause lies between two batches unless a full one waits, and between two tries.
	auditPause = time.Second
	// auditFarewell is how long a member that stops tries to hand in what waits.
	auditFarewell = time.Second

	// Within foldWindow, the first of equal attempts has a record at once, and the others one together
	// at its end. A caller has maxFoldsOfCaller different attempts in it, and a class maxFoldsOfClass;
	// what is beyond is only counted. So no flood makes more than twice as many records.
	foldWindow       = time.Minute
	maxFoldsOfCaller = 16
	maxFoldsOfClass  = 128
)

// auditQueue gathers the audit records that the state machine can't make by itself, and hands them
// to the group in batches (docs/decisions/0032).
type auditQueue struct {
	member string
	now    func() time.Time
	logger *slog.Logger
	// commit returns nil once the group has a batch.
	commit func(context.Context, *logv1.Command) error
	wake   chan struct{}
	// sending is the batch that the group has not yet acknowledged. Only run uses it.
	sending *logv1.Command

	mu      sync.Mutex
	waiting []*quoratev1.AuditRecord
	// held counts what waits, and lost what found no room, by class.
	held map[string]int
	lost map[string]*quoratev1.AuditRecord
	// folds has the attempts of this window, each with the record of its repeats if there were any.
	// repeats has these in order, and spent counts the folds of callers and classes.
	folds   map[attempt]*quoratev1.AuditRecord
	repeats []*quoratev1.AuditRecord
	spent   map[attempt]int
}

// attempt is what makes attempts equal. With some fields empty it stands for a caller, or a class.
type attempt struct{ class, name, host, method, object, result, reason string }

func newAuditQueue(member string, now func() time.Time, logger *slog.Logger, commit func(context.Context, *logv1.Command) error) *auditQueue {
	return &auditQueue{
		member: member, now: now, logger: logger, commit: commit, wake: make(chan struct{}, 1),
		held: map[string]int{}, lost: map[string]*quoratev1.AuditRecord{},
		folds: map[attempt]*quoratev1.AuditRecord{}, spent: map[attempt]int{},
	}
}

// add takes a record of this moment, and of this member unless it names one. It never waits.
func (q *auditQueue) add(given *quoratev1.AuditRecord) {
	r := fsm.BoundedAuditRecord(given)
	for _, text := range []*string{&r.Actor.Name, &r.Object, &r.Detail} {
		*text = strings.ToValidUTF8(*text, "?") // Otherwise no batch could be encoded.
	}
	if r.Time = timestamppb.New(q.now()); r.Member == "" {
		r.Member = q.member
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if r.Class == fsm.AuditRefusals || r.Class == fsm.AuditStrangers || r.Class == fsm.AuditInstances {
		q.fold(r)
	} else {
		q.hold(r)
	}
	select {
	case q.wake <- struct{}{}:
	default:
	}
}

// fold holds the first of equal attempts, and counts the others.
func (q *auditQueue) fold(r *quoratev1.AuditRecord) {
	host, _, err := net.SplitHostPort(r.Actor.Address)
	if err != nil {
		host = r.Actor.Address
	}
	this := attempt{r.Class, r.Actor.Name, host, r.Method, r.Object, r.Result, r.Reason}
	// A known caller may come from many hosts, and a stranger may claim any name.
	caller, who := attempt{class: r.Class, name: r.Actor.Name}, r.Actor
	if r.Class == fsm.AuditStrangers {
		caller, who = attempt{class: r.Class, host: host}, &quoratev1.Actor{Address: host}
	}
	caller.method = "*" // No caller is taken for his class.
	class := attempt{class: r.Class}
	if _, known := q.folds[this]; known {
		q.repeat(this, r)
		return
	}
	if q.spent[caller] < maxFoldsOfCaller && q.spent[class] < maxFoldsOfClass {
		q.spent[caller]++
		q.spent[class]++
		q.folds[this] = nil
		q.hold(r)
		return
	}
	if q.spent[caller] == 0 {
		caller, who = class, nil
	}
	caller.result = r.Result
	q.repeat(caller, &quoratev1.AuditRecord{
		Time: r.Time, Actor: who, Member: r.Member, Detail: "various attempts", Result: r.Result, Class: r.Class, Count: 1,
	})
}

// repeat counts a record into the one of its fold.
func (q *auditQueue) repeat(fold attempt, r *quoratev1.AuditRecord) {
	if sum := q.folds[fold]; sum != nil {
		sum.Count, sum.LastTime, sum.RequestId = sum.Count+1, r.Time, ""
		return
	}
	q.folds[fold], q.repeats = r, append(q.repeats, r)
}

// endWindow holds the records of repeats, and forgets the attempts.
func (q *auditQueue) endWindow() {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, r := range q.repeats {
		q.hold(r)
	}
	q.repeats = nil
	clear(q.folds)
	clear(q.spent)
}

// hold lets a record wait for the next batch, or counts it as lost.
func (q *auditQueue) hold(r *quoratev1.AuditRecord) {
	switch lost := q.lost[r.Class]; {
	case q.held[r.Class] < maxWaitingAudits:
		q.held[r.Class]++
		q.waiting = append(q.waiting, r)
	case lost != nil:
		lost.Count, lost.LastTime = lost.Count+r.Count, r.Time
	default:
		q.lost[r.Class] = &quoratev1.AuditRecord{
			Time: r.Time, Actor: &quoratev1.Actor{Name: q.member, Role: "member"}, Member: q.member, Method: "Lost", Object: r.Class,
			Detail: "the member had no room for more records", Result: fsm.AuditFailed, Class: r.Class, Count: r.Count,
		}
	}
}

// next takes the records of a batch: first those that tell of losses.
func (q *auditQueue) next() (records []*quoratev1.AuditRecord) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, class := range slices.Sorted(maps.Keys(q.lost)) {
		records = append(records, q.lost[class])
	}
	clear(q.lost)
	n := min(len(q.waiting), fsm.MaxAuditBatch-len(records))
	for _, r := range q.waiting[:n] {
		q.held[r.Class]--
	}
	records = append(records, q.waiting[:n]...)
	q.waiting = slices.Delete(q.waiting, 0, n)
	return records
}

// send commits batches until one is not full, or the group does not take one.
func (q *auditQueue) send(ctx context.Context) error {
	for {
		again := q.sending != nil
		if !again {
			records := q.next()
			if len(records) == 0 {
				return nil
			}
			q.sending = auditBatch(records)
		}
		if err := q.commit(ctx, q.sending); err != nil {
			return err
		}
		full := len(q.sending.GetRecordAudit().GetRecords()) == fsm.MaxAuditBatch
		if q.sending = nil; !full && !again {
			return nil
		}
	}
}

// run hands records to the group until ctx ends, and then those that are left.
func (q *auditQueue) run(ctx context.Context) {
	var window, pause <-chan time.Time // Nil while there is none.
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
			continue
		case <-q.wake:
			if window == nil {
				window = time.After(foldWindow)
			}
		case <-window:
			window = nil
			q.endWindow()
		case <-pause:
			pause = nil
		}
		if pause == nil && q.hasWork() {
			if err := q.send(ctx); err != nil {
				q.logger.Debug("audit records wait for the group", "error", err)
			}
			pause = time.After(auditPause)
		}
	}
	q.endWindow()
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), auditFarewell)
	defer cancel()
	if err := q.send(last); err != nil {
		q.logger.Warn("the last audit records of this member may not have reached the trail", "error", err)
	}
}

func (q *auditQueue) hasWork() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.sending != nil || len(q.waiting) > 0
}

// start runs the queue, and returns what ends it and waits for that.
func (q *auditQueue) start() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { q.run(ctx) })
	return func() { cancel(); running.Wait() }
}
