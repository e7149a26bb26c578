package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/http"
	"sync"

	quoratev1 "quorate/proto/quorate/v1"
)

const (
	// apiPrefix begins the names of the attacks on the gRPC and the HTTP port.
	apiPrefix = "api_"
	// throng is how many connections a port takes, and some more.
	throng = 5_500
	// streamsEach is how many calls a worker of manyIncomplete begins: a connection takes 1,024.
	streamsEach = 1_000
	// requestBytes is the size of the largest gRPC request.
	requestBytes = 1 << 20

	grpcType = "application/grpc"
	formType = "application/x-www-form-urlencoded"
	// What a caller says first on each port. HTTP/2 has its preface and an empty SETTINGS frame.
	grpcGreeting = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\x00\x04\x00\x00\x00\x00\x00"
	httpGreeting = "GET /healthz HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n"
)

func grpcPort(a *attacker) string { return a.GRPC }
func httpPort(a *attacker) string { return a.HTTP }

func dialAPI(ctx context.Context, network, address string) (net.Conn, error) {
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(attackerAddress)}}
	c, err := dialer.DialContext(ctx, network, address)
	if err == nil {
		_ = c.(*net.TCPConn).SetLinger(0) // Or the ports run out.
	}
	return c, err
}

// holding keeps a connection on which it says nothing but a greeting, until the member needs the place.
func holding(port func(*attacker) string, greeting string) func(context.Context, *attacker) error {
	return func(ctx context.Context, a *attacker) error {
		c, err := dialAPI(ctx, "tcp", port(a))
		if err != nil {
			return err
		}
		defer c.Close()
		defer context.AfterFunc(ctx, func() { c.Close() })()
		if _, err := io.WriteString(c, greeting); err != nil {
			return err
		}
		a.rounds.Add(1)
		for answer := make([]byte, 256); err == nil; {
			_, err = c.Read(answer)
		}
		return err
	}
}

// almostAll is a request of the largest size without its last byte. To HTTP the prefix of gRPC is
// as good as anything else, since it never gets to look at it.
var almostAll = sync.OnceValue(func() []byte {
	return append(binary.BigEndian.AppendUint32([]byte{0}, requestBytes), make([]byte, requestBytes-1)...)
})

// stall is the end of a body that never comes. Whoever gets to it has made a round, as has
// he whom the member stops before.
type stall struct {
	round  func()
	closed context.Context
}

func (s stall) Read([]byte) (int, error) {
	s.round()
	<-s.closed.Done()
	return 0, s.closed.Err()
}

// stalledBody is closed by the transport when it has an answer or has lost the connection.
type stalledBody struct {
	io.Reader
	cancel context.CancelFunc
}

func (b stalledBody) Close() error {
	b.cancel()
	return nil
}

// errEnded is what an unfinished request comes to when the member answers it.
var errEnded = errors.New("the member has ended the request")

// begin sends the beginning of a request, and waits for what the member does about it.
func begin(ctx context.Context, a *attacker, transport http.RoundTripper, path, contentType string, beginning []byte) error {
	closed, cancel := context.WithCancel(ctx)
	defer cancel()
	address := a.HTTP
	if contentType == grpcType {
		address = a.GRPC
	}
	round := sync.OnceFunc(func() { a.rounds.Add(1) })
	body := stalledBody{io.MultiReader(bytes.NewReader(beginning), stall{round, closed}), cancel}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+address+path, body)
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", contentType)
	response, err := transport.RoundTrip(request)
	if err != nil {
		return err
	}
	round()
	return errors.Join(errEnded, response.Body.Close())
}

// transportFor makes one connection at a time, with HTTP/2 for gRPC.
func transportFor(contentType string) *http.Transport {
	t := &http.Transport{DialContext: dialAPI, MaxConnsPerHost: 1, Protocols: new(http.Protocols)}
	t.Protocols.SetUnencryptedHTTP2(contentType == grpcType)
	t.Protocols.SetHTTP1(contentType != grpcType)
	return t
}

// unfinished sends a request without its last byte.
func unfinished(path, contentType string) func(context.Context, *attacker) error {
	return func(ctx context.Context, a *attacker) error {
		transport := transportFor(contentType)
		defer transport.CloseIdleConnections()
		return begin(ctx, a, transport, path, contentType, almostAll())
	}
}

// manyIncomplete fills a connection with calls of a few bytes, and replaces those that are ended.
func manyIncomplete(ctx context.Context, a *attacker) error {
	transport := transportFor(grpcType)
	defer transport.CloseIdleConnections()
	var calls sync.WaitGroup
	for range streamsEach {
		calls.Go(func() {
			for ctx.Err() == nil {
				err := begin(ctx, a, transport, quoratev1.TopologyService_GetTopology_FullMethodName, grpcType, almostAll()[:16])
				if ctx.Err() == nil {
					a.failed(err)
				}
			}
		})
	}
	calls.Wait()
	return nil
}
