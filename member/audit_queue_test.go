package member

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"quorate/fsm"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

// auditRig is a queue in front of a state machine, whose answers can be lost.
type auditRig struct {
	*auditQueue
	stop func()

	lock    sync.Mutex
	state   *fsm.State
	entries int
	// silent makes each commit end without an answer, although it is applied.
	silent bool
}

func newAuditRig(t *testing.T) *auditRig {
	r := &auditRig{state: fsm.New()}
	r.auditQueue = newAuditQueue("m1", time.Now, slog.New(slog.DiscardHandler), func(_ context.Context, c *logv1.Command) error {
		r.lock.Lock()
		defer r.lock.Unlock()
		if _, err := proto.Marshal(c); err != nil {
			t.Error(err)
		}
		outcomes, _, err := r.state.ApplyEntry(r.state.Revision()+1, &logv1.Entry{Commands: []*logv1.Command{c}})
		if r.entries++; err != nil || fsm.RefusalOf(outcomes[0]) != nil {
			t.Error(err, outcomes)
		}
		if r.silent {
			return errors.New("unknown outcome")
		}
		return nil
	})
	r.stop = r.start()
	t.Cleanup(r.stop)
	return r
}

// after lets time pass, and returns the records of a class and the sum of their counts.
func (r *auditRig) after(d time.Duration, class string) (records []*quoratev1.AuditRecord, sum uint64) {
	<-time.After(d)
	synctest.Wait()
	r.lock.Lock()
	defer r.lock.Unlock()
	records, _ = r.state.AuditRecords(&quoratev1.ListAuditRecordsRequest{Class: class}, 1<<20)
	for _, record := range records {
		sum += record.GetCount()
	}
	return records, sum
}

func (r *auditRig) silence(silent bool) {
	r.lock.Lock()
	defer r.lock.Unlock()
	r.silent = silent
}

func refusedAttempt(class, name, address, object string) *quoratev1.AuditRecord {
	return &quoratev1.AuditRecord{Class: class, Result: fsm.AuditRefused, Actor: &quoratev1.Actor{Name: name, Address: address}, Object: object}
}

func TestRepeatedAttemptsAreFolded(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		r := newAuditRig(t)
		for port := range 1000 {
			r.add(refusedAttempt(fsm.AuditStrangers, "root\xff", fmt.Sprint("10.0.0.9:", port), ""))
		}
		if records, sum := r.after(auditPause, ""); len(records) != 1 || sum != 1 || records[0].GetMember() != "m1" {
			t.Fatalf("at once there is %v", records)
		}
		if records, sum := r.after(foldWindow, ""); len(records) != 2 || sum != 1000 || records[1].GetLastTime() == nil {
			t.Fatalf("after the window there is %v", records)
		}
		for range 5 {
			r.add(refusedAttempt(fsm.AuditStrangers, "root\xff", "10.0.0.9:1", ""))
		}
		r.stop()
		if records, sum := r.after(0, ""); len(records) != 4 || sum != 1005 {
			t.Errorf("after the member has stopped there is %v", records)
		}
	})
}

func TestAFloodOfAttemptsMakesFewRecordsAndEntries(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		r := newAuditRig(t)
		const seconds, each = 50, 200
		for i := range seconds * each {
			r.add(refusedAttempt(fsm.AuditRefusals, "vera", fmt.Sprintf("10.0.%d.%d:1", i/250, i%250), fmt.Sprint(i)))
			r.add(refusedAttempt(fsm.AuditStrangers, fmt.Sprint("guess", i), fmt.Sprintf("10.1.%d.%d:1", i/250, i%250), ""))
			if i%each == 0 {
				<-time.After(time.Second)
			}
		}
		r.add(refusedAttempt(fsm.AuditRefusals, "otto", "10.0.0.1:1", "m1"))
		records, sum := r.after(foldWindow, fsm.AuditRefusals)
		if len(records) != maxFoldsOfCaller+2 || sum != seconds*each+1 || records[maxFoldsOfCaller].GetObject() != "m1" {
			t.Errorf("%d attempts of a viewer and one of another are %v", sum, records)
		}
		if records, sum = r.after(0, fsm.AuditStrangers); len(records) != maxFoldsOfClass+1 || sum != seconds*each {
			t.Errorf("%d attempts of strangers are %d records", sum, len(records))
		}
		if r.entries > 5 {
			t.Errorf("they took %d entries", r.entries)
		}
	})
}

func TestRecordsWaitThroughAnOutageAndLossesAreCounted(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		r := newAuditRig(t)
		r.silence(true)
		r.addWrite(&quoratev1.AuditRecord{Result: fsm.AuditAccepted})
		synctest.Wait()
		for range maxWaitingAudits + 7 {
			r.addWrite(&quoratev1.AuditRecord{Result: fsm.AuditAccepted})
		}
		r.add(&quoratev1.AuditRecord{Result: fsm.AuditAccepted, Class: fsm.AuditChanges})
		if records, _ := r.after(time.Minute, ""); len(records) != 1 {
			t.Fatalf("a batch that was sent again and again is %d records", len(records))
		}
		r.silence(false)
		records, sum := r.after(auditPause, fsm.AuditWrites)
		if lost := records[1]; sum != 1+maxWaitingAudits+7 || lost.GetMethod() != "Lost" || lost.GetCount() != 7 {
			t.Errorf("%d writes are told of, the second record is %v", sum, lost)
		}
		if records, _ := r.after(0, fsm.AuditChanges); len(records) != 1 {
			t.Errorf("of the changes there is %v", records)
		}
	})
}
