package gateway

import (
	"context"
	"sync"
	"time"

	"github.com/gopcua/opcua/ua"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"quorate/clock"
	"quorate/opcua/server"
	"quorate/opcua/wire"
	peerv1 "quorate/proto/quorate/peer/v1"
)

const (
	// MaxForwardedBytes bounds the operations of a request that are passed on for one source.
	MaxForwardedBytes = 7 << 20
	// offerPause is between two offers to a member that is not reached.
	offerPause = 50 * time.Millisecond
)

// forwardedLimits let through what the member that was asked has decoded.
var forwardedLimits = wire.Limits{
	MaxArrayLength: MaxForwardedBytes, MaxStringLength: MaxForwardedBytes, MaxByteStringLength: MaxForwardedBytes, MaxMemory: 16 * MaxForwardedBytes,
}

// forward offers an order to the other servers of the set, and gives it to the first that may
// write. So nobody has to know who has the right, and none goes to a holder that is long dead.
// It returns nil if the order is still to be carried out: it was declined, this server has got the
// right itself, or the time is up.
func (w *Writes) forward(ctx context.Context, o *order) results {
	request, err := wire.AppendMessage(nil, o.request(0, o.size()))
	if err != nil || len(request) > MaxForwardedBytes {
		return w.fail(o, ua.StatusBadRequestTooLarge)
	}
	var offering sync.WaitGroup
	defer offering.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	set, id := w.cfg.Gateway.Set(), o.link.settings.GetId()
	ready := make(chan peerv1.WriteService_PassClient, len(set.GetServers()))
	for _, s := range set.GetServers() {
		if s.GetMember() != o.through {
			offering.Go(func() { w.offer(ctx, s.GetMember(), &peerv1.WriteOffer{Set: set.GetId(), Source: id}, ready) })
		}
	}
	for look := time.Tick(rightInterval); ; {
		select {
		case stream := <-ready:
			return w.hand(ctx, stream, o, request)
		case <-look:
			if f := w.fenceOf(id); f.door == nil {
				return w.fail(o, statusNoRight)
			} else if f.held() || w.ctx.Err() != nil {
				return nil
			}
		case <-ctx.Done():
			return nil
		}
	}
}

// offer asks a member until it is ready.
func (w *Writes) offer(ctx context.Context, member string, offer *peerv1.WriteOffer, ready chan<- peerv1.WriteService_PassClient) {
	for again := true; again; again = w.pause(ctx, offerPause) {
		conn, err := w.cfg.Peer(member)
		if err != nil {
			continue
		}
		stream, err := peerv1.NewWriteServiceClient(conn).Pass(ctx)
		if err != nil {
			continue
		}
		_ = stream.Send(&peerv1.PassRequest{Step: &peerv1.PassRequest_Offer{Offer: offer}}) // Recv says why not.
		if _, err := stream.Recv(); err == nil {
			ready <- stream
			return
		}
	}
}

// hand gives an order to a member that is ready. gRPC repeats no call that has had an answer.
func (w *Writes) hand(ctx context.Context, stream peerv1.WriteService_PassClient, o *order, request []byte) results {
	deadline, _ := ctx.Deadline()
	_ = stream.Send(&peerv1.PassRequest{Step: &peerv1.PassRequest_Order{Order: &peerv1.WriteOrder{ // Recv says why not.
		Request: request, User: o.by.Name, Role: o.by.Role.String(), Address: o.by.Address, Through: o.through,
		Within: durationpb.New(time.Until(deadline)),
	}}})
	answer, err := stream.Recv()
	switch {
	case err != nil && (ctx.Err() != nil || status.Code(err) == codes.DeadlineExceeded):
		return w.fail(o, ua.StatusBadTimeout)
	case err != nil:
		return w.fail(o, ua.StatusBadCommunicationError)
	case answer.GetDeclined():
		return nil
	}
	response, err := wire.DecodeResponse(answer.GetResults(), forwardedLimits)
	if err != nil {
		return w.fail(o, ua.StatusBadCommunicationError)
	}
	return resultsOf(response, o.size())
}

// writeService takes the orders of other members. It passes none on to a third.
type writeService struct {
	peerv1.UnimplementedWriteServiceServer
	w *Writes
}

// Pass implements peerv1.WriteServiceServer.
func (s writeService) Pass(stream peerv1.WriteService_PassServer) error {
	w, ctx := s.w, stream.Context()
	l, err := w.awaitOffer(stream)
	if err != nil {
		return err
	}
	// The order's time is counted from before the other member can have looked at its clock, so one
	// that was held up on its way is not carried out after its client has given up.
	answered := time.Now()
	if err := stream.Send(&peerv1.PassResponse{}); err != nil {
		return err
	}
	second, err := stream.Recv()
	if err != nil {
		return err
	}
	o, err := orderOf(l, second.GetOrder())
	if err != nil {
		return status.Errorf(codes.InvalidArgument, "order: %v", err)
	}
	ctx, cancel := context.WithDeadline(ctx, answered.Add(clock.Shortest(second.GetOrder().GetWithin().AsDuration())))
	defer cancel()
	var done results
	if refusal := o.refusal(); refusal != ua.StatusOK {
		done = w.fail(o, refusal)
	} else if done, err = w.carryHere(ctx, o); err != nil {
		return stream.Send(&peerv1.PassResponse{Declined: true})
	}
	encoded, err := wire.AppendMessage(nil, &ua.CallResponse{ResponseHeader: &ua.ResponseHeader{}, Results: done})
	if err != nil {
		return status.Errorf(codes.Internal, "results: %v", err)
	}
	return stream.Send(&peerv1.PassResponse{Results: encoded})
}

// awaitOffer reads an offer, and returns its source when this server may write to it.
func (w *Writes) awaitOffer(stream peerv1.WriteService_PassServer) (*link, error) {
	ctx, unavailable := stream.Context(), status.Error(codes.Unavailable, "this server takes no writes")
	select {
	case <-w.attached:
	case <-ctx.Done():
		return nil, unavailable
	}
	if err := w.cfg.Admit(ctx); err != nil {
		return nil, err
	}
	first, err := stream.Recv()
	if err != nil {
		return nil, err
	}
	offer := first.GetOffer()
	for again := w.ctx.Err() == nil; again; again = w.pause(ctx, rightInterval) {
		f := w.fenceOf(offer.GetSource())
		if f.door != nil && f.fenced && f.held() && f.wait <= 0 && w.cfg.Gateway.Set().GetId() == offer.GetSet() {
			return f.link, nil
		}
	}
	return nil, unavailable
}

func orderOf(l *link, m *peerv1.WriteOrder) (*order, error) {
	role, err := server.ParseRole(m.GetRole())
	if err != nil {
		return nil, err
	}
	request, err := wire.DecodeRequest(m.GetRequest(), forwardedLimits)
	if err != nil {
		return nil, err
	}
	o := &order{link: l, through: m.GetThrough(), by: server.RemoteCaller{Identity: server.Identity{Name: m.GetUser(), Role: role}, Address: m.GetAddress()}}
	switch r := request.(type) {
	case *ua.WriteRequest:
		o.writes = r.NodesToWrite
	case *ua.CallRequest:
		o.calls = r.MethodsToCall
	default:
		return nil, ua.StatusBadServiceUnsupported
	}
	return o, nil
}
