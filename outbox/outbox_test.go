package outbox

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"quorate/fsm"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

// broker takes as many batches as it has room for, and then fails.
type broker struct {
	mu                sync.Mutex
	room, connections int
	events            []event
	log               bytes.Buffer
}

func (b *broker) outbox() *Outbox {
	return &Outbox{logger: slog.New(slog.NewTextHandler(&b.log, nil)), sinks: []*sink{{name: "test", connect: func(context.Context) (connection, error) {
		b.connections++
		return b, nil
	}}}}
}

func (b *broker) send(_ context.Context, events []event) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.room == 0 {
		return errors.New("away")
	}
	b.room--
	b.events = append(b.events, events...)
	return nil
}

func (*broker) close() {}

// leadFor leads for a virtual time.
func (g *group) leadFor(d time.Duration, b *broker) {
	defer g.lead(b.outbox(), always)()
	time.Sleep(d)
}

func TestNextLeaderGoesOnBehindWhatWasAcknowledged(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		g, b := newGroup(t), &broker{room: 1}
		g.leadFor(time.Second, b)
		for i := range 5 {
			g.thousand(complete, i)
		}
		before := g.now().Revision()
		g.leadFor(150*time.Second, b)
		if entries := g.now().Revision() - before; len(b.events) != maxBatch || entries != 1 {
			t.Errorf("%d events and %d entries for one acknowledged batch", len(b.events), entries)
		}
		if warnings := strings.Count(b.log.String(), "\n"); warnings != 3 {
			t.Errorf("%d warnings in 150 s, want one a minute", warnings)
		}
		b.room = 100
		g.leadFor(time.Hour, b)
		ids := map[string]bool{}
		for _, e := range b.events {
			ids[e.GetId()] = true
		}
		if entries := g.now().Revision() - before; len(b.events) != 5000 || len(ids) != 5000 || entries != 2 {
			t.Errorf("%d events of %d devices and %d entries, want 5000, 5000 and 2", len(b.events), len(ids), entries)
		}
	})
}

func TestResyncOfANewSinkAndOfOneLeftBehind(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		g := newGroup(t)
		// A sink whose cursor is before the changes that are kept.
		for i := range fsm.KeptDeviceChanges/1000 + 3 {
			g.thousand(none+(complete-none)*quoratev1.TrustLevel(i%2), 0)
		}
		g.do(&logv1.Command{Body: &logv1.Command_AdvanceSink{AdvanceSink: &logv1.AdvanceSink{Name: "test", Revision: 1}}})
		for _, which := range []string{"left behind", "new"} {
			b, revision := &broker{room: 100}, g.now().Revision()
			g.leadFor(time.Minute, b)
			if len(b.events) != 1000 || slices.ContainsFunc(b.events, func(e event) bool {
				d, _ := g.now().Device(e.GetId())
				return !e.resync || e.GetRevision() != revision || e.GetAfter() != d.GetLevel()
			}) {
				t.Errorf("%s: %d events, want the marked levels of 1000 devices", which, len(b.events))
			}
			if s := g.now().Sinks()[0]; s.GetRevision() != revision || s.GetNeedsResync() {
				t.Errorf("%s: %v, want it at %d", which, s, revision)
			}
			end := g.lead(&Outbox{logger: slog.New(slog.DiscardHandler)}, always)
			synctest.Wait()
			if end(); len(g.now().Sinks()) != 0 {
				t.Error("a sink that is not configured stays")
			}
		}
	})
}

func TestNothingIsSentWithoutConfirmation(t *testing.T) {
	for confirmations := range 2 {
		testkit.Bubble(t, func(t *testing.T) {
			g, b, left := newGroup(t), &broker{room: 100}, confirmations
			g.register(none, "a")
			end := g.lead(b.outbox(), func() error {
				if left--; left < 0 {
					return errors.New("deposed")
				}
				return nil
			})
			time.Sleep(time.Minute)
			if end(); b.connections != confirmations || len(b.events) > 0 {
				t.Errorf("%d confirmations: %d connections, %d events", confirmations, b.connections, len(b.events))
			}
		})
	}
}

func TestWaitsForMembersThatKnowNoDevices(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		g, b := newGroup(t), &broker{}
		g.announce(fsm.DeviceVersion - 1)
		g.lead(b.outbox(), always)
		if time.Sleep(time.Minute); len(g.now().Sinks()) != 0 {
			t.Error("a sink was added")
		}
		g.announce(fsm.DeviceVersion)
		if time.Sleep(time.Minute); len(g.now().Sinks()) != 1 {
			t.Error("no sink after the upgrade")
		}
	})
}

func TestTopicOfADeviceIsOneLevel(t *testing.T) {
	if got, want := percentEncoded("a/b+#c %ö-._~"), "a%2Fb%2B%23c%20%25%C3%B6-._~"; got != want {
		t.Errorf("%s, want %s", got, want)
	}
}
