package endpoint

import (
	"bytes"
	"context"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	gopcua "github.com/gopcua/opcua"
	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/origins/drivers/faulty"
	"quorate/testkit"
)

func callOf(path string, method uint32, args ...any) *ua.CallMethodRequest {
	request := &ua.CallMethodRequest{ObjectID: stateKey(filePrefix + path).NodeID(), MethodID: standard(method).NodeID()}
	for _, arg := range args {
		request.InputArguments = append(request.InputArguments, ua.MustVariant(arg))
	}
	return request
}

// call calls a method of a file, and returns its output if it has one.
func (c fileClient) call(path string, method uint32, args ...any) (any, ua.StatusCode) {
	c.t.Helper()
	result := c.callAll(callOf(path, method, args...))[0]
	if len(result.OutputArguments) == 0 {
		return nil, result.StatusCode
	}
	return result.OutputArguments[0].Value(), result.StatusCode
}

func (c fileClient) callAll(calls ...*ua.CallMethodRequest) (results []*ua.CallMethodResult) {
	c.t.Helper()
	if err := c.Send(within(c.t), &ua.CallRequest{MethodsToCall: calls}, func(r ua.Response) error {
		results = r.(*ua.CallResponse).Results
		return nil
	}); err != nil {
		c.t.Fatal(err)
	}
	return results
}

func (c fileClient) wantCall(want ua.StatusCode, path string, method uint32, args ...any) any {
	c.t.Helper()
	output, status := c.call(path, method, args...)
	if status != want {
		c.t.Fatalf("%s of %s with %v: %v, want %v", id.Name(method), path, args, status, want)
	}
	return output
}

func (c fileClient) open(path string) uint32 {
	c.t.Helper()
	return c.wantCall(ua.StatusOK, path, id.FileType_Open, byte(modeRead)).(uint32)
}

func (c fileClient) read(path string, handle uint32, length int32) ([]byte, ua.StatusCode) {
	c.t.Helper()
	output, status := c.call(path, id.FileType_Read, handle, length)
	data, _ := output.([]byte)
	return data, status
}

// readAll reads up to the end, or to the first failure.
func (c fileClient) readAll(path string, handle uint32) (all []byte, status ua.StatusCode) {
	c.t.Helper()
	for {
		data, status := c.read(path, handle, math.MaxInt32)
		if len(data) > maxReadBytes {
			c.t.Fatalf("one Read gave %d bytes", len(data))
		}
		if all = append(all, data...); len(data) == 0 {
			return all, status
		}
	}
}

func noise(seed byte, size int) []byte {
	data := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(data)
	return data
}

func TestFileIsRead(t *testing.T) {
	s, data := newStorage(t, "/"), noise(1, 2<<20+77)
	s.plant.Put("image", data, longAgo)
	s.plant.Put("empty", nil, longAgo)
	_, c := serveFiles(t, s)
	h := c.open("/image")
	if got, status := c.readAll("/image", h); !bytes.Equal(got, data) || status != ua.StatusOK {
		t.Fatalf("%d bytes, %v", len(got), status)
	}
	c.wantCall(ua.StatusOK, "/image", id.FileType_SetPosition, h, uint64(1<<20-3))
	if got, _ := c.read("/image", h, 10); !bytes.Equal(got, data[1<<20-3:][:10]) || c.wantCall(ua.StatusOK, "/image", id.FileType_GetPosition, h) != uint64(1<<20+7) {
		t.Errorf("from the middle: %x", got)
	}
	c.wantCall(ua.StatusOK, "/image", id.FileType_SetPosition, h, uint64(math.MaxUint64))
	if got := c.wantCall(ua.StatusOK, "/image", id.FileType_GetPosition, h); got != uint64(len(data)) {
		t.Errorf("beyond the end is at %v", got)
	}
	c.wantCall(ua.StatusOK, "/image", id.FileType_SetPosition, h, uint64(0))
	const fit = maxCallBytes / maxReadBytes
	results := c.callAll(slices.Repeat([]*ua.CallMethodRequest{callOf("/image", id.FileType_Read, h, int32(maxReadBytes))}, fit+1)...)
	if results[fit-1].StatusCode != ua.StatusOK || results[fit].StatusCode != ua.StatusBadResponseTooLarge ||
		c.wantCall(ua.StatusOK, "/image", id.FileType_GetPosition, h) != uint64(maxCallBytes) {
		t.Errorf("too many Reads in one Call: %v, %v", results[fit-1].StatusCode, results[fit].StatusCode)
	}
	if got, status := c.readAll("/empty", c.open("/empty")); len(got) != 0 || status != ua.StatusOK {
		t.Errorf("the empty file: %x, %v", got, status)
	}
}

func TestFilesAreNotWrittenAndArgumentsAreChecked(t *testing.T) {
	s := newStorage(t, "/d")
	s.put("d/a", "d/b")
	_, c := serveFiles(t, s)
	h := c.open("/d/a")
	for mode, want := range map[byte]ua.StatusCode{2: ua.StatusBadNotWritable, 3: ua.StatusBadNotWritable, 6: ua.StatusBadNotWritable, 0: ua.StatusBadInvalidArgument, 5: ua.StatusBadInvalidArgument} {
		c.wantCall(want, "/d/a", id.FileType_Open, mode)
	}
	c.wantCall(ua.StatusBadNotExecutable, "/d/a", id.FileType_Write, h, []byte("x"))
	c.wantCall(ua.StatusBadNotExecutable, "/d", id.FileDirectoryType_CreateDirectory, "x")
	c.wantCall(ua.StatusBadMethodInvalid, "/d", id.FileType_Open, byte(modeRead))
	c.wantCall(ua.StatusBadNodeIDUnknown, "/d/c", id.FileType_Open, byte(modeRead))
	c.wantCall(ua.StatusBadInvalidArgument, "/d/a", id.FileType_Open, "1")
	c.wantCall(ua.StatusBadArgumentsMissing, "/d/a", id.FileType_Read, h)
	c.wantCall(ua.StatusBadInvalidArgument, "/d/a", id.FileType_Read, h, int32(0))
	c.wantCall(ua.StatusBadInvalidArgument, "/d/a", id.FileType_Read, h, int32(-1))
	c.wantCall(ua.StatusBadInvalidArgument, "/d/a", id.FileType_Read, h+1, int32(1))
	c.wantCall(ua.StatusBadInvalidArgument, "/d/b", id.FileType_Read, h, int32(1))
	written, err := c.Write(within(t), &ua.WriteRequest{NodesToWrite: []*ua.WriteValue{{
		NodeID: propertyKey("/d/a", "Writable").NodeID(), AttributeID: ua.AttributeIDValue, Value: &ua.DataValue{EncodingMask: ua.DataValueValue, Value: ua.MustVariant(true)},
	}}})
	if err != nil || written.Results[0] != ua.StatusBadNotWritable {
		t.Errorf("writing a property: %v, %v", written, err)
	}
	// A subtree that is withdrawn is not read on, and what was open can still be closed.
	s.show()
	c.wantCall(ua.StatusBadNodeIDUnknown, "/d/a", id.FileType_Read, h, int32(1))
	c.wantCall(ua.StatusOK, "/d/a", id.FileType_Close, h)
	c.wantCall(ua.StatusBadInvalidArgument, "/d/a", id.FileType_Close, h)
}

func TestHandlesAreLimitedAndEndWithTheirSession(t *testing.T) {
	s := newStorage(t, "/")
	s.put("a")
	url, c := serveFiles(t, s)
	var full fileClient
	var handle uint32
	for range maxAllHandles / maxHandles {
		full = visit(t, url, "")
		handle = full.open("/a")
		full.callAll(slices.Repeat([]*ua.CallMethodRequest{callOf("/a", id.FileType_Open, byte(modeRead))}, maxHandles-1)...)
		full.wantCall(ua.StatusBadTooManyOperations, "/a", id.FileType_Open, byte(modeRead))
	}
	c.wantValues(map[string]any{"files/a//OpenCount": uint16(maxAllHandles)})
	c.wantCall(ua.StatusBadResourceUnavailable, "/a", id.FileType_Open, byte(modeRead))
	full.wantCall(ua.StatusOK, "/a", id.FileType_Close, handle)
	full.open("/a")
	if err := full.Close(within(t)); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, "the handles have ended", func() bool { return c.value("files/a//OpenCount") == uint16(maxAllHandles-maxHandles) })
	c.open("/a")
}

func TestChangedFileGivesNoMixedBytes(t *testing.T) {
	s, before, after := newStorage(t, "/"), noise(1, 3<<20), noise(2, 3<<20)
	s.plant.Put("image", before, longAgo)
	_, c := serveFiles(t, s)
	h := c.open("/image")
	first, _ := c.read("/image", h, 1000)
	s.plant.Put("image", after, longAgo.Add(time.Hour))
	rest, status := c.readAll("/image", h)
	if got := slices.Concat(first, rest); status != ua.StatusBadInvalidState || len(first) != 1000 || !bytes.HasPrefix(before, got) {
		t.Fatalf("%d bytes, then %v", len(got), status)
	}
	if got := c.wantCall(ua.StatusOK, "/image", id.FileType_GetPosition, h); got != uint64(len(first)+len(rest)) {
		t.Errorf("the Read that failed moved the position to %v", got)
	}
	if got, status := c.readAll("/image", c.open("/image")); !bytes.Equal(got, after) {
		t.Errorf("opened anew: %d bytes, %v", len(got), status)
	}
}

func TestStaleCopyIsMarked(t *testing.T) {
	s := newStorage(t, "/")
	s.put("recipe")
	_, c := serveFiles(t, s)
	c.readAll("/recipe", c.open("/recipe"))
	s.plant.SetFault(faulty.Down)
	_ = s.Check(within(t), "plant")
	testkit.Eventually(t, "the file is stale", func() bool { return c.value("files/recipe//Stale") == true })
	h := c.open("/recipe")
	if got, status := c.readAll("/recipe", h); string(got) != "recipe" || status != ua.StatusOK || c.value("files/recipe//Age").(float64) <= 0 {
		t.Errorf("%q, %v, of the age %v", got, status, c.value("files/recipe//Age"))
	}
	// Who has read the stale copy is told so for as long as he has it open.
	s.plant.SetFault(nil)
	_ = s.Check(within(t), "plant")
	c.wantValues(map[string]any{"files/recipe//Stale": true})
	c.wantCall(ua.StatusOK, "/recipe", id.FileType_Close, h)
	testkit.Eventually(t, "the file is fresh", func() bool { return c.value("files/recipe//Stale") == false })
}

func TestOriginThatHangsHoldsUpNoLevelAndNoOtherSession(t *testing.T) {
	s, f := newStorage(t, "/"), &fitness{}
	s.put("slow", "quick")
	reached, release := make(chan struct{}), make(chan struct{})
	reach := sync.OnceFunc(func() { close(reached) })
	s.plant.SetFault(func(ctx context.Context, call faulty.Call) error {
		if call.Path == "slow" {
			reach()
			select {
			case <-release:
			case <-ctx.Done():
			}
		}
		return ctx.Err()
	})
	_, cfg := serve(t, listen(t), "m1", newGroup(t, "m1"), f, s.configure)
	c, other := fileClient{t, connect(t, cfg.Endpoint, gopcua.RequestTimeout(testkit.Patience))}, visit(t, cfg.Endpoint, "")
	notes, levels := make(chan *gopcua.PublishNotificationData, 100), make(chan any, 100)
	sub, err := c.Subscribe(within(t), &gopcua.SubscriptionParameters{Interval: 50 * time.Millisecond}, notes)
	if err != nil {
		t.Fatal(err)
	}
	hear(t, sub, notes, func(n *ua.DataChangeNotification) {
		levels <- n.MonitoredItems[len(n.MonitoredItems)-1].Value.Value.Value()
	})
	item := gopcua.NewMonitoredItemCreateRequestWithDefaults(standard(id.Server_ServiceLevel).NodeID(), ua.AttributeIDValue, 1)
	if _, err := sub.Monitor(within(t), ua.TimestampsToReturnNeither, item); err != nil {
		t.Fatal(err)
	}
	opened, ctx := make(chan *ua.CallMethodResult, 1), within(t)
	go func() {
		result, _ := c.Call(ctx, callOf("/slow", id.FileType_Open, byte(modeRead)))
		opened <- result
	}()
	<-reached
	// On the very connection that waits, and more often than it has parked Publish requests.
	for i := range 4 {
		in, want := healthyPrimary, byte(255)
		if in.MidApply = i%2 == 0; in.MidApply {
			want = 200
		}
		f.move(in)
		for got := any(nil); got != want; {
			select {
			case got = <-levels:
			case <-ctx.Done():
				t.Fatalf("level %d was not published", want)
			}
		}
	}
	c.wantEntries("devices", "", ua.StatusOK)
	if got, status := other.readAll("/quick", other.open("/quick")); string(got) != "quick" || len(opened) > 0 {
		t.Errorf("the other session read %q, %v; %d answers to the one that waits", got, status, len(opened))
	}
	close(release)
	if result := <-opened; result == nil || result.StatusCode != ua.StatusOK {
		t.Errorf("the slow file: %v", result)
	}
}

func TestHandleOfAnEarlierSessionNamesNothing(t *testing.T) {
	s := newStorage(t, "/")
	s.put("a")
	url, first := serveFiles(t, s)
	old := first.open("/a")
	second := visit(t, url, "")
	second.open("/a")
	second.wantCall(ua.StatusBadInvalidArgument, "/a", id.FileType_GetPosition, old)
}
