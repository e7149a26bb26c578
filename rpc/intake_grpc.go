package rpc

import (
	"context"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/tap"
)

// intakeOptions make a gRPC server count its connections' requests.
func (s *Server) intakeOptions() []grpc.ServerOption {
	return []grpc.ServerOption{
		grpc.Creds(framer{newHandshaker(s.config.Credentials), s.intake}),
		grpc.ReadBufferSize(0), // frames has the buffer
		grpc.InTapHandle(openCall),
	}
}

// grpcRequest is a call on the gRPC port, and that call's context.
type grpcRequest struct {
	context.Context
	frames *frames
	stream uint32

	// The intake's mutex guards the rest.
	request
	messages messages
	first    [1]int // room for messages.costs
	// transport is nil until a goroutine serves the call.
	transport grpc.ServerTransportStream
	// many is set if the caller sends any number of messages; waiting, while the service wants one.
	many, waiting bool
}

type grpcRequestKey struct{}

// Value implements context.Context.
func (r *grpcRequest) Value(key any) any {
	if key == (grpcRequestKey{}) {
		return r
	}
	return r.Context.Value(key)
}

// grpcRequestOf returns nil for a call from inside the process, which was counted where it came in.
func grpcRequestOf(ctx context.Context) *grpcRequest {
	r, _ := ctx.Value(grpcRequestKey{}).(*grpcRequest)
	return r
}

// openCall counts a call in when its headers have come. It runs in the goroutine that reads frames.
func openCall(ctx context.Context, info *tap.Info) (context.Context, error) {
	p, _ := peer.FromContext(ctx)
	c, ok := p.AuthInfo.(*connection)
	if _, served := rules[info.FullMethodName]; !ok || !served {
		return ctx, nil
	}
	headers := headerCost(info.Header)
	f := c.frames
	r := &grpcRequest{Context: ctx, frames: f, stream: f.opened}
	r.source, r.messages.costs = r, r.first[:0]
	f.intake.mu.Lock()
	defer f.intake.mu.Unlock()
	f.calls[r.stream] = r
	f.intake.open(&r.request, f.holder)
	f.intake.grow(&r.request, 0, headers)
	if r.share != nil && r.share.incomplete > manyIncomplete && len(f.calls) > manyCalls {
		r.charge()
		f.paced.Store(true)
	}
	return r, nil
}

// cut answers the call with its refusal, which also wakes the goroutine that waits for the rest.
func (r *grpcRequest) cut() {
	delete(r.frames.calls, r.stream)
	r.frames.paced.Store(true)
	// gRPC has no other way to give a status to a call that is being read: ending its context would
	// say CANCELLED, which tells a caller neither why nor that he may try again.
	switch transport := r.transport.(type) {
	case nil: // attach returns the refusal.
	case interface{ WriteStatus(*status.Status) error }:
		go func() { _ = transport.WriteStatus(status.Convert(r.refusal)) }()
	default:
		go func() { _ = r.frames.Close() }()
	}
}

// attach says that a goroutine serves the call, which has to call finish.
func (r *grpcRequest) attach(ctx context.Context, many bool) error {
	transport := grpc.ServerTransportStreamFromContext(ctx)
	r.frames.intake.mu.Lock()
	defer r.frames.intake.mu.Unlock()
	r.transport, r.many = transport, many
	r.settle()
	return r.refusal
}

func (r *grpcRequest) finish() {
	r.frames.intake.mu.Lock()
	defer r.frames.intake.mu.Unlock()
	delete(r.frames.calls, r.stream)
	r.frames.intake.close(&r.request)
}

// settle says whether a stream of many messages is incomplete: only while the service waits for one
// that has begun. It may be silent between two, and it is not to blame while nobody reads.
func (r *grpcRequest) settle() {
	if r.many {
		r.frames.intake.mark(&r.request, r.waiting && r.messages.unread == 0 && r.messages.partial > 0)
	}
}

// countingServer registers services so that their unary calls are known to the intake while gRPC
// reads them, which is before any interceptor.
type countingServer struct{ *grpc.Server }

// RegisterService implements grpc.ServiceRegistrar.
func (s countingServer) RegisterService(desc *grpc.ServiceDesc, implementation any) {
	counted := *desc
	counted.Methods = slices.Clone(desc.Methods)
	for i, method := range desc.Methods {
		counted.Methods[i].Handler = func(service any, ctx context.Context, read func(any) error, next grpc.UnaryServerInterceptor) (any, error) {
			if r := grpcRequestOf(ctx); r != nil {
				defer r.finish()
				if err := r.attach(ctx, false); err != nil {
					return nil, err
				}
			}
			return method.Handler(service, ctx, read, next)
		}
	}
	s.Server.RegisterService(&counted, implementation)
}

// countedUnary hands a complete request over to the interceptors.
func (s *Server) countedUnary(ctx context.Context, message any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	if r := grpcRequestOf(ctx); r != nil {
		s.intake.mu.Lock()
		err := s.intake.handOver(&r.request)
		s.intake.mu.Unlock()
		if err != nil {
			return nil, err
		}
		r.frames.place.Begin()
		defer r.frames.place.End()
	}
	return s.unary(ctx, message, info, handler)
}

// countedStream tells the intake what a stream's service takes.
func (s *Server) countedStream(service any, raw grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	r := grpcRequestOf(raw.Context())
	if r == nil {
		return s.stream(service, raw, info, handler)
	}
	defer r.finish()
	if err := r.attach(raw.Context(), info.IsClientStream); err != nil {
		return err
	}
	r.frames.place.Begin()
	defer r.frames.place.End()
	return s.stream(service, &takingStream{raw, r, rules[info.FullMethod].kind == kindRequestStream}, info, handler)
}

// takingStream gives the bytes of a message back when the service is done with it: when it takes
// the next, or, where it reads ahead, when it has answered. The only message of a watch is held to
// the end.
type takingStream struct {
	grpc.ServerStream
	request    *grpcRequest
	readsAhead bool
}

// RecvMsg implements grpc.ServerStream.
func (s *takingStream) RecvMsg(message any) error {
	r, in := s.request, s.request.frames.intake
	in.mu.Lock()
	if !s.readsAhead {
		in.hold(&r.request, -r.messages.drop())
	}
	r.waiting = true
	r.settle()
	in.mu.Unlock()

	err := s.ServerStream.RecvMsg(message)

	in.mu.Lock()
	defer in.mu.Unlock()
	r.waiting = false
	in.mark(&r.request, false)
	if r.refusal != nil {
		return r.refusal
	}
	if err == nil {
		r.messages.unread--
	}
	return err
}

// SendMsg implements grpc.ServerStream.
func (s *takingStream) SendMsg(message any) error {
	err := s.ServerStream.SendMsg(message)
	if s.readsAhead {
		r, in := s.request, s.request.frames.intake
		in.mu.Lock()
		defer in.mu.Unlock()
		in.hold(&r.request, -r.messages.drop())
	}
	return err
}
