package relay

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"

	"quorate/pki"
	peerv1 "quorate/proto/quorate/peer/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// answerShare is the part of the time up to a deadline that is kept for the answer: one in so many.
const answerShare = 8

// Health asks all members, this one too, how they see the origins that a role may see. If check is
// not nil they check that origin first, and all if it is empty. A member that does not answer has
// an Error, and one whose checks outlast the context says what it knows by then.
func (r *Relay) Health(ctx context.Context, who pki.Role, check *string) []*quoratev1.MemberOrigins {
	ctx, cancel := sooner(ctx)
	defer cancel()
	ids := r.cfg.Group.MemberIDs()
	if self := r.cfg.Group.ID(); !slices.Contains(ids, self) {
		ids = append(ids, self)
	}
	slices.Sort(ids)
	members := make([]*quoratev1.MemberOrigins, len(ids))
	var asking sync.WaitGroup
	for i, id := range ids {
		asking.Go(func() {
			seen, err := r.healthAt(ctx, id, who, check)
			if err != nil {
				seen = &quoratev1.MemberOrigins{Error: strings.ToValidUTF8(err.Error(), "?")}
			}
			seen.Member, members[i] = id, seen
		})
	}
	asking.Wait()
	return members
}

func (r *Relay) healthAt(ctx context.Context, id string, who pki.Role, check *string) (*quoratev1.MemberOrigins, error) {
	if id == r.cfg.Group.ID() {
		if err := r.cfg.Current(ctx); err != nil {
			return nil, err
		}
		return r.healthHere(ctx, who, check), nil
	}
	seen := &quoratev1.MemberOrigins{Error: "the member said nothing"}
	err := ask(ctx, r, id, false, func(ctx context.Context, c peerv1.RelayServiceClient) (grpc.ServerStreamingClient[peerv1.HealthResponse], error) {
		return c.Health(ctx, &peerv1.HealthRequest{Role: who.String(), Check: check})
	}, func(m *peerv1.HealthResponse) error {
		if m.GetMember() != nil {
			seen = m.GetMember()
		}
		return nil
	})
	return seen, err
}

func (r *Relay) healthHere(ctx context.Context, who pki.Role, check *string) *quoratev1.MemberOrigins {
	if check != nil {
		ctx, cancel := sooner(ctx)
		defer cancel()
		// The status shows how it went, and lacks an origin that this member does not know yet.
		_ = r.cfg.Tree.Check(ctx, *check)
	}
	return r.cfg.Tree.Status(who)
}

// Health implements peerv1.RelayServiceServer.
func (s server) Health(request *peerv1.HealthRequest, stream peerv1.RelayService_HealthServer) error {
	return s.serve(stream, func(ctx context.Context) error {
		who, err := pki.ParseRole(request.GetRole())
		if err != nil {
			return err
		}
		return stream.Send(&peerv1.HealthResponse{Member: s.healthHere(ctx, who, request.Check)})
	})
}

// sooner returns a context that ends in time for an answer to the caller of ctx.
func sooner(ctx context.Context) (context.Context, context.CancelFunc) {
	deadline, ok := ctx.Deadline()
	if !ok {
		return context.WithCancel(ctx)
	}
	return context.WithDeadline(ctx, deadline.Add(-time.Until(deadline)/answerShare))
}
