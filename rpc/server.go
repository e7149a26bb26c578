package rpc

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"buf.build/go/protovalidate"
	"google.golang.org/grpc"
	channelz "google.golang.org/grpc/channelz/service"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/reflection"
	"google.golang.org/protobuf/types/known/durationpb"

	"quorate/node"
	"quorate/places"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// Keepalive of gRPC connections: a peer that vanished is found out within 40 s, and one that pings more often than this
// is disconnected.
const (
	keepaliveTime    = 30 * time.Second
	keepaliveTimeout = 10 * time.Second
	keepaliveMinimum = 5 * time.Second
)

// quietInterval lies between two looks of a server that stops at whether it still has calls to answer.
const quietInterval = time.Second

// streamWorkers is how many goroutines wait for calls, with stacks that have grown to what a call takes. Where more are in flight, each gets one of its own.
const streamWorkers = 512

// Server serves one member's gRPC and HTTP listeners. Make it with New and end it with Shutdown.
type Server struct {
	config    Config
	validator protovalidate.Validator
	grpc      *grpc.Server
	// inside serves the connection inside the process, which REST and OPC UA share: streams that wait on it shall not keep out calls.
	inside    *grpc.Server
	http      *http.Server
	gateway   *grpc.ClientConn
	inProcess *inProcessListener
	running   sync.WaitGroup

	// The connections of each port, and the requests that come over both.
	grpcPlaces, httpPlaces *places.Table
	intake                 *intake

	// What is in flight, by kind.
	calls, watches, renewals, questions atomic.Int64
	panics                              atomic.Uint64

	// stopping ends the streams.
	stopping context.Context
	stop     context.CancelFunc
	ended    sync.Once
}

// New makes a server, which is able to serve at once.
func New(config Config) (*Server, error) {
	if err := config.complete(); err != nil {
		return nil, err
	}
	s := &Server{config: config, inProcess: newInProcessListener()}
	s.grpcPlaces, s.httpPlaces = places.NewTable(config.Limits.places()), places.NewTable(config.Limits.places())
	s.intake = newIntake(&s.config.Limits)
	s.stopping, s.stop = context.WithCancel(context.Background())
	var err error
	if s.validator, err = newValidator(services); err != nil {
		return nil, err
	}
	s.grpc, s.inside = s.newGRPC(s.config.Limits.MaxStreams, s.intakeOptions()...), s.newGRPC(math.MaxUint32)
	err = checkRules(rules, s.grpc.GetServiceInfo())
	if err == nil {
		err = s.openGateway()
	}
	if err == nil {
		err = s.measure()
	}
	if err != nil {
		s.inside.Stop()
		s.grpc.Stop()
		return nil, errors.Join(err, s.closeGateway())
	}
	s.running.Go(func() { s.intake.run(s.stopping) })
	s.running.Go(func() {
		if err := s.inside.Serve(s.inProcess); err != nil {
			s.config.Logger.Error("the connection inside the process ended", slog.Any("error", err))
		}
	})
	return s, nil
}

// closeGateway closes the gateway's connection, if there is one yet.
func (s *Server) closeGateway() error {
	if s.gateway == nil {
		return nil
	}
	return s.gateway.Close()
}

// newGRPC makes a server of all services, on each connection of which so many calls may be in flight.
func (s *Server) newGRPC(streams uint32, more ...grpc.ServerOption) *grpc.Server {
	limits := s.config.Limits
	server := countingServer{grpc.NewServer(append([]grpc.ServerOption{
		grpc.Creds(newHandshaker(s.config.Credentials)),
		grpc.ConnectionTimeout(limits.HandshakeTimeout),
		grpc.MaxRecvMsgSize(limits.MaxRequestBytes),
		grpc.MaxHeaderListSize(uint32(min(limits.MaxHeaderBytes, math.MaxInt32))),
		grpc.MaxConcurrentStreams(streams),
		grpc.NumStreamWorkers(streamWorkers),
		grpc.ForceServerCodecV2(newFileCodec()),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: keepaliveTime, Timeout: keepaliveTimeout}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: keepaliveMinimum, PermitWithoutStream: true}),
		grpc.UnaryInterceptor(s.countedUnary),
		grpc.StreamInterceptor(s.countedStream),
	}, more...)...)}
	for _, service := range services {
		server.RegisterService(service.desc, service.implement(s))
	}
	healthpb.RegisterHealthServer(server, newHealth(s.ready, services))
	reflection.Register(server)
	channelz.RegisterChannelzServiceToServer(server)
	return server.Server
}

// ready returns why the member should not be asked, nil if it may.
func (s *Server) ready() error {
	if s.stopping.Err() != nil {
		return errors.New("shutting down")
	}
	return s.config.Node.Ready()
}

// ServeGRPC serves gRPC until Shutdown, and then returns nil. It closes the listener.
func (s *Server) ServeGRPC(listener net.Listener) error {
	err := s.grpc.Serve(s.grpcPlaces.Listen(listener))
	if err == nil || errors.Is(err, grpc.ErrServerStopped) {
		return nil
	}
	return fmt.Errorf("rpc: serve gRPC: %w", err)
}

// ServeHTTP serves REST until Shutdown, and then returns nil. It closes the listener.
func (s *Server) ServeHTTP(listener net.Listener) error {
	limited := s.httpPlaces.Listen(listener)
	var err error
	if s.http.TLSConfig != nil {
		err = s.http.ServeTLS(trackingListener{limited, s.config.Credentials}, "", "")
	} else {
		err = s.http.Serve(limited)
	}
	if errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	return fmt.Errorf("rpc: serve HTTP: %w", err)
}

// Shutdown stops taking calls, ends streams, and waits for the calls in flight for as long as ctx lets it; then it cuts
// them off and returns the error of ctx. Downloads are cut off soon after the last call. Only the first call does anything.
func (s *Server) Shutdown(ctx context.Context) (err error) {
	s.ended.Do(func() { err = s.end(ctx) })
	return err
}

func (s *Server) end(ctx context.Context) error {
	s.stop()
	patience, cut := context.WithCancel(ctx)
	s.running.Go(func() { s.awaitQuiet(patience); cut() })
	var servers sync.WaitGroup
	servers.Go(func() { stopGRPC(patience, s.grpc) })
	// REST before the connection inside the process, over which its calls go on.
	var err error
	if s.http.Shutdown(patience) != nil {
		err = s.http.Close()
	}
	err = errors.Join(err, s.gateway.Close())
	stopGRPC(patience, s.inside)
	servers.Wait()
	err = errors.Join(err, ctx.Err())
	cut()
	s.running.Wait()
	return err
}

// awaitQuiet returns when no unary call was in flight at two looks in a row, so that the last answer had time to leave. What is open
// then is a download or a stream whose caller does not read on: either may last for ever, and can be resumed at another member.
func (s *Server) awaitQuiet(ctx context.Context) {
	looks := time.NewTicker(quietInterval)
	defer looks.Stop()
	for quiet := 0; quiet < 2; {
		select {
		case <-looks.C:
		case <-ctx.Done():
			return
		}
		if quiet++; s.calls.Load()+s.renewals.Load() > 0 {
			quiet = 0
		}
	}
}

// stopGRPC lets the calls of a server end, and cuts them off when ctx does.
func stopGRPC(ctx context.Context, server *grpc.Server) {
	defer context.AfterFunc(ctx, server.Stop)()
	server.GracefulStop()
}

// propose puts a command into the log, on behalf of the caller of ctx, and returns its outcome unless that is a refusal. The node says when it was: the wall
// time that goes into the log is that of its clock alone.
func (s *Server) propose(ctx context.Context, requestID string, command *logv1.Command) (*logv1.Outcome, error) {
	command.RequestId = requestID
	command.Actor = callerFrom(ctx).actor()
	outcome, err := s.config.Node.Propose(ctx, command)
	if err != nil {
		return nil, err
	}
	return outcome, refusedInLog(outcome)
}

// read returns a view of the state, and the header for an answer from it.
func (s *Server) read(ctx context.Context, options *quoratev1.ReadOptions) (node.View, *quoratev1.ResponseHeader, error) {
	view, err := s.config.Node.Read(ctx, options)
	if err != nil {
		return node.View{}, nil, err
	}
	return view, headerOf(view), nil
}

func headerOf(view node.View) *quoratev1.ResponseHeader {
	return &quoratev1.ResponseHeader{
		Revision:         view.State.Revision(),
		Generation:       view.State.CurrentGeneration().GetNumber(),
		Member:           view.Member,
		LeaderContactAge: durationpb.New(view.LeaderContactAge),
		ClusterTime:      durationpb.New(view.State.Now()),
	}
}

// headerAfter is the header of the answer to a change.
func (s *Server) headerAfter(outcome *logv1.Outcome) *quoratev1.ResponseHeader {
	return &quoratev1.ResponseHeader{
		Revision:         outcome.GetRevision(),
		Generation:       outcome.GetGeneration(),
		Member:           s.config.Node.ID(),
		LeaderContactAge: durationpb.New(s.config.Node.Local().LeaderContactAge),
		ClusterTime:      durationpb.New(time.Duration(outcome.GetClock())),
	}
}
