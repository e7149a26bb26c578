package gateway

import (
	"cmp"
	"context"
	"io"
	"net"
	"net/url"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quorate/gateway/source"
	peerv1 "quorate/proto/quorate/peer/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	// MaxTunnels bounds the connections to sources that a member carries for others.
	MaxTunnels = 512
	// tunnelChunk is the most bytes of one message.
	tunnelChunk = 32 << 10
	// throughPeer is the value of a source's setting through that allows tunnels.
	throughPeer = "peer"
)

// Tunnels carries connections to sources between the servers of a set. It moves bytes only: the
// secure channel and the login are between the server that asks and the source.
type Tunnels struct {
	peerv1.UnimplementedTunnelServiceServer
	dial    func(member string) (grpc.ClientConnInterface, error)
	admit   func(context.Context) error
	gateway atomic.Pointer[Gateway]
	open    atomic.Int64
}

// NewTunnels registers the service, which refuses all until New was given it. dial returns a
// connection to another member, and admit says why the caller of a context is not served.
func NewTunnels(port grpc.ServiceRegistrar, dial func(member string) (grpc.ClientConnInterface, error), admit func(context.Context) error) *Tunnels {
	t := &Tunnels{dial: dial, admit: admit}
	peerv1.RegisterTunnelServiceServer(port, t)
	return t
}

// wayTo returns the URL at which this member reaches a source by itself, if it may pass it on.
func (g *Gateway) wayTo(r *peerv1.FindWayRequest) (string, error) {
	now := g.current.Load()
	l := now.link(r.GetSource())
	if l == nil || now.set.GetId() != r.GetSet() || l.settings.GetThrough() != throughPeer {
		return "", status.Error(codes.FailedPrecondition, "source: this member's set has no such source with through: peer")
	}
	if s := l.Status(); s.Connected && !s.Relayed {
		return s.URL, nil
	}
	return "", status.Error(codes.Unavailable, "source: this member has lost it too")
}

func (t *Tunnels) admitted(ctx context.Context) (*Gateway, error) {
	g := t.gateway.Load()
	if g == nil {
		return nil, status.Error(codes.Unavailable, "the member is starting")
	}
	return g, t.admit(ctx)
}

// FindWay implements peerv1.TunnelServiceServer.
func (t *Tunnels) FindWay(ctx context.Context, r *peerv1.FindWayRequest) (*peerv1.FindWayResponse, error) {
	g, err := t.admitted(ctx)
	if err != nil {
		return nil, err
	}
	way, err := g.wayTo(r)
	return &peerv1.FindWayResponse{Url: way}, err
}

// Carry implements peerv1.TunnelServiceServer.
func (t *Tunnels) Carry(stream peerv1.TunnelService_CarryServer) error {
	ctx, cancel := context.WithCancel(stream.Context())
	defer cancel()
	g, err := t.admitted(ctx)
	if err != nil {
		return err
	}
	defer t.open.Add(-1)
	if t.open.Add(1) > MaxTunnels {
		return status.Errorf(codes.ResourceExhausted, "this member carries %d connections, and no more", MaxTunnels)
	}
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	stands := func() bool {
		way, err := g.wayTo(first.GetWay())
		return err == nil && way == first.GetUrl()
	}
	defer g.Subscribe(func() {
		if !stands() {
			cancel()
		}
	})()
	u, err := url.Parse(first.GetUrl())
	if err != nil || !stands() {
		return status.Error(codes.FailedPrecondition, "url: it is not where this member reaches the source")
	}
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), "4840")))
	if err != nil {
		return status.Error(codes.Unavailable, err.Error())
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	go func() { // It ends with the stream, which is when Carry returns.
		defer cancel()
		pour(conn, stream.Recv)
	}()
	draw(conn, func(data []byte) error { return stream.Send(&peerv1.CarryResponse{Data: data}) })
	return nil
}

// pour writes what a stream brings, until either fails.
func pour[M interface{ GetData() []byte }](to io.Writer, receive func() (M, error)) {
	for {
		m, err := receive()
		if err != nil {
			return
		}
		if _, err := to.Write(m.GetData()); err != nil {
			return
		}
	}
}

// draw sends what it reads, until either fails.
func draw(from io.Reader, send func([]byte) error) {
	buffer := make([]byte, tunnelChunk)
	for {
		n, err := from.Read(buffer)
		// A message must not be changed after it was sent.
		if n > 0 && send(append([]byte(nil), buffer[:n]...)) != nil || err != nil {
			return
		}
	}
}

// detourTo returns source.Config.Detour for a source: through the first other server of the set to
// say that it reaches it.
func (g *Gateway) detourTo(set string, settings *quoratev1.Source) func(context.Context) (source.Detour, bool) {
	t := g.cfg.Tunnels
	if t == nil || settings.GetThrough() != throughPeer {
		return nil
	}
	way := &peerv1.FindWayRequest{Set: set, Source: settings.GetId()}
	return func(ctx context.Context) (source.Detour, bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		var found atomic.Pointer[source.Detour]
		var asking sync.WaitGroup
		for _, server := range g.Set().GetServers() {
			if server.GetMember() == g.cfg.Member {
				continue
			}
			asking.Go(func() {
				if detour, err := t.find(ctx, server.GetMember(), way); err == nil && found.CompareAndSwap(nil, &detour) {
					cancel()
				}
			})
		}
		asking.Wait()
		if detour := found.Load(); detour != nil {
			return *detour, true
		}
		return source.Detour{}, false
	}
}

func (t *Tunnels) find(ctx context.Context, member string, way *peerv1.FindWayRequest) (source.Detour, error) {
	conn, err := t.dial(member)
	if err != nil {
		return source.Detour{}, err
	}
	peer := peerv1.NewTunnelServiceClient(conn)
	found, err := peer.FindWay(ctx, way)
	if err != nil {
		return source.Detour{}, err
	}
	return source.Detour{URL: found.GetUrl(), Dial: func(ctx context.Context) (net.Conn, error) {
		return openTunnel(ctx, peer, &peerv1.CarryRequest{Way: way, Url: found.GetUrl()})
	}}, nil
}

// tunnel is the near end of a connection that another member carries.
type tunnel struct {
	net.Conn
	end context.CancelFunc
}

func (t tunnel) Close() error {
	err := t.Conn.Close()
	// What was written last, such as the end of the secure channel, may be lost: the close says the same.
	t.end()
	return err
}

func openTunnel(ctx context.Context, peer peerv1.TunnelServiceClient, first *peerv1.CarryRequest) (net.Conn, error) {
	life, end := context.WithCancel(context.WithoutCancel(ctx))
	defer context.AfterFunc(ctx, end)()
	stream, err := peer.Carry(life)
	if err == nil {
		err = stream.Send(first)
	}
	if err != nil {
		end()
		return nil, err
	}
	near, far := net.Pipe()
	context.AfterFunc(life, func() { _ = far.Close() })
	go func() {
		defer end()
		pour(far, stream.Recv)
	}()
	go draw(far, func(data []byte) error { return stream.Send(&peerv1.CarryRequest{Data: data}) })
	return tunnel{near, end}, nil
}
