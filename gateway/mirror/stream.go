package mirror

import (
	"bytes"
	"context"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	peerv1 "quorate/proto/quorate/peer/v1"
)

// chunkBytes is the most that one message of a call carries.
const chunkBytes = 256 << 10

// stream is a call as a connection.
type stream struct {
	send    func([]byte) error
	receive func() ([]byte, error)
	cancel  context.CancelFunc // of the caller
	unread  []byte
}

func (s *stream) Read(p []byte) (n int, err error) {
	for len(s.unread) == 0 {
		if s.unread, err = s.receive(); err != nil {
			return 0, err
		}
	}
	n = copy(p, s.unread)
	s.unread = s.unread[n:]
	return n, nil
}

func (s *stream) Write(p []byte) (n int, err error) {
	for chunk := range slices.Chunk(p, chunkBytes) {
		if err := s.send(bytes.Clone(chunk)); err != nil { // gRPC may use a message after Send.
			return n, err
		}
		n += len(chunk)
	}
	return n, nil
}

func (s *stream) Close() error {
	s.cancel()
	return nil
}

// call returns a connection to a peer once that has answered: from then on messages wait for it.
func (c *Carrier) call(ctx context.Context, peer string) (*stream, error) {
	conn, err := c.cfg.Bulk(peer)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	call, err := peerv1.NewMirrorServiceClient(conn).Mirror(ctx)
	if err == nil {
		var header metadata.MD
		if header, err = call.Header(); err == nil && header == nil { // It has ended; Recv says why.
			_, err = call.Recv()
		}
	}
	if err != nil {
		cancel()
		return nil, err
	}
	return &stream{
		cancel: cancel,
		send:   func(b []byte) error { return call.Send(&peerv1.MirrorRequest{Data: b}) },
		receive: func() ([]byte, error) {
			m, err := call.Recv()
			return m.GetData(), err
		},
	}, nil
}

type service struct {
	peerv1.UnimplementedMirrorServiceServer
	*Carrier
}

var errStopping = status.Error(codes.Unavailable, "the member is stopping")

func (s service) Mirror(call peerv1.MirrorService_MirrorServer) error {
	select {
	case <-s.running:
	case <-call.Context().Done():
		return status.FromContextError(call.Context().Err()).Err()
	}
	if err := s.cfg.Admit(call.Context()); err != nil {
		return err
	}
	select {
	case <-s.ended:
		return errStopping
	default:
	}
	if err := call.SendHeader(metadata.MD{}); err != nil {
		return err
	}
	failed := make(chan error, 1)
	go func() { // It ends with the call, which nothing but our return can end from here.
		failed <- s.mirror.Receive(&stream{
			send: func(b []byte) error { return call.Send(&peerv1.MirrorResponse{Data: b}) },
			receive: func() ([]byte, error) {
				m, err := call.Recv()
				return m.GetData(), err
			},
		})
	}()
	select {
	case err := <-failed:
		return status.Error(codes.Aborted, err.Error())
	case <-s.ended:
		return errStopping
	}
}
