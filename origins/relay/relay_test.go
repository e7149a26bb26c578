package relay

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"

	"quorate/origins/delta"
	"quorate/origins/driver"
	"quorate/origins/drivers"
	"quorate/origins/drivers/drivertest"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// member is a member with one origin, which a test can take down or freeze.
type member struct {
	*Relay
	id      string
	all     map[string]*member
	conn    *grpc.ClientConn
	origin  *quoratev1.Origin
	driver  driver.Driver
	down    atomic.Bool
	frozen  atomic.Pointer[chan struct{}]
	calls   atomic.Int64
	checked func(context.Context, string) error
	// lagging has the member lack its origin once, and then tell of a change.
	lagging atomic.Bool
}

func (m *member) ID() string { return m.id }

func (m *member) MemberIDs() (ids []string) {
	for id := range m.all {
		ids = append(ids, id)
	}
	return ids
}

func (m *member) Bulk(id string) (grpc.ClientConnInterface, error) {
	m.all[id].calls.Add(1)
	if m.all[id].down.Load() {
		return nil, errors.New("connection refused")
	}
	return m.all[id].conn, nil
}

func (m *member) Driver(id string) (driver.Driver, *quoratev1.Origin, error) {
	if id != m.origin.GetId() || m.lagging.Swap(false) {
		return nil, nil, fmt.Errorf("%w: no such origin", driver.ErrNotFound)
	}
	return m.driver, m.origin, nil
}

func (m *member) Changed() <-chan struct{} {
	changed := make(chan struct{})
	if m.lagging.Load() {
		close(changed)
	}
	return changed
}

func (m *member) Status(who pki.Role) *quoratev1.MemberOrigins {
	return &quoratev1.MemberOrigins{Conflicts: []*quoratev1.FileConflict{{Path: "/" + who.String()}}}
}

func (m *member) Check(ctx context.Context, id string) error { return m.checked(ctx, id) }

func (m *member) admit(ctx context.Context) error {
	if thawed := m.frozen.Load(); thawed != nil {
		select {
		case <-*thawed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

func (m *member) freeze() { m.frozen.Store(new(make(chan struct{}))) }
func (m *member) thaw()   { close(*m.frozen.Swap(nil)) }

// group starts the members m1 to m3 and "old", which has no relay. The origin is reached by m2 and m3.
func group(t *testing.T, answerTimeout time.Duration) (all map[string]*member, origin *quoratev1.Origin, dir string) {
	t.Helper()
	dir, all = filepath.Join(t.TempDir(), "root"), map[string]*member{}
	must(t, os.Mkdir(dir, 0o755))
	origin = &quoratev1.Origin{Id: "a", Type: "local", Members: []string{"m2", "m3"}, Local: &quoratev1.LocalOrigin{Path: dir}}
	for _, id := range []string{"m1", "m2", "m3", "old"} {
		m, server, port := &member{id: id, all: all, origin: origin}, grpc.NewServer(grpc.WaitForHandlers(true)), bufconn.Listen(1<<20)
		var err error
		m.driver, err = (&drivers.Opener{Directories: []string{dir}}).Open(origin)
		must(t, err)
		opened := m.driver
		if all[id] = m; id != "old" {
			m.Relay = New(server)
			m.Attach(Config{Group: m, Tree: m, Admit: m.admit, Current: func(context.Context) error { return nil }, AnswerTimeout: answerTimeout})
		}
		m.conn, err = grpc.NewClient("passthrough:///"+id, grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return port.DialContext(ctx) }))
		must(t, err)
		var serving sync.WaitGroup
		serving.Go(func() { _ = server.Serve(port) })
		t.Cleanup(func() {
			_ = m.conn.Close()
			server.Stop()
			serving.Wait()
			_ = opened.Close()
		})
	}
	return all, origin, dir
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestConformance(t *testing.T) {
	all, origin, dir := group(t, 0)
	all["m2"].down.Store(true)
	m3 := all["m3"]
	drivertest.Run(t, drivertest.Subject{
		Dir: dir, Open: func() (driver.Driver, error) { return all["m1"].Relay.Driver(origin), nil },
		Stop: func() { m3.down.Store(true) }, Start: func() { m3.down.Store(false) }, Hang: m3.freeze, Resume: m3.thaw,
	})
}

// scripted is a driver whose checks and reads end as a test says.
type scripted struct {
	driver.Driver
	data []byte
	err  error
}

func (s scripted) Check(context.Context) error { return s.err }

func (s scripted) Read(_ context.Context, _ string, _ driver.Version, _, _ int64, w io.Writer) error {
	if _, err := w.Write(s.data); err != nil {
		return err
	}
	return s.err
}

func TestErrorsKeepTheirClass(t *testing.T) {
	for _, class := range classes {
		all, origin, _ := group(t, testkit.Patience)
		all["m2"].driver = scripted{err: fmt.Errorf("%w: \xff why%s", class.err, strings.Repeat(".", 2*maxErrorBytes))}
		all["m3"].down.Store(true)
		err := all["m1"].Relay.Driver(origin).Check(t.Context())
		for _, other := range classes {
			if errors.Is(err, other.err) != (other == class) {
				t.Errorf("%v became %.100v", class.err, err)
			}
		}
		if text := err.Error(); !strings.Contains(text, "? why") || len(text) > maxErrorBytes+100 {
			t.Errorf("%v has %d bytes: %.100s", class.err, len(text), text)
		}
	}
	all, origin, _ := group(t, testkit.Patience)
	all["m2"].driver = scripted{err: &driver.Degraded{Why: "slow"}}
	if degraded, ok := errors.AsType[*driver.Degraded](all["m1"].Relay.Driver(origin).Check(t.Context())); !ok || degraded.Why != "slow" {
		t.Errorf("degraded became %v", degraded)
	}
}

func TestNextMemberIsAskedAndThenPreferred(t *testing.T) {
	for name, spoil := range map[string]func(*member){
		"down":               func(m *member) { m.down.Store(true) },
		"frozen":             (*member).freeze,
		"stopping":           func(m *member) { m.Close() },
		"cut off the origin": func(m *member) { m.driver = scripted{err: driver.ErrUnreachable} },
		"lacks the origin":   func(m *member) { m.origin = &quoratev1.Origin{Id: "b"} },
		"other settings":     func(m *member) { m.origin = &quoratev1.Origin{Id: "a", Local: &quoratev1.LocalOrigin{Path: "/b"}} },
	} {
		t.Run(name, func(t *testing.T) {
			all, origin, _ := group(t, 50*time.Millisecond)
			spoil(all["m2"])
			d := all["m1"].Relay.Driver(origin)
			// A busy machine can make m3 silent too, and then a frozen m2 is waited for.
			testkit.Eventually(t, "m3 answers", func() bool {
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				return d.Check(ctx) == nil
			})
			if first := d.(notifying).first.Load(); first != 1 || all["m3"].calls.Load() == 0 {
				t.Errorf("member %d is preferred, and m3 had %d calls", first, all["m3"].calls.Load())
			}
		})
	}
}

func TestMemberThatLagsByAMomentIsWaitedFor(t *testing.T) {
	all, origin, _ := group(t, testkit.Patience)
	all["m2"].lagging.Store(true)
	all["m3"].down.Store(true)
	must(t, all["m1"].Relay.Driver(origin).Check(t.Context()))
}

func TestSilentMemberIsAskedAgainWhenTheOthersFail(t *testing.T) {
	all, origin, _ := group(t, 10*time.Millisecond)
	all["m2"].freeze()
	all["m3"].down.Store(true)
	done := make(chan error, 1)
	go func() { done <- all["m1"].Relay.Driver(origin).Check(t.Context()) }()
	testkit.Eventually(t, "m2 is asked", func() bool { return all["m2"].calls.Load() >= 2 || len(done) > 0 })
	all["m2"].thaw()
	must(t, <-done)
}

func TestBrokenReadIsNotRepeatedAndLengthsAreChecked(t *testing.T) {
	for _, test := range []struct {
		sent scripted
		want error
	}{
		{scripted{data: []byte("ab"), err: driver.ErrUnreachable}, driver.ErrUnreachable},
		{scripted{data: []byte("ab")}, driver.ErrCorrupt},
		{scripted{data: []byte("abcde")}, driver.ErrCorrupt},
	} {
		all, origin, _ := group(t, testkit.Patience)
		all["m2"].driver = test.sent
		var got bytes.Buffer
		err := all["m1"].Relay.Driver(origin).Read(t.Context(), "f", driver.Version{Size: 4}, 0, 4, &got)
		if !errors.Is(err, test.want) || got.Len() > 2 || all["m3"].calls.Load() != 0 {
			t.Errorf("%q sent: got %q, %v, and m3 had %d calls", test.sent.data, &got, err, all["m3"].calls.Load())
		}
	}
}

func TestFind(t *testing.T) {
	all, origin, dir := group(t, testkit.Patience)
	data := make([]byte, 3*driver.BlockSize)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data)
	must(t, os.WriteFile(filepath.Join(dir, "f"), data, 0o644))
	d := all["m1"].Relay.Driver(origin)
	entry, err := d.Stat(t.Context(), "f")
	must(t, err)
	// The last block is in a second search.
	blocks, want := make([]driver.Block, maxBlocks+1), slices.Repeat([]int64{-1}, maxBlocks+1)
	for i := range blocks {
		blocks[i].Rolling = uint64(i)
	}
	blocks[0], blocks[maxBlocks] = delta.Sum(data[7:][:driver.BlockSize]), delta.Sum(data[2*driver.BlockSize:])
	want[0], want[maxBlocks] = 7, 2*driver.BlockSize
	if got, err := d.(driver.Finder).Find(t.Context(), "f", entry.Version, blocks); err != nil || !slices.Equal(got, want) {
		t.Errorf("got %d offsets, which are not the right ones, and %v", len(got), err)
	}

	all["m2"].driver = scripted{data: data, err: driver.ErrChanged}
	if got, err := d.(driver.Finder).Find(t.Context(), "f", entry.Version, blocks[:1]); !errors.Is(err, driver.ErrChanged) {
		t.Errorf("a file that changed behind the block: %v, %v", got, err)
	}

	remote := all["m1"].Relay.Driver(&quoratev1.Origin{Id: "a", Members: []string{"m3"}, S3: &quoratev1.S3Origin{}})
	got, err := remote.(driver.Finder).Find(t.Context(), "f", entry.Version, blocks[:2])
	if _, notifies := remote.(driver.Notifier); err != nil || !slices.Equal(got, []int64{-1, -1}) || notifies {
		t.Errorf("an origin of S3: %v, %v, notifies: %t", got, err, notifies)
	}
}

func TestSearchesBeyondTheLimitWait(t *testing.T) {
	all, origin, _ := group(t, testkit.Patience)
	all["m2"].driver = scripted{}
	for range maxFinds {
		all["m2"].finds <- struct{}{}
	}
	finder := all["m1"].Relay.Driver(origin).(driver.Finder)
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if _, err := finder.Find(ctx, "f", driver.Version{}, make([]driver.Block, 1)); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v", err)
	}
	<-all["m2"].finds
	_, err := finder.Find(t.Context(), "f", driver.Version{}, make([]driver.Block, 1))
	must(t, err)
}

func TestHealthOfAllMembers(t *testing.T) {
	all, _, _ := group(t, testkit.Patience)
	all["m3"].down.Store(true)
	checked := make(chan string, 4)
	for _, m := range all {
		m.checked = func(_ context.Context, id string) error { checked <- m.id + id; return nil }
	}
	for _, check := range []*string{nil, new("")} {
		var got []string
		for _, m := range all["m1"].Health(t.Context(), pki.RoleOperator, check) {
			text := m.GetMember() + " " + m.GetError()
			for _, conflict := range m.GetConflicts() {
				text += conflict.GetPath()
			}
			got = append(got, text)
		}
		want := []string{"m1 /operator", "m2 /operator", "m3 connection refused", "old the member's version has no origins: upgrade it"}
		if !slices.Equal(got, want) || (len(checked) == 2) != (check != nil) {
			t.Errorf("got %q after %d checks", got, len(checked))
		}
	}
}

func TestHealthDoesNotWaitForAFrozenMember(t *testing.T) {
	all, _, _ := group(t, 50*time.Millisecond)
	all["m2"].freeze()
	if got := all["m1"].Health(t.Context(), pki.RoleViewer, nil)[1]; got.GetError() != "the member does not answer within 50ms" {
		t.Errorf("got %v", got)
	}
}

func TestChecksEndBeforeTheCallersDeadline(t *testing.T) {
	all, _, _ := group(t, testkit.Patience)
	deadline := time.Now().Add(time.Hour)
	ctx, cancel := context.WithDeadline(t.Context(), deadline)
	defer cancel()
	for _, m := range all {
		m.checked = func(ctx context.Context, _ string) error {
			if own, ok := ctx.Deadline(); !ok || deadline.Sub(own) < time.Hour/answerShare {
				t.Errorf("%s checks until %v, and the caller waits until %v", m.id, own, deadline)
			}
			return context.DeadlineExceeded
		}
	}
	if got := all["m1"].Health(ctx, pki.RoleViewer, new("a"))[1]; got.GetError() != "" {
		t.Errorf("got %v", got)
	}
}
