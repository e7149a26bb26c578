package channel

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/wire"
	"quorate/testkit"
)

const (
	scriptChannel, scriptToken = 7, 9
	scriptMaxRequest           = 100_000
)

// greeting is what a server without security says to open a channel. Its sequence number is 1,
// and the client's next request has the id 2.
func greeting(t testing.TB) (ack, open []byte) {
	response := &ua.OpenSecureChannelResponse{SecurityToken: &ua.ChannelSecurityToken{ChannelID: scriptChannel, TokenID: scriptToken, RevisedLifetime: 3_600_000}}
	open, err := asymmetric{policy: policies[0]}.appendOpen(nil, nil, nil, scriptChannel, 1, 1, response)
	if err != nil {
		t.Fatal(err)
	}
	return frame("ACKF", u32s(0, MinChunkSize, MinChunkSize, scriptMaxRequest, 0)), open
}

func said(kind string, sequence, requestID uint32, body []byte) []byte {
	return frame(kind, u32s(scriptChannel, scriptToken, sequence, requestID), body)
}

// scripted runs f in a bubble with a client whose server, from the greeting on, is f itself.
func scripted(t *testing.T, limits ClientLimits, f func(t *testing.T, c *Client, server net.Conn)) {
	testkit.Bubble(t, func(t *testing.T) {
		near, far := net.Pipe()
		defer far.Close()
		ack, open := greeting(t)
		go func() {
			for _, b := range [][]byte{ack, open} {
				_, _ = far.Read(make([]byte, MinChunkSize))
				_, _ = far.Write(b)
			}
		}()
		c, err := newClient(ClientConfig{PolicyURI: plainClient.PolicyURI, Mode: plainClient.Mode, Limits: limits})
		if err == nil {
			err = c.start(t.Context(), near, "opc.tcp://script")
		}
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		f(t, c, far)
	})
}

func discard(nc net.Conn) { _, _ = io.Copy(io.Discard, nc) }

func TestWhatAServerMaySay(t *testing.T) {
	good := encode(t, &ua.ReadResponse{})
	long := encode(t, &ua.ReadResponse{Results: make([]*ua.DataValue, 11)})
	reason := append(u32s(uint32(ua.StatusBadOutOfMemory), 4), "full"...)
	for name, tt := range map[string]struct {
		says  [][]byte
		want  error
		ended bool
	}{
		"in chunks":           {[][]byte{said("MSGC", 2, 2, good[:5]), said("MSGF", 3, 2, good[5:])}, nil, false},
		"unasked":             {[][]byte{said("MSGF", 2, 99, good), said("MSGF", 3, 2, good)}, nil, false},
		"abort":               {[][]byte{said("MSGC", 2, 2, good[:5]), said("MSGA", 3, 2, reason)}, ua.StatusBadOutOfMemory, false},
		"fault":               {[][]byte{said("MSGF", 2, 2, encode(t, fault(time.Time{}, nil, ua.StatusBadNothingToDo)))}, ua.StatusBadNothingToDo, false},
		"too large":           {[][]byte{said("MSGC", 2, 2, make([]byte, 600)), said("MSGC", 3, 2, make([]byte, 600))}, ua.StatusBadResponseTooLarge, false},
		"too long an array":   {[][]byte{said("MSGF", 2, 2, long)}, ua.StatusBadEncodingLimitsExceeded, false},
		"cut short":           {[][]byte{said("MSGF", 2, 2, good[:9])}, ua.StatusBadDecodingError, false},
		"nothing":             {nil, ua.StatusBadTimeout, false},
		"half a chunk":        {[][]byte{said("MSGF", 2, 2, good)[:20]}, ua.StatusBadTimeout, false},
		"error":               {[][]byte{frame("ERRF", reason)}, ua.StatusBadOutOfMemory, true},
		"a gap":               {[][]byte{said("MSGF", 3, 2, good)}, ua.StatusBadSequenceNumberInvalid, true},
		"another token":       {[][]byte{frame("MSGF", u32s(scriptChannel, 1, 2, 2), good)}, ua.StatusBadSecureChannelTokenUnknown, true},
		"another channel":     {[][]byte{frame("MSGF", u32s(1, scriptToken, 2, 2), good)}, ua.StatusBadTCPSecureChannelUnknown, true},
		"too large for chunk": {[][]byte{append([]byte("MSGF"), u32s(clientChunkSize+1)...)}, ua.StatusBadTCPMessageTooLarge, true},
		"another protocol":    {[][]byte{[]byte("HTTP/1.1 400")}, ua.StatusBadTCPMessageTypeInvalid, true},
	} {
		t.Run(name, func(t *testing.T) {
			scripted(t, ClientLimits{MaxMessageSize: 1000, Decoding: wire.Limits{MaxArrayLength: 10}}, func(t *testing.T, c *Client, server net.Conn) {
				go func() {
					_, _ = server.Read(make([]byte, MinChunkSize))
					_, _ = server.Write(bytes.Join(tt.says, nil))
				}()
				_, err := c.Call(t.Context(), nil, readOf("a", 1))
				if !errors.Is(err, tt.want) || (c.Err() != nil) != tt.ended || errors.Is(err, ua.StatusBadOutOfMemory) && !strings.Contains(err.Error(), "full") {
					t.Errorf("%v, and the channel: %v", err, c.Err())
				}
			})
		})
	}
}

func TestAnswersComeInTheOrderOfArrival(t *testing.T) {
	scripted(t, ClientLimits{}, func(t *testing.T, c *Client, server net.Conn) {
		go discard(server)
		var order []int
		var last error
		for i := range 4 {
			if err := c.Send(t.Context(), nil, &ua.PublishRequest{}, func(_ ua.Response, err error) { order, last = append(order, i), err }); err != nil {
				t.Fatal(err)
			}
		}
		synctest.Wait()
		b := encode(t, &ua.PublishResponse{})
		_, _ = server.Write(slices.Concat(said("MSGC", 2, 2, b[:5]), said("MSGF", 3, 5, b), said("MSGF", 4, 2, b[5:]), said("MSGF", 5, 4, b)))
		synctest.Wait()
		_ = server.Close()
		<-c.Done()
		synctest.Wait()
		if !slices.Equal(order, []int{3, 0, 2, 1}) || !errors.Is(last, io.EOF) || !errors.Is(c.Err(), io.EOF) {
			t.Error(order, last, c.Err())
		}
	})
}

func TestTheHintIsTheCallersDeadline(t *testing.T) {
	scripted(t, ClientLimits{}, func(t *testing.T, c *Client, server net.Conn) {
		for patience, want := range map[time.Duration]uint32{1500 * time.Millisecond: 1500, time.Hour: 10_000} {
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			err := c.Send(ctx, nil, readOf("a", 1), func(ua.Response, error) {})
			cancel()
			b := make([]byte, MinChunkSize)
			n, _ := server.Read(b)
			request, bad := wire.DecodeRequest(b[symmetricHeader:n], wire.Limits{})
			if err != nil || bad != nil || request.Header().TimeoutHint != want {
				t.Error(request, err, bad)
			}
		}
	})
}

func TestAServerThatDoesNotReadHoldsNoCaller(t *testing.T) {
	scripted(t, ClientLimits{}, func(t *testing.T, c *Client, _ net.Conn) {
		if _, err := c.Call(t.Context(), nil, readOf(strings.Repeat("a", scriptMaxRequest), 1)); !errors.Is(err, ua.StatusBadRequestTooLarge) {
			t.Error(err)
		}
		began := time.Now()
		for range MaxClientRequests + 1 {
			ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
			if _, err := c.Call(ctx, nil, readOf("a", 1)); !errors.Is(err, context.DeadlineExceeded) {
				t.Error(err)
			}
			cancel()
		}
		c.mu.Lock()
		pending := len(c.pending)
		c.mu.Unlock()
		if took := time.Since(began); pending != MaxClientRequests || took != (MaxClientRequests+1)*time.Millisecond {
			t.Errorf("%d requests under way after %v", pending, took)
		}
		<-c.Done()
		if err := c.Err(); !errors.Is(err, ua.StatusBadTimeout) || time.Since(began) != DefaultRequestTimeout {
			t.Error(err, time.Since(began))
		}
	})
}

func TestARenewalThatIsNotAnsweredEndsTheChannel(t *testing.T) {
	scripted(t, ClientLimits{}, func(t *testing.T, c *Client, server net.Conn) {
		go discard(server)
		began := time.Now()
		<-c.Done()
		if err := c.Err(); !errors.Is(err, ua.StatusBadTimeout) || time.Since(began) != 45*time.Minute+DefaultRequestTimeout {
			t.Error(err, time.Since(began))
		}
	})
}

func TestASilentServerHoldsNoDial(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		for patience, want := range map[time.Duration]error{time.Second: context.DeadlineExceeded, time.Hour: ua.StatusBadTimeout} {
			near, _ := net.Pipe()
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			c, _ := newClient(ClientConfig{PolicyURI: plainClient.PolicyURI, Mode: plainClient.Mode})
			if err := c.start(ctx, near, "opc.tcp://script"); !errors.Is(err, want) {
				t.Error(err)
			}
			cancel()
		}
	})
}

// FuzzClient has a server say anything, in place of its greeting and after it, and then hang up.
func FuzzClient(f *testing.F) {
	ack, open := greeting(f)
	changes := ua.NewExtensionObject(&ua.DataChangeNotification{MonitoredItems: []*ua.MonitoredItemNotification{{ClientHandle: 1}}})
	for _, response := range []any{
		readResponse(&ua.ReadRequest{RequestHeader: &ua.RequestHeader{}, NodesToRead: readOf("a", 2).NodesToRead}), &ua.CreateSessionResponse{},
		&ua.PublishResponse{NotificationMessage: &ua.NotificationMessage{NotificationData: []*ua.ExtensionObject{changes}}},
	} {
		b := encode(f, response)
		f.Add(slices.Concat(ack, open), slices.Concat(said("MSGC", 2, 2, b[:9]), said("MSGF", 3, 2, b[9:]), frame("ERRF", u32s(1<<31, 0))))
	}
	f.Fuzz(func(t *testing.T, first, then []byte) {
		near, far := net.Pipe()
		asked := make(chan struct{})
		go discard(far)
		go func() {
			if _, _ = far.Write(first); bytes.Equal(first, slices.Concat(ack, open)) {
				<-asked
			}
			_, _ = far.Write(then)
			_ = far.Close()
		}()
		c, _ := newClient(plainClient)
		answered := make(chan bool, 1)
		err := c.start(t.Context(), near, "opc.tcp://script")
		if err == nil {
			err = c.Send(t.Context(), nil, readOf("a", 1), func(r ua.Response, err error) { answered <- (r == nil) != (err == nil) })
		}
		close(asked)
		if err == nil && !<-answered {
			t.Error("not one of a response and an error")
		}
		<-c.Done()
	})
}
