// Package rpc is the one way into the group: the gRPC services of quorate.v1, and the same as REST.
//
// A service is one file here and one row in services.go. Who may call a method, and whether its
// calls are audited, is the option (quorate.v1.access) of the method in its proto file.
//
// A call goes through one chain of interceptors (interceptors.go) before a service sees it:
// recovery from panics, a bound on the calls of its kind in flight, a deadline, authentication
// (identity.go), the audit of changes (audit.go), authorization (roles.go), and validation of every
// field that the protocol constrains (validate.go). Nothing is proposed before all of them agree.
// The services then turn requests into commands for the log or read a view of the state; they
// return plain errors, and errors.go alone maps those to gRPC statuses.
//
// Before that, each connection needs a place (package places), and each request is counted while
// it comes and until it is answered (intake.go).
//
// A caller with many requests may send them on a stream (request_stream.go), where those that wait
// together share one read. Calls that wait for news, such as an instance's for its next gate lease,
// are counted apart, so that they do not keep out calls that work.
//
// REST (gateway.go) has no way of its own into the group. It calls the same services over a connection inside the
// process, on which the caller's identity travels with the call. The server believes such a word only on that
// connection, which no one outside can open, so it can't be forged.
//
// Outside dev both listeners ask for a certificate. In dev (no Credentials) whoever reaches them is the administrator
// "anonymous", which is why dev listens on loopback, and answers to no other name (dev.go).
package rpc

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"time"

	"quorate/fsm"
	"quorate/gateway"
	"quorate/node"
	"quorate/pki"
	"quorate/places"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/redundancy"
	"quorate/telemetry"
)

// Node is the member of the group that this package serves, as *leases.Node gives it.
type Node interface {
	// ID returns the member's id.
	ID() string
	// Propose commits a command from any member. A refusal is in the outcome, never an error.
	Propose(context.Context, *logv1.Command) (*logv1.Outcome, error)
	// Read returns a view that is as fresh as asked for; nil means linearizable.
	Read(context.Context, *quoratev1.ReadOptions) (node.View, error)
	// Local returns the member's own state as it is.
	Local() node.View
	// Changed is closed when the next batch of entries has been applied.
	Changed() <-chan struct{}
	// RenewGate asks the leader for a gate lease, and waits until there is something to tell or for a quarter of the lease.
	RenewGate(context.Context, *quoratev1.Actor, *quoratev1.RenewGateRequest) (*quoratev1.RenewGateResponse, error)
	// Watch streams the events of a revision and later, 0 meaning from now on.
	Watch(from uint64) (*node.Watch, error)
	// Events returns what is kept of the events, once it reflects a revision.
	Events(ctx context.Context, least uint64) (*node.Kept, error)
	// Members asks all members for what they say of themselves.
	Members(context.Context) ([]*quoratev1.Member, error)
	// TransferLeadership hands it to the named voter, or the one that is furthest, and returns who leads afterwards.
	TransferLeadership(ctx context.Context, to string) (leader string, err error)
	// AddLearner adds a member without a vote.
	AddLearner(ctx context.Context, id, raftAddress string) error
	// InitGroup founds a group of empty members, and returns its id.
	InitGroup(ctx context.Context, voters []node.BootstrapMember) (string, error)
	// Replace makes a member that lost its data a learner.
	Replace(ctx context.Context, id, raftAddress string) error
	// Promote gives a learner a vote.
	Promote(ctx context.Context, id string) error
	// Remove takes a member out of the group.
	Remove(ctx context.Context, id string) error
	// Ready returns nil while the member can serve, and otherwise why not.
	Ready() error
}

// Page is the web page, as *admin.Server gives it. It is served on the HTTP port beside REST.
type Page interface {
	// ServePage answers a request for PagePath or below it, which whoever the connection's certificate names has made; in dev it names nobody.
	ServePage(w http.ResponseWriter, r *http.Request, who pki.Identity)
}

// PagePath is where the page is; / leads there.
const PagePath = "/ui/"

// Config is what a Server needs. Only Node is required.
type Config struct {
	Node Node
	// Credentials make both listeners ask for certificates. Nil is for dev alone: everyone is administrator.
	Credentials *pki.Credentials
	// Logger is told of failures; nil means slog.Default.
	Logger *slog.Logger
	// Audit is told of each change that was asked for, accepted or not. It is called from many goroutines, and the caller
	// waits for it. Nil means that the Logger gets a line for each, whatever its level.
	Audit func(AuditRecord)
	// Trail takes the records for the audit trail that the state machine can't make: of what did not
	// reach the log. It gives them their time and member, and doesn't wait. Nil drops them.
	Trail func(*quoratev1.AuditRecord)
	// Metrics are served at /metrics to viewers, and get what this package measures. Nil means that there are none.
	Metrics *telemetry.Metrics
	// Page is the web page. Nil means that there is none.
	Page Page
	// Files is what FileService serves. Nil means that it answers Unimplemented.
	Files *Files
	// Trust reads what is to be trusted over OPC UA. Nil means that ChangeTrust answers Unimplemented.
	Trust *TrustReaders
	// Sources asks the members about their sources. Nil means that SourceService answers Unimplemented.
	Sources *gateway.Inspector
	// Alarms is this member's part in alarms. Nil means that it has no receivers.
	Alarms Alarms
	// Right is this member's hold on the right to serve. Nil means that it never has it.
	Right func() redundancy.Right
	// Routes are further paths of the HTTP port, by their patterns for an http.ServeMux. A handler is
	// told who calls, gets a bounded body, and goes to the group by InProcess.
	Routes map[string]func(w http.ResponseWriter, r *http.Request, who pki.Identity)
	// AllowAdapterURL says why members may not call a health or audit URL of an adapter. Nil allows all.
	AllowAdapterURL func(url string) error
	// AllowHealthURL says why this member would not call the health URL of a server. Nil allows all.
	AllowHealthURL func(server, url string) error
	// Version goes into the OpenAPI document.
	Version string
	// Now is the wall clock; nil means time.Now.
	Now func() time.Time
	// Limits may be lowered or raised; a zero one means its default.
	Limits Limits
}

// Limits bound what callers can make this member spend.
type Limits struct {
	// MaxRequestBytes bounds one request: 1 MiB. A topology has at most a quarter of that.
	MaxRequestBytes int
	// MaxBodyBytes bounds a REST body: 4 MiB, because JSON is longer.
	MaxBodyBytes int64
	// MaxHeaderBytes bounds the headers of one call: 32 KiB.
	MaxHeaderBytes int
	// MaxPageBytes bounds what one answer of a list, or one message of a watch, holds: 2 MiB. A gRPC client takes 4 MiB
	// unless told otherwise. One item is always sent, whatever its size.
	MaxPageBytes int
	// MaxListedLeases bounds an answer that can't be paged: 4096.
	MaxListedLeases int
	// MaxConnections bounds the connections of each listener: 5120, so that every instance may keep one to the same member and 1024 are left to
	// others. One takes some 60 KiB. Package places says who makes room for one more.
	MaxConnections int
	// MaxConnectionsPerAddress and MaxConnectionsPerCertificate bound the connections of each
	// listener that have shown an identity. By default they bound nothing: a fleet of proxies has
	// one certificate, and often one address.
	MaxConnectionsPerAddress, MaxConnectionsPerCertificate int
	// MaxStrangers and MaxStrangersPerAddress bound the connections of each listener that have shown
	// no identity yet: 4608 and 4352, since all instances come at once when their member fails.
	MaxStrangers, MaxStrangersPerAddress int
	// HandshakeTimeout is how long the handshake of a connection may take, and the headers of an
	// HTTP request: 10 s.
	HandshakeTimeout time.Duration
	// MaxBytes and MaxBytesPerCertificate bound what requests of more than 4 KiB hold from their
	// first byte until they are answered, on both listeners together: 64 MiB and 48 MiB.
	MaxBytes, MaxBytesPerCertificate int
	// MaxIncomplete bounds the requests that have begun and not ended: 8192.
	MaxIncomplete int
	// MessageTimeout is how long a request may pause, and how long it may take beyond a second for
	// each KiB: 30 s.
	MessageTimeout time.Duration
	// MaxStreams bounds the calls in flight on one connection: 1024.
	MaxStreams uint32
	// MaxCalls bounds the unary calls in flight on the member: 8192.
	MaxCalls int
	// MaxWatches bounds the streams open on the member on which it tells what happens: 1024.
	MaxWatches int
	// MaxRenewals bounds the renewals of gate leases that wait on the member: 8192, twice as many as there are instances. Apart from
	// MaxCalls, so that those who wait keep out nobody who works.
	MaxRenewals int
	// MaxQuestionStreams bounds the streams open on the member on which callers ask: 1024.
	MaxQuestionStreams int
	// MaxQuestions bounds the requests of one such stream that were read and not yet answered: 64. The next is read when one was answered.
	MaxQuestions int
	// DefaultDeadline is that of a unary call which brings none: 10 s.
	DefaultDeadline time.Duration
	// MaxDeadline shortens longer ones: 60 s.
	MaxDeadline time.Duration
	// WriteTimeout is how long a REST client may take to accept an answer, or one message of a watch: 30 s.
	WriteTimeout time.Duration
}

func (l Limits) withDefaults() Limits {
	setDefault(&l.MaxRequestBytes, 1<<20)
	setDefault(&l.MaxBodyBytes, 4<<20)
	setDefault(&l.MaxHeaderBytes, 32<<10)
	setDefault(&l.MaxPageBytes, 2<<20)
	setDefault(&l.MaxListedLeases, 4096)
	setDefault(&l.MaxConnections, 1024+fsm.MaxInstances)
	setDefault(&l.MaxStrangers, 512+fsm.MaxInstances)
	setDefault(&l.MaxStrangersPerAddress, 256+fsm.MaxInstances)
	setDefault(&l.HandshakeTimeout, 10*time.Second)
	setDefault(&l.MaxBytes, 64<<20)
	setDefault(&l.MaxBytesPerCertificate, 48<<20)
	setDefault(&l.MaxIncomplete, 8192)
	setDefault(&l.MessageTimeout, 30*time.Second)
	setDefault(&l.MaxStreams, 1024)
	setDefault(&l.MaxCalls, 8192)
	setDefault(&l.MaxWatches, 1024)
	setDefault(&l.MaxRenewals, 8192)
	setDefault(&l.MaxQuestionStreams, 1024)
	setDefault(&l.MaxQuestions, 64)
	setDefault(&l.DefaultDeadline, 10*time.Second)
	setDefault(&l.MaxDeadline, time.Minute)
	setDefault(&l.WriteTimeout, 30*time.Second)
	return l
}

// DefaultLimits returns what the zero Limits stand for.
func DefaultLimits() Limits { return Limits{}.withDefaults() }

func (l Limits) places() places.Limits {
	return places.Limits{
		Connections: l.MaxConnections, PerAddress: l.MaxConnectionsPerAddress, PerIdentity: l.MaxConnectionsPerCertificate,
		Strangers: l.MaxStrangers, StrangersPerAddress: l.MaxStrangersPerAddress,
	}
}

func setDefault[T comparable](value *T, otherwise T) {
	var zero T
	if *value == zero {
		*value = otherwise
	}
}

func (c *Config) complete() error {
	if c.Node == nil {
		return errors.New("rpc: Config.Node is missing")
	}
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	if c.Audit == nil {
		c.Audit = auditTo(telemetry.Unleveled(c.Logger))
	}
	if c.Trail == nil {
		c.Trail = func(*quoratev1.AuditRecord) {}
	}
	if c.Now == nil {
		c.Now = time.Now
	}
	c.Limits = c.Limits.withDefaults()
	return nil
}
