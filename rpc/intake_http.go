package rpc

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"

	"quorate/places"
)

// A body is read in pieces that double from firstPiece to lastPiece, so that it takes memory as it
// comes and not as it is announced.
const (
	firstPiece = 1 << 10
	lastPiece  = 32 << 10
)

// lastPieces keeps the largest pieces, so that refused bodies do not make the heap grow.
var lastPieces = sync.Pool{New: func() any { return new([lastPiece]byte) }}

type placeKey struct{}

// connectionPlace returns the place of a connection of the HTTP port.
func connectionPlace(conn net.Conn) *places.Place {
	for {
		switch c := conn.(type) {
		case *places.Conn:
			return c.Place
		case interface{ NetConn() net.Conn }:
			conn = c.NetConn()
		default:
			return nil
		}
	}
}

// withPlace is the HTTP server's ConnContext.
func withPlace(ctx context.Context, conn net.Conn) context.Context {
	return context.WithValue(ctx, placeKey{}, connectionPlace(conn))
}

// identifyPlace is the HTTP server's ConnState. A connection becomes active after its handshake,
// and before its first request is handled.
func identifyPlace(conn net.Conn, state http.ConnState) {
	place := connectionPlace(conn)
	if state != http.StateActive || place == nil {
		return
	}
	if _, known := place.Identity(); known {
		return
	}
	who := anonymous("")
	if secured, ok := conn.(*tls.Conn); ok {
		chain := secured.ConnectionState().PeerCertificates
		if len(chain) == 0 {
			return
		}
		var err error
		if who, err = callerOf(chain[0], ""); err != nil {
			return
		}
	}
	place.Identify(who.holder())
}

// counted reads the whole body of a request, under the intake's limits, before next sees it.
func (s *Server) counted(gateway *runtime.ServeMux, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		place, _ := r.Context().Value(placeKey{}).(*places.Place)
		if place == nil {
			panic(http.ErrAbortHandler)
		}
		holder, known := place.Identity()
		if !known {
			panic(http.ErrAbortHandler) // It has lost its place, and is closed.
		}
		if limit := s.config.Limits.MaxBodyBytes; r.ContentLength > limit {
			r = withBody(r, &httpRequest{err: &http.MaxBytesError{Limit: limit}})
		} else if r.ContentLength != 0 {
			body := &httpRequest{control: http.NewResponseController(w)}
			defer body.finish(s.intake)
			if err := body.receive(s.intake, place, holder, len(r.RequestURI)+headerCost(r.Header), http.MaxBytesReader(w, r.Body, limit)); err != nil {
				if r.ProtoMajor == 1 {
					w.Header().Set("Connection", "close")
				}
				s.refuseREST(gateway, w, r, err)
				return
			}
			r = withBody(r, body)
		}
		place.Begin()
		defer place.End()
		next.ServeHTTP(w, r)
	})
}

// withBody copies a request: the server looks at the body of its own to see whether the connection
// can go on.
func withBody(r *http.Request, body io.ReadCloser) *http.Request {
	r = r.WithContext(r.Context())
	r.Body = body
	return r
}

// httpRequest is a request with a body on the HTTP port, and then that body as a handler reads it.
type httpRequest struct {
	request
	control *http.ResponseController
	pieces  net.Buffers
	lent    []*[lastPiece]byte
	// err is what reading ended with.
	err error
}

// receive reads a body to its end, or to an error that the handler will meet in its place. It
// returns the intake's refusal, if there is one.
func (h *httpRequest) receive(in *intake, place *places.Place, holder string, headers int, body io.Reader) error {
	// The intake times the body. The time for the answer begins when it is there.
	limits := in.limits
	_ = h.control.SetReadDeadline(time.Time{})
	_ = h.control.SetWriteDeadline(time.Now().Add(2*limits.MessageTimeout + earned(int(limits.MaxBodyBytes))))
	defer func() { _ = h.control.SetWriteDeadline(time.Now().Add(limits.MaxDeadline + limits.WriteTimeout)) }()
	h.source = h
	in.mu.Lock()
	in.open(&h.request, holder)
	in.grow(&h.request, 0, headers)
	in.mu.Unlock()
	for size := firstPiece; h.err == nil; size = min(2*size, lastPiece) {
		piece, filled := h.newPiece(size), 0
		for cost := size; filled < size && h.err == nil; cost = 0 {
			var n int
			n, h.err = body.Read(piece[filled:])
			filled += n
			place.Touch()
			in.mu.Lock()
			in.grow(&h.request, n, cost)
			if h.refusal != nil {
				h.err = h.refusal
			}
			var pause time.Duration
			if h.err == nil && h.counted() > 0 {
				pause = in.pause(holder)
			}
			in.mu.Unlock()
			time.Sleep(pause)
		}
		h.pieces = append(h.pieces, piece[:filled])
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	if h.refusal == nil && !errors.Is(h.err, io.EOF) {
		h.cut() // Or the server would wait for the rest, without a deadline.
	}
	return in.handOver(&h.request)
}

func (h *httpRequest) newPiece(size int) []byte {
	if size < lastPiece {
		return make([]byte, size)
	}
	piece, _ := lastPieces.Get().(*[lastPiece]byte)
	h.lent = append(h.lent, piece)
	return piece[:]
}

// cut wakes the goroutine that waits for the rest of the body.
func (h *httpRequest) cut() { _ = h.control.SetReadDeadline(time.Unix(1, 0)) }

func (h *httpRequest) finish(in *intake) {
	h.pieces = nil
	for _, piece := range h.lent {
		lastPieces.Put(piece)
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	in.close(&h.request)
}

// Read implements io.Reader.
func (h *httpRequest) Read(b []byte) (int, error) {
	n, err := h.pieces.Read(b)
	if errors.Is(err, io.EOF) {
		err = h.err
	}
	return n, err
}

// Close implements io.Closer. The server closes the body that it has made.
func (*httpRequest) Close() error { return nil }
