package rpc

import (
	"context"
	"net/http"
	"net/url"
	"strings"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"quorate/loopback"
)

// dev says whether everyone who reaches the listeners is administrator.
func (s *Server) dev() bool { return s.config.Credentials == nil }

// checkHost refuses in dev who calls the member by a name that is not loopback's. Its owner may
// have pointed it at 127.0.0.1 after his page was loaded (DNS rebinding), and the browser then takes
// the member for that page's own server. HTTP/1.0 may name none, which no browser does.
func (s *Server) checkHost(header, host string) error {
	if !s.dev() || host == "" || loopback.Is(host) {
		return nil
	}
	return forbidden(header + " " + quoted(host) + ": a dev member answers only to localhost, 127.0.0.1 and [::1]; any other name takes certificates")
}

// checkAuthority is checkHost for a gRPC call. Those from inside the process have no host.
func (s *Server) checkAuthority(ctx context.Context) error {
	if !s.dev() {
		return nil
	}
	if p, ok := peer.FromContext(ctx); ok {
		if c, ok := p.AuthInfo.(*connection); ok && c.inProcess {
			return nil
		}
	}
	// gRPC refuses a call that has two.
	return s.checkHost(":authority", strings.Join(metadata.ValueFromIncomingContext(ctx, ":authority"), ","))
}

// ownSite keeps the pages of other sites from using a browser that holds a certificate, or that runs
// beside dev.
func (s *Server) ownSite(gateway *runtime.ServeMux, next http.Handler) http.Handler {
	protection := http.NewCrossOriginProtection()
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		err := s.checkHost("Host", r.Host)
		if err == nil && (protection.Check(r) != nil || foreignForm(r)) {
			err = forbidden("a browser may change things only from this member's own page")
		}
		if err != nil {
			s.refuseREST(gateway, w, r, err)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// foreignForm says whether r is a form from elsewhere, sent by a browser too old to tell its origin.
// The body's type doesn't show it: curl -d and fetch send JSON as a form and as text/plain.
func foreignForm(r *http.Request) bool {
	if r.Method != http.MethodPost || r.Header.Get("Sec-Fetch-Site") != "" || r.Header.Get("Origin") != "" {
		return false
	}
	if !strings.HasPrefix(r.UserAgent(), "Mozilla/") || !strings.Contains(r.Header.Get("Accept"), "text/html") {
		return false
	}
	from, err := url.Parse(r.Referer())
	return err != nil || from.Host != r.Host
}

func forbidden(message string) error {
	return newStatus(failure{code: codes.PermissionDenied, reason: ReasonPermissionDenied}, message, nil).Err()
}
