package rpc

import (
	"net/http"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"

	"quorate/pki"
	"quorate/places"
	"quorate/telemetry"
)

// metricsPath is where metrics are scraped.
const metricsPath = "/metrics"

// metricsRole is the least role that may scrape: metrics tell what a viewer may read elsewhere. /healthz and /readyz tell no more than
// whether to come, to whoever has a certificate of the site.
const metricsRole = pki.RoleViewer

// measure registers what this package counts.
func (s *Server) measure() error {
	take := func() *Server { return s }
	return telemetry.Register(s.config.Metrics, take,
		telemetry.Gauge("quorate_rpc_calls", "Unary calls in flight, by gRPC and REST together.", func(s *Server) int64 { return s.calls.Load() }),
		telemetry.Gauge("quorate_rpc_streams", "Streams that are open, by gRPC and REST together.", func(s *Server) int64 { return s.watches.Load() + s.questions.Load() }),
		telemetry.Gauge("quorate_rpc_renewals", "Renewals of gate leases that wait, by gRPC and REST together.", func(s *Server) int64 { return s.renewals.Load() }),
		telemetry.Counter("quorate_rpc_panics_total", "Panics that calls were recovered from.", func(s *Server) uint64 { return s.panics.Load() }),
		telemetry.GaugeBy("quorate_rpc_connections", "Connections that are open, by port: grpc, http; and by state: identified, unidentified.",
			[]string{"port", "state"}, func(s *Server, report telemetry.Report) {
				for port, stats := range s.connections() {
					report(float64(stats.Known), port, "identified")
					report(float64(stats.Strangers), port, "unidentified")
				}
			}),
		telemetry.CounterBy("quorate_rpc_connections_rejected_total", "Connections that were closed to keep a limit, by port and limit.",
			[]string{"port", "limit"}, func(s *Server, report telemetry.Report) {
				for port, stats := range s.connections() {
					for reason, n := range stats.Closed {
						report(float64(n), port, connectionLimits[reason])
					}
				}
			}),
		telemetry.Gauge("quorate_rpc_request_bytes", "Bytes that requests of more than 4 KiB hold, by gRPC and HTTP together.",
			func(s *Server) int { return s.intake.stats().bytes }),
		telemetry.Gauge("quorate_rpc_incomplete_requests", "Requests that have begun and not ended, by gRPC and HTTP together.",
			func(s *Server) int { return s.intake.stats().incomplete }),
		telemetry.CounterBy("quorate_rpc_requests_rejected_total", "Requests that were ended to keep a limit, by limit.",
			[]string{"limit"}, func(s *Server, report telemetry.Report) {
				for why, n := range s.intake.stats().ended {
					report(float64(n), requestLimits[why])
				}
			}),
	)
}

// The values of the label limit: the names of the settings.
var (
	connectionLimits = [...]string{
		places.Connections: "connections", places.PerAddress: "connectionsPerAddress", places.PerIdentity: "connectionsPerCertificate",
		places.Strangers: "unidentified", places.StrangersPerAddress: "unidentifiedPerAddress", places.StrangerBytes: "handshakeBytes",
	}
	requestLimits = [...]string{
		excessBytes: "requestBytes", excessBytesOfCaller: "requestBytesPerCertificate", excessIncomplete: "incompleteRequests", excessTime: "messageTimeout",
	}
)

func (s *Server) connections() map[string]places.Stats {
	return map[string]places.Stats{"grpc": s.grpcPlaces.Stats(), "http": s.httpPlaces.Stats()}
}

// scrape shows the metrics to viewers. A refusal looks like those of REST.
func (s *Server) scrape(gateway *runtime.ServeMux) http.Handler {
	metrics := s.config.Metrics.Handler()
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		who, err := restCaller(r.TLS, s.config.Credentials != nil, r.RemoteAddr, s.config.Now())
		if err == nil {
			err = mayScrape(who)
		}
		if err != nil {
			s.refuseREST(gateway, w, r, err)
			return
		}
		metrics.ServeHTTP(w, r)
	})
}

func mayScrape(who caller) error {
	if who.role < metricsRole {
		return permissionDenied(who, metricsPath, metricsRole)
	}
	return nil
}
