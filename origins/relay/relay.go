// Package relay lets a member read an origin through the members that reach it, and ask all members
// how they see the origins. It has both ends of the RelayService.
//
// A relayed call goes straight to the other member's driver: that member's cache and health take no
// part, and rights are enforced by the member that was asked. No call is passed on to a third.
package relay

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"google.golang.org/grpc"

	"quorate/origins/driver"
	"quorate/pki"
	peerv1 "quorate/proto/quorate/peer/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// DefaultAnswerTimeout is Config.AnswerTimeout where it is 0.
const DefaultAnswerTimeout = 2 * time.Second

// Group is the members, as *node.Node knows them.
type Group interface {
	// ID returns this member's id.
	ID() string
	// MemberIDs returns those of all.
	MemberIDs() []string
	// Bulk returns a connection to another member.
	Bulk(id string) (grpc.ClientConnInterface, error)
}

// Tree is this member's origins, as *origins.Tree has them.
type Tree interface {
	Driver(id string) (driver.Driver, *quoratev1.Origin, error)
	Status(who pki.Role) *quoratev1.MemberOrigins
	Check(ctx context.Context, id string) error
	Changed() <-chan struct{}
}

// Config is what a Relay needs.
type Config struct {
	Group Group
	Tree  Tree
	// Admit says why the caller of a context is not served.
	Admit func(context.Context) error
	// Current waits until the tree has this member's registry, or says why it has none.
	Current func(context.Context) error
	// AnswerTimeout is how long a member may take to say that it has got a call.
	AnswerTimeout time.Duration
}

// Relay is one member's end. Make it with New, and Attach it before it is used.
type Relay struct {
	cfg      Config
	attached chan struct{}
	// finds has a token for each search that runs.
	finds chan struct{}
	// closed ends what other members asked for.
	closed context.Context
	close  context.CancelFunc
}

// New registers the service. Calls of other members wait for Attach.
func New(port grpc.ServiceRegistrar) *Relay {
	r := &Relay{attached: make(chan struct{}), finds: make(chan struct{}, maxFinds)}
	r.closed, r.close = context.WithCancel(context.Background())
	peerv1.RegisterRelayServiceServer(port, server{Relay: r})
	return r
}

// Attach gives the relay its member, once.
func (r *Relay) Attach(cfg Config) {
	if cfg.AnswerTimeout == 0 {
		cfg.AnswerTimeout = DefaultAnswerTimeout
	}
	r.cfg = cfg
	close(r.attached)
}

// Close ends the calls of other members, and refuses further ones.
func (r *Relay) Close() { r.close() }

// errSilent is the error of a member that did not say in time that it has got a call.
var errSilent = errors.New("the member does not answer")

// opener begins a call of the service.
type opener[T any] func(context.Context, peerv1.RelayServiceClient) (grpc.ServerStreamingClient[T], error)

// ask makes one call at one member, and gives each message to each. Unless it is patient, it waits
// for the headers for the AnswerTimeout only.
func ask[T any](ctx context.Context, r *Relay, member string, patient bool, open opener[T], each func(*T) error) error {
	conn, err := r.cfg.Group.Bulk(member)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	silence := time.AfterFunc(r.cfg.AnswerTimeout, func() {
		if !patient {
			cancel(fmt.Errorf("%w within %v", errSilent, r.cfg.AnswerTimeout))
		}
	})
	stream, err := open(ctx, peerv1.NewRelayServiceClient(conn))
	if err == nil {
		_, err = stream.Header()
	}
	silence.Stop()
	for err == nil {
		var message *T
		if message, err = stream.Recv(); err == nil {
			if err := each(message); err != nil {
				return err
			}
		}
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	if cause := context.Cause(ctx); errors.Is(cause, errSilent) {
		return cause
	}
	return fromWire(err)
}

// ended returns the error of a context that has ended. The other member, which was told the
// deadline, may notice it first.
func ended(ctx context.Context) error {
	if deadline, ok := ctx.Deadline(); ok && ctx.Err() == nil && !time.Now().Before(deadline) {
		return context.DeadlineExceeded
	}
	return ctx.Err()
}
