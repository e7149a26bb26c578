package gateway

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gopcua/opcua/ua"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	"quorate/clock"
	"quorate/gateway/source"
	"quorate/gateway/testbed"
	"quorate/opcua/server"
	peerv1 "quorate/proto/quorate/peer/v1"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

// moment is the patience of a client whose write is not to be carried out.
const moment = 100 * time.Millisecond

func TestWritesGoWhereTheSettingsSay(t *testing.T) {
	r := newWriteRig(t, &quoratev1.Source{})
	r.m1.give(time.Hour)
	for i, c := range []struct {
		writes        string
		holder, other ua.StatusCode
	}{
		{"forward", ua.StatusOK, ua.StatusOK},
		{"primary", ua.StatusOK, ua.StatusBadInvalidState},
		{"off", ua.StatusBadNotWritable, ua.StatusBadNotWritable},
		{"any", ua.StatusOK, ua.StatusOK},
	} {
		r.publish(&quoratev1.Source{Writes: c.writes})
		wantWritten(t, r.m1.count(testkit.Patience, int64(10*i+1)), c.holder)
		wantWritten(t, r.m2.count(testkit.Patience, int64(10*i+2)), c.other)
	}
	r.m1.take()
	wantWritten(t, r.m2.count(testkit.Patience, 33), ua.StatusOK)
	r.wantLanded(1, 2, 11, 31, 32, 33)
}

func TestEachWriteHasItsOwnResultAndRecord(t *testing.T) {
	r := newWriteRig(t, &quoratev1.Source{AuditWrites: true})
	r.m1.give(time.Hour)
	values := []*ua.WriteValue{
		writeOf(writeIndex, "Line.Register", "text"), writeOf(writeIndex+1, "Line.Register", int64(1)),
		writeOf(writeIndex, "Line.Recipe", "stout\n"), writeOf(writeIndex, "Line.Counter", uint32(1)),
	}
	got := r.m2.Writes.Write(t.Context(), byOperator, values)
	if want := []ua.StatusCode{ua.StatusBadTypeMismatch, ua.StatusBadNodeIDUnknown, ua.StatusOK, ua.StatusBadNotWritable}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	const record = `msg=change outcome=accepted actor=ada role=operator from=client:1 through=m2 source=plc result=Good ` +
		`method=Write node="ns=4;s=Line.Recipe" new="\"stout\\n\"" old="\"pale-ale\""`
	if log := r.m1.log(); !strings.Contains(log, record) || strings.Count(log, "outcome=refused") != 2 || strings.Contains(r.m2.log(), "msg=change") {
		t.Errorf("m1 has logged\n%s\nand m2\n%s", log, r.m2.log())
	}
	wantWritten(t, r.m2.Writes.Write(t.Context(), server.RemoteCaller{}, values[2:3])[0], ua.StatusBadUserAccessDenied)
	if log := r.m2.log(); !strings.Contains(log, `outcome=refused actor="" role=viewer`) || len(r.values()) != 1 {
		t.Errorf("%v has landed, and m2 has logged\n%s", r.values(), log)
	}
	if len(r.m1.trail) != 3 || len(r.m2.trail) != 0 {
		t.Fatalf("m1 has recorded %v, and m2 %v", r.m1.trail, r.m2.trail)
	}
	if e := r.m1.trail[1]; e.GetActor().GetAddress() != "client:1" || e.GetMember() != "m2" || e.GetObject() != "ns=4;s=Line.Recipe" ||
		e.GetDetail() != `"stout\n", was "pale-ale"` || e.GetResult() != "accepted" || r.m1.trail[0].GetReason() != "BadTypeMismatch" {
		t.Errorf("m1 has recorded %v", r.m1.trail)
	}
}

func TestWritesAreSplitByTheLimitOfTheSource(t *testing.T) {
	r := newWriteRig(t, &quoratev1.Source{})
	r.m1.give(time.Hour)
	var values []*ua.WriteValue
	var want []int64
	for n := range int64(2*source.DefaultOperations + 1) {
		values, want = append(values, writeOf(writeIndex, "Line.Register", n)), append(want, n)
	}
	if got := r.m2.Writes.Write(t.Context(), byOperator, values); slices.Max(got) != ua.StatusOK {
		t.Errorf("got %v", slices.Max(got))
	}
	r.wantLanded(want...)
	if strings.Contains(r.m1.log(), "msg=change") {
		t.Error("writes are audited without auditWrites")
	}
	large := writeOf(writeIndex, "Line.Recipe", strings.Repeat("x", MaxForwardedBytes))
	wantWritten(t, r.m2.Writes.Write(t.Context(), byOperator, []*ua.WriteValue{large})[0], ua.StatusBadRequestTooLarge)
}

func TestWritesWaitWhileNobodyHasTheRight(t *testing.T) {
	r := newWriteRig(t, &quoratev1.Source{})
	wantWritten(t, r.m1.count(moment, 1), ua.StatusBadInvalidState)
	here, there := r.m1.countLater(2), r.m2.countLater(2)
	wantWritten(t, r.m2.count(moment, 3), ua.StatusBadInvalidState)
	r.wantLanded()
	r.m1.give(time.Hour)
	wantWritten(t, <-here, ua.StatusOK)
	wantWritten(t, <-there, ua.StatusOK)
	r.wantLanded(2, 2)
}

func TestNewHolderWaitsForTheWritesOfTheFormer(t *testing.T) {
	r := newWriteRig(t, &quoratev1.Source{})
	r.m1.give(time.Hour)
	arrived, letGo := r.holdUp()
	slow := r.m1.countLater(1)
	<-arrived
	r.m1.take()
	r.m2.give(clock.Longest(time.Minute+source.DrainTime) - 20*time.Second)
	wantWritten(t, r.m2.count(moment, 2), ua.StatusBadInvalidState)
	wantWritten(t, r.m1.count(moment, 3), ua.StatusBadInvalidState)
	letGo()
	if status := <-slow; status != ua.StatusOK && status != ua.StatusBadCommunicationError {
		t.Errorf("the write under way: %v", status)
	}
	// A publish doesn't shorten the wait for what was sent under the writeTime of a minute.
	r.publish(&quoratev1.Source{WriteTime: durationpb.New(10 * time.Second)})
	wantWritten(t, r.m2.count(moment, 4), ua.StatusBadInvalidState)
	r.m2.give(clock.Longest(time.Minute + source.DrainTime))
	wantWritten(t, r.m1.count(testkit.Patience, 5), ua.StatusOK)
	r.wantLanded(1, 5)
}

func TestSlowWriteIsNotSentAgain(t *testing.T) {
	r := newWriteRig(t, &quoratev1.Source{WriteTime: durationpb.New(time.Second), AuditWrites: true})
	r.m1.give(time.Hour)
	arrived, letGo := r.holdUp()
	wantWritten(t, r.m2.count(testkit.Patience, 1), ua.StatusBadTimeout)
	<-arrived
	letGo()
	r.publish(&quoratev1.Source{})
	wantWritten(t, r.m2.count(testkit.Patience, 2), ua.StatusOK)
	r.wantLanded(1, 2)
	if !strings.Contains(r.m1.log(), "outcome=unknown") {
		t.Errorf("m1 has logged\n%s", r.m1.log())
	}
}

func TestWriteIsNotPassedOnAgainAfterItsHolderDied(t *testing.T) {
	r := newWriteRig(t, &quoratev1.Source{AuditWrites: true})
	r.m1.give(time.Hour)
	arrived, letGo := r.holdUp()
	result := r.m2.countLater(1)
	<-arrived
	r.m2.give(time.Hour)
	r.m1.port.Stop()
	wantWritten(t, <-result, ua.StatusBadCommunicationError)
	letGo()
	wantWritten(t, r.m2.count(testkit.Patience, 2), ua.StatusOK)
	r.wantLanded(1, 2)
	if !strings.Contains(r.m2.log(), "outcome=unknown") {
		t.Errorf("m2 has logged\n%s", r.m2.log())
	}
}

// meddled is a members' connection that calls a function before each order.
type meddled struct {
	grpc.ClientConnInterface
	grpc.ClientStream
	before func(*peerv1.WriteOrder)
}

func (m meddled) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, options ...grpc.CallOption) (_ grpc.ClientStream, err error) {
	m.ClientStream, err = m.ClientConnInterface.NewStream(ctx, desc, method, options...)
	return m, err
}

func (m meddled) SendMsg(message any) error {
	if order := message.(*peerv1.PassRequest).GetOrder(); order != nil {
		m.before(order)
	}
	return m.ClientStream.SendMsg(message)
}

func TestOrderThatComesLate(t *testing.T) {
	r := newWriteRig(t, &quoratev1.Source{})
	meddle := func(before func(*peerv1.WriteOrder)) {
		r.m2.cfg.Peer = func(string) (grpc.ClientConnInterface, error) { return meddled{r.m1.conn, nil, before}, nil }
	}
	r.m1.give(time.Hour)
	meddle(func(o *peerv1.WriteOrder) { // It is on its way for longer than its client waits.
		client, cancel := context.WithTimeout(t.Context(), moment)
		defer cancel()
		o.Within = durationpb.New(moment)
		<-client.Done()
	})
	wantWritten(t, r.m2.count(testkit.Patience, 1), ua.StatusBadNoCommunication)
	meddle(func(*peerv1.WriteOrder) { // The right moves meanwhile.
		r.m1.take()
		r.m2.give(time.Hour)
	})
	wantWritten(t, r.m2.count(testkit.Patience, 2), ua.StatusOK)
	r.wantLanded(2)
}

func TestCallIsPassedOnToAServerOfAnotherMaker(t *testing.T) {
	at := testbed.Run(t, testbed.Options{Port: testkit.Ports(t) + 1, Data: t.TempDir()})
	r := (&writeRig{t: t, url: at.URL, uri: testbed.Namespace}).start(&quoratev1.Source{AuditWrites: true})
	r.m1.give(time.Hour)
	double := func(argument any) *ua.CallMethodRequest {
		return &ua.CallMethodRequest{
			ObjectID: ua.NewStringNodeID(writeIndex, "Line"), MethodID: ua.NewStringNodeID(writeIndex, "Double"),
			InputArguments: []*ua.Variant{ua.MustVariant(argument)},
		}
	}
	got := r.m2.Call(t.Context(), byOperator, []*ua.CallMethodRequest{double(int32(21)), double("text")})
	if got[0].StatusCode != ua.StatusOK || got[0].OutputArguments[0].Value() != int32(42) ||
		!slices.Equal(got[1].InputArgumentResults, []ua.StatusCode{ua.StatusBadTypeMismatch}) {
		t.Errorf("got %+v and %+v", got[0], got[1])
	}
	if log := r.m1.log(); !strings.Contains(log, `result=Good method=Call node="ns=4;s=Line" called="ns=4;s=Double" arguments=[21]`) {
		t.Errorf("m1 has logged\n%s", log)
	}
	r.publish(&quoratev1.Source{Writes: "off"})
	wantWritten(t, r.m1.Call(t.Context(), byOperator, []*ua.CallMethodRequest{double(int32(1))})[0].StatusCode, ua.StatusBadNotExecutable)
}

func TestAuditedValuesAreShort(t *testing.T) {
	for want, value := range map[string]any{
		"null": &ua.DataValue{}, "BadTimeout": &ua.DataValue{Status: ua.StatusBadTimeout},
		`[1.5 "a" null]`: []*ua.Variant{ua.MustVariant(1.5), ua.MustVariant("a"), nil},
		"[" + strings.Repeat("0 ", maxAuditedElements) + "… (5000)]": ua.MustVariant(make([]int32, 5000)),
		`"` + strings.Repeat("x", maxAuditedText) + `…"`:             ua.MustVariant(strings.Repeat("x", 5000)),
	} {
		if got := auditedValue(value); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestLevelAndCounterAreWrittenAsTheTypesOfTheirNodes(t *testing.T) {
	const tag = "nsu=urn:quorate:demo:plant;s="
	r := newWriteRig(t, &quoratev1.Source{LevelTo: &quoratev1.LevelTo{Level: tag + "Line.ServiceLevel", Counter: tag + "Line.ServiceCounter"}})
	var level atomic.Uint32
	var changed atomic.Pointer[func()]
	level.Store(255)
	ctx, cancel := context.WithCancel(t.Context())
	var telling sync.WaitGroup
	defer telling.Wait()
	defer cancel()
	telling.Go(func() {
		r.m2.g.TellLevels(ctx, Leveller{
			Level: func() byte { return byte(level.Load()) }, Subscribe: func(fn func()) func() { changed.Store(&fn); return func() {} },
		})
	})
	testkit.Eventually(t, "the counter moves by itself", func() bool { return slices.Contains(r.values(), any(uint32(2))) })
	if got, want := r.values()[:4], []any{byte(255), uint32(1), byte(255), uint32(2)}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	level.Store(100)
	(*changed.Load())()
	testkit.Eventually(t, "the level follows", func() bool { return slices.Contains(r.values(), any(byte(100))) })

	r.publish(&quoratev1.Source{LevelTo: &quoratev1.LevelTo{Level: tag + "Line.Recipe", Counter: tag + "Line.Register"}})
	testkit.Eventually(t, "a level that is no number is logged", func() bool { return strings.Contains(r.m2.log(), "has to be a number") })
	if slices.Contains(r.values(), any(int64(1))) {
		t.Error("the counter moves without a level")
	}
	r.m1.g.cfg.Member = "3"
	tell := &teller{g: r.m1.g, link: r.m1.g.links()[0]}
	for _, node := range []string{"Tank{member}.SetPoint", "Line.ServiceLevel"} {
		if err := tell.write(ctx, tag+node, 258, true); err != nil {
			t.Fatal(err)
		}
	}
	if got := r.values(); !slices.Equal(got[len(got)-2:], []any{258.0, byte(2)}) {
		t.Errorf("got %v", got)
	}
}

// BenchmarkWrite shows what forwarding adds.
func BenchmarkWrite(b *testing.B) {
	r := newWriteRig(b, &quoratev1.Source{})
	r.m1.give(time.Hour)
	for name, m := range map[string]*writeMember{"holder": r.m1, "forwarded": r.m2} {
		b.Run(name, func(b *testing.B) {
			var took []time.Duration
			for b.Loop() {
				began := time.Now()
				wantWritten(b, m.count(testkit.Patience, 1), ua.StatusOK)
				took = append(took, time.Since(began))
			}
			slices.Sort(took)
			b.ReportMetric(float64(took[len(took)/2].Microseconds()), "µs-p50")
		})
	}
}
