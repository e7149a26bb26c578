package rpc

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"slices"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/grpc/peer"

	"quorate/pki"
)

// A caller who is revoked gets through the handshake, so that he can be told. Each of his calls is
// then refused, and pki closes his connection soon after.

// trackedOf returns what lies under the TLS of a gRPC call; nil in dev and inside the process.
func trackedOf(ctx context.Context) *pki.Conn {
	if p, ok := peer.FromContext(ctx); ok {
		if c, ok := p.AuthInfo.(*connection); ok {
			return c.tracked
		}
	}
	return nil
}

// refusalOf returns the answer to a caller who is no longer acceptable, nil while he is.
func refusalOf(tracked *pki.Conn) error {
	if tracked == nil || tracked.Refusal() == nil {
		return nil
	}
	return unauthenticated(tracked.Refusal().Error())
}

// trackingListener puts a pki.Conn under the TLS of each HTTP connection.
type trackingListener struct {
	net.Listener
	credentials *pki.Credentials
}

// Accept implements net.Listener.
func (l trackingListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return l.credentials.Track(conn, pki.AcceptedPublic), nil
}

type trackedKey struct{}

// refuseRevoked has the HTTP server, which has TLS, answer no request of a caller who is no longer
// acceptable, and end his streams and downloads.
func (s *Server) refuseRevoked(gateway *runtime.ServeMux) {
	next, connContext := s.http.Handler, s.http.ConnContext
	s.http.ConnContext = func(ctx context.Context, conn net.Conn) context.Context {
		if connContext != nil {
			ctx = connContext(ctx, conn)
		}
		return context.WithValue(ctx, trackedKey{}, conn.(*tls.Conn).NetConn())
	}
	s.http.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		tracked := r.Context().Value(trackedKey{}).(*pki.Conn)
		refusal := tracked.Secured(r.TLS.PeerCertificates)
		if tracked.Retiring() {
			w.Header().Set("Connection", "close") // HTTP/2 makes a GOAWAY of it.
		}
		if refusal != nil {
			secured(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				s.refuseREST(gateway, w, r, refusalOf(tracked))
			})).ServeHTTP(w, r)
			return
		}
		// A change that is under way is answered: it may be the caller's own revocation.
		if r.Method == http.MethodGet || slices.Contains(streamPaths, r.URL.Path) {
			ctx, cancel := context.WithCancel(r.Context())
			defer cancel()
			defer context.AfterFunc(tracked.Refused(), cancel)()
			r = r.WithContext(ctx)
		}
		next.ServeHTTP(w, r)
	})
}
