// Package member makes one member of a group out of its settings: the node, the manager of its
// ServiceLevel, and its gRPC, HTTP and OPC UA endpoints. LoadSettings reads a configuration, Open
// starts the member, and RunUntil or Stop end it.
package member

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"quorate/admin"
	"quorate/alarms"
	"quorate/devices"
	"quorate/gateway"
	"quorate/gateway/address"
	"quorate/gateway/guard"
	"quorate/gateway/history"
	"quorate/gateway/mirror"
	"quorate/leases"
	"quorate/node"
	"quorate/opcua/endpoint"
	"quorate/opcua/server"
	"quorate/origins"
	"quorate/origins/cache"
	"quorate/origins/relay"
	"quorate/pki"
	logv1 "quorate/proto/quorate/log/v1"
	peerv1 "quorate/proto/quorate/peer/v1"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/redundancy"
	"quorate/rpc"
	"quorate/silence"
	"quorate/telemetry"
)

// Member is one running member of a group: the node, and around it the manager of its level and its three endpoints. What
// is started first is stopped last: the endpoints go before the manager, and the node, which hands the leadership over,
// goes at the end.
type Member struct {
	logger *slog.Logger
	node   *leases.Node
	// manager is set after the node was opened, which may ask for its status at once.
	manager atomic.Pointer[redundancy.Manager]
	page    *admin.Server
	rpc     *rpc.Server
	opcua   *endpoint.Endpoint
	metrics *telemetry.Metrics

	// tree is the files of all origins; registry tells it which those are.
	tree     *origins.Tree
	cache    *cache.Cache
	relay    *relay.Relay
	registry *registryFeed

	revocations *revocationFeed
	// certificates is set before the node is opened.
	certificates *certificateWatch
	// applicationURI and healthURL are told to whoever puts this member into a topology; they are set before the node is opened.
	applicationURI, healthURL string

	trust   *groupTrust
	gateway *gateway.Gateway
	history *history.Store // nil where none is kept
	mirror  *mirror.Carrier
	sources *sourceFeed
	login   sourceLogin
	writes  *gateway.Writes
	// inspector shows people the sources.
	inspector *gateway.Inspector

	// audits gathers for the audit trail, until stopAudits.
	audits     *auditQueue
	stopAudits func()

	// alarms is set before the node is opened.
	alarms *alarms.Alarms

	// guard acts for this member when it hangs or has died.
	guard  *guard.Guard
	holder holder

	// stopManager ends the manager's loop.
	stopManager context.CancelFunc
	running     sync.WaitGroup
	failures    chan error
	stopping    atomic.Bool
}

// failureKinds is how many parts of a member may fail on their own: the node, the manager and the three listeners.
const failureKinds = 5

// Open starts a member. It returns once it listens, before a leader is known. All ports are opened before anything is
// written, so that a port in use leaves no trace.
func Open(s *Settings, version string, logger *slog.Logger) (*Member, error) {
	p := &parts{settings: s, version: version, logger: logger.With("member", s.Member)}
	m, err := p.assemble(logger)
	if err != nil {
		return nil, errors.Join(err, p.close())
	}
	m.start(p)
	p.logger.Info("serving", "grpc", s.GRPC.Address, "http", s.HTTP.Address, "opcua", s.OPCUA.EndpointURL, "raft", s.Raft.Address, "version", p.version)
	return m, nil
}

// parts are what a member is made of while it is being made; close undoes what was done so far.
type parts struct {
	settings *Settings
	version  string
	logger   *slog.Logger
	// grpc, http, opcua and raft are the open ports.
	grpc, http, opcua net.Listener
	raft              *node.NetTransport
	undo              []func() error
	// checker checks adapters at the URLs that allowed lets it call.
	checker *devices.Checker
	allowed *devices.Allowed
	tunnels *gateway.Tunnels
	health  redundancy.HealthRule
	// silences records who stopped answering, while this member leads.
	silences *silence.Recorder
}

func (p *parts) close() error {
	var errs []error
	for _, undo := range slices.Backward(p.undo) {
		errs = append(errs, undo())
	}
	return errors.Join(errs...)
}

func (p *parts) assemble(nodeLogger *slog.Logger) (*Member, error) {
	s := p.settings
	m := &Member{logger: p.logger, failures: make(chan error, failureKinds)}
	var err error
	if m.metrics, err = telemetry.NewMetrics(s.Site, s.Member); err != nil {
		return nil, err
	}
	m.revocations = openRevocations(revocationsFile(s.DataDir), p.logger)
	credentials, err := p.credentials()
	if err != nil {
		return nil, err
	}
	m.applicationURI, m.healthURL = s.OPCUA.ApplicationURI, healthURL(s.HTTP.Advertise, credentials != nil)
	m.audits = p.newAuditQueue(m, credentials)
	m.revocations.guard(credentials)
	if err := p.listen(credentials); err != nil {
		return nil, err
	}
	application, err := p.application()
	if err != nil {
		return nil, err
	}
	if m.certificates, err = p.watchCertificates(m.metrics, credentials, application); err != nil {
		return nil, err
	}
	p.registerPeerServices(m)
	if m.node, err = p.openNode(nodeLogger, m); err != nil {
		return nil, err
	}
	m.revocations.node.Store(m.node.Node)
	if err := p.openOrigins(m); err != nil {
		return nil, err
	}
	m.trust, application.revoked.feed = application.group, m.revocations
	m.trust.source, m.trust.caughtUp = m.node, m.registry.caughtUp.Load
	if err := p.openGateway(m, application); err != nil {
		return nil, err
	}
	manager, err := p.newManager(m, credentials, application)
	if err != nil {
		return nil, err
	}
	if err := m.attachInspector(); err != nil {
		return nil, err
	}
	m.manager.Store(manager)
	p.attachWrites(m)
	if m.page, err = p.openPage(m); err != nil {
		return nil, err
	}
	m.rpc, err = rpc.New(rpc.Config{
		Node: m.node, Credentials: credentials, Page: m.page, Logger: p.logger, Metrics: m.metrics, Version: p.version,
		Now: memberClock(s.Clock.WallOffsetFile).Wall, AllowAdapterURL: p.allowed.Check, AllowHealthURL: p.health.Check, Routes: p.routes(m),
		Files: &rpc.Files{Tree: m.tree, Health: m.relay.Health}, Trust: trustReaders, Sources: m.inspector, Right: manager.Right,
		Limits: s.API.Limits.runtime(),
		Trail:  m.audits.add, Alarms: m.alarms,
	})
	if err != nil {
		return nil, err
	}
	p.undo = append(p.undo, func() error { return m.rpc.Shutdown(context.Background()) })
	if err := p.openEndpoint(m, application); err != nil {
		return nil, err
	}
	if err := m.measureMirror(); err != nil {
		return nil, err
	}
	return m, p.openAddress(m)
}

// openEndpoint makes the OPC UA endpoint.
func (p *parts) openEndpoint(m *Member, application *application) (err error) {
	s := p.settings
	channelLimits, limits := s.OPCUA.Limits.runtime()
	m.opcua, err = endpoint.New(endpoint.Config{
		Member: s.Member, ApplicationURI: s.OPCUA.ApplicationURI, Group: endpoint.GroupOf(m.node.Node), Redundancy: m.manager.Load(),
		Certificate: application.certificate, AllowNone: s.OPCUA.AllowNone, AllowAnonymous: s.OPCUA.AllowAnonymous,
		Revocations:  application.revoked,
		Applications: application.trusted, Users: application.users, UserCertificates: application.userCertificates, Mirror: m.mirror.Mirror(),
		SetMaintenance: maintenanceBy(m.rpc), Version: p.version, ShutdownNotice: s.shutdownNotice(), Logger: p.logger,
		Registration: endpoint.Registration{DiscoveryURL: s.OPCUA.DiscoveryURL, EndpointURL: s.OPCUA.EndpointURL}, Writes: m.writes,
		Metrics: m.metrics, Limits: limits, ChannelLimits: channelLimits, Tree: m.tree, Gateway: m.gateway, Push: application.push(s, m.rpc),
		Witness: m.audits.witness,
	})
	if err != nil {
		return err
	}
	p.undo = append(p.undo, func() error { return m.opcua.Shutdown(context.Background()) })
	return nil
}

// registerPeerServices makes what answers other members. That must be before the node opens the port.
func (p *parts) registerPeerServices(m *Member) {
	m.relay = relay.New(p.raft)
	peerv1.RegisterRevocationServiceServer(p.raft, m.revocations)
	m.writes = gateway.NewWrites(p.raft)
	p.tunnels = p.newTunnels(m)
	p.newMirror(m)
	m.inspector = gateway.NewInspector(p.raft)
	m.guard, m.holder.peers = guard.New(p.settings.guard, p.logger), address.NewPeers(p.raft)
}

// newManager makes the manager of the member's ServiceLevel.
func (p *parts) newManager(m *Member, credentials *pki.Credentials, application *application) (*redundancy.Manager, error) {
	s := p.settings
	prober, err := p.newProber(m, credentials, application)
	if err != nil {
		return nil, err
	}
	applier, err := s.applier()
	if err != nil {
		return nil, err
	}
	return redundancy.New(redundancy.Config{
		Member: s.Member, Group: m.node, ApplicationURI: s.OPCUA.ApplicationURI, EndpointURL: s.OPCUA.EndpointURL, Logger: p.logger, Metrics: m.metrics,
		Prober:  prober,
		Applier: applier, Sources: m.gateway,
		Settings: redundancy.Settings{
			ProbeInterval: s.Redundancy.ProbeInterval, ProbeTimeout: s.Redundancy.ProbeTimeout,
			FailedSamples: s.Redundancy.FailedSamples, GoodSamples: s.Redundancy.GoodSamples,
			RecoverDwell: s.Redundancy.RecoverDwell, SelfTestNode: s.Redundancy.SelfTestNode,
		},
	})
}

// openPage makes the web page of a member. It is served by the member's HTTP listener, and lets its visitors in by the one door.
func (p *parts) openPage(m *Member) (*admin.Server, error) {
	page, err := admin.New(admin.Config{
		Member: p.settings.Member, Version: p.version, Logger: p.logger, May: rpc.May,
		Connect: func(who pki.Identity, address string) (grpc.ClientConnInterface, error) {
			return m.rpc.InProcess(who, address)
		},
		Changed: m.node.Changed, Subscribe: m.subscribe, Sites: m.pageSites,
	})
	if err != nil {
		return nil, err
	}
	p.undo = append(p.undo, func() error { page.Close(); return nil })
	return page, nil
}

// applier runs the apply hook, nil where there is none.
func (s *Settings) applier() (redundancy.Applier, error) {
	hook := s.Redundancy.ApplyHook
	if len(hook.Command) == 0 {
		return nil, nil // An interface that holds a nil pointer is not nil.
	}
	return redundancy.NewHook(hook.Command, hook.Timeout)
}

// maintenanceBy lets RequestServerStateChange in by the one door: the gRPC service, with the caller's identity.
func maintenanceBy(services *rpc.Server) endpoint.MaintenanceFunc {
	return func(ctx context.Context, caller server.Identity, request *quoratev1.SetMaintenanceRequest) error {
		role, err := pki.ParseRole(caller.Role.String())
		if err != nil {
			return err
		}
		conn, err := services.InProcess(pki.Identity{Name: caller.Name, Role: role}, server.SessionOf(ctx).Address())
		if err != nil {
			return err
		}
		_, err = quoratev1.NewMaintenanceServiceClient(conn).SetMaintenance(ctx, request)
		return err
	}
}

func (p *parts) listen(credentials *pki.Credentials) error {
	for _, l := range []struct {
		key, address string
		listener     *net.Listener
	}{
		{"grpc.address", p.settings.GRPC.Address, &p.grpc},
		{"http.address", p.settings.HTTP.Address, &p.http},
		{"opcua.address", p.settings.OPCUA.Address, &p.opcua},
	} {
		listener, err := net.Listen("tcp", l.address)
		if err != nil {
			return fmt.Errorf("%s: %w", l.key, err)
		}
		*l.listener = listener
		p.undo = append(p.undo, func() error {
			if err := listener.Close(); !errors.Is(err, net.ErrClosed) {
				return err
			}
			return nil
		})
	}
	// An interface that holds a nil pointer is not nil.
	var raftCredentials node.Credentials
	if credentials != nil {
		raftCredentials = credentials
	}
	var err error
	if p.raft, err = node.Listen(p.settings.Raft.Address, p.settings.Raft.Advertise, raftCredentials, p.logger); err != nil {
		return err
	}
	p.undo = append(p.undo, p.raft.Close)
	return nil
}

func (p *parts) openNode(logger *slog.Logger, m *Member) (*leases.Node, error) {
	s := p.settings
	timing, err := s.Raft.timing()
	if err != nil {
		return nil, err
	}
	bootstrap := make([]node.BootstrapMember, 0, len(s.Bootstrap))
	for _, b := range s.Bootstrap {
		bootstrap = append(bootstrap, node.BootstrapMember{ID: b.Member, RaftAddress: b.Raft})
	}
	cfg := node.Config{
		ID: s.Member, DataDir: filepath.Join(s.DataDir, "raft"), LogStore: s.Storage.LogStore, Bootstrap: bootstrap,
		Limits: node.Limits{SnapshotEntries: uint64(s.Storage.SnapshotEntries)},
		Timing: timing, Transport: p.raft, Logger: logger, Metrics: m.metrics, SelfStatus: m.status,
		Clock: memberClock(s.Clock.WallOffsetFile),
		Announce: &logv1.AnnounceMember{
			GrpcAddress: s.GRPC.Advertise, HttpAddress: s.HTTP.Advertise, OpcuaUrl: s.OPCUA.EndpointURL,
			Version: p.version, CommandVersion: s.Upgrade.CommandVersion,
		},
	}
	if err := errors.Join(p.addAdapterChecks(&cfg), p.addOutbox(&cfg), p.addAlarms(&cfg, m)); err != nil {
		return nil, err
	}
	p.silences = silence.Install(&cfg, filepath.Join(cfg.DataDir, "contact"))
	opened, err := leases.Open(cfg)
	if err != nil {
		return nil, err
	}
	p.checker.Attach(opened.Node)
	p.undo = append(p.undo, func() error { return opened.Shutdown(context.Background()) })
	return opened, nil
}

// status is what this member says of itself to the others, once there is a manager that knows.
func (m *Member) status() *quoratev1.Member {
	status := &quoratev1.Member{}
	if manager := m.manager.Load(); manager != nil {
		status = manager.Status()
		// The tree and the gateway were opened before the manager.
		status.LostSources, status.UnhealthyOrigins = m.inspector.Lost(), m.tree.Unhealthy(maxUnhealthyOrigins)
	}
	status.Certificates = m.certificates.certificates()
	status.ApplicationUri, status.HealthUrl = m.applicationURI, m.healthURL
	status.ToldNoLeader = m.alarms.ToldNoLeader()
	return status
}

// healthURL is where peers probe a member.
func healthURL(address string, secured bool) string {
	if secured {
		return "https://" + address + "/healthz"
	}
	return "http://" + address + "/healthz"
}

// For how long the end of a member is announced over OPC UA, as State=Shutdown and SecondsTillShutdown (OPC 10000-5 §12.10),
// before its sessions are closed. In dev it is just long enough for a client to be told: who tries things out does not
// wait for it.
const (
	shutdownNotice    = time.Second
	devShutdownNotice = 200 * time.Millisecond
)

func (s *Settings) shutdownNotice() time.Duration {
	if s.Dev {
		return devShutdownNotice
	}
	return shutdownNotice
}
