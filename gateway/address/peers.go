package address

import (
	"bytes"
	"context"
	"crypto/sha256"
	"net/netip"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quorate/clock"
	peerv1 "quorate/proto/quorate/peer/v1"
)

const (
	// tellInterval is between two times that the holder tells its peers the same, for those that
	// have started again, and bounds each call.
	tellInterval = time.Second
	// tellPause is the least time between two, however clients come and go.
	tellPause = 20 * time.Millisecond
)

// connection is one that a former holder had.
type connection struct {
	client netip.AddrPort
	port   uint16
}

// Group is the other servers of the set, and this one's place among them.
type Group struct {
	Member string
	// Farewell is this process's secret.
	Farewell []byte
	Others   []string
	// Dial returns a connection to another member.
	Dial func(member string) (grpc.ClientConnInterface, error)
	// Admit says why the caller of a context is not served.
	Admit func(context.Context) error
}

// Peers tells the other servers of the set what they need to follow this one, and keeps what they
// have told.
type Peers struct {
	peerv1.UnimplementedAddressServiceServer
	news chan struct{}

	mu    sync.Mutex
	group Group
	told  map[string]*peerv1.TellHoldingRequest
}

// NewPeers registers the service, which refuses all until Join.
func NewPeers(port grpc.ServiceRegistrar) *Peers {
	p := &Peers{news: make(chan struct{}, 1), told: map[string]*peerv1.TellHoldingRequest{}}
	peerv1.RegisterAddressServiceServer(port, p)
	return p
}

// Join says who the peers are from now on.
func (p *Peers) Join(g Group) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.group = g
	for member := range p.told {
		if !slices.Contains(g.Others, member) {
			delete(p.told, member)
		}
	}
}

func (p *Peers) joined() Group {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.group
}

// TellHolding implements peerv1.AddressServiceServer.
func (p *Peers) TellHolding(ctx context.Context, r *peerv1.TellHoldingRequest) (*peerv1.TellHoldingResponse, error) {
	g := p.joined()
	if !slices.Contains(g.Others, r.GetMember()) {
		return nil, status.Error(codes.FailedPrecondition, "member: it is no other server of this member's set")
	}
	if err := g.Admit(ctx); err != nil {
		return nil, err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.told[r.GetMember()] = r
	return &peerv1.TellHoldingResponse{}, nil
}

// IsFarewell says whether a secret is that of a peer that has had the right.
func (p *Peers) IsFarewell(secret []byte) bool {
	hash := sha256.Sum256(secret)
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, told := range p.told {
		if bytes.Equal(told.GetFarewellHash(), hash[:]) {
			return true
		}
	}
	return false
}

// inherit returns the connections that other servers had at an IP, and forgets them.
func (p *Peers) inherit(ip netip.Addr) []connection {
	p.mu.Lock()
	defer p.mu.Unlock()
	var former []connection
	for _, told := range p.told {
		for _, text := range told.GetClients() {
			if client, err := netip.ParseAddrPort(text); err == nil && client.Addr().Is4() == ip.Is4() {
				former = append(former, connection{client, uint16(told.GetPort())})
			}
		}
	}
	clear(p.told)
	return former
}

func (p *Peers) changed() {
	select {
	case p.news <- struct{}{}:
	default:
	}
}

// keepTelling has one call at most under way to each peer, so that one that is gone holds up no other.
func (p *Peers) keepTelling(ctx context.Context, holding func() (port uint16, clients []string, ok bool)) {
	var calls sync.WaitGroup
	defer calls.Wait()
	var behind sync.Map // by the peers that are being called: whether there is news for them
	for {
		select {
		case <-ctx.Done():
			return
		case <-p.news:
		case <-time.After(tellInterval):
		}
		g := p.joined()
		if port, clients, ok := holding(); ok {
			hash := sha256.Sum256(g.Farewell)
			request := &peerv1.TellHoldingRequest{Member: g.Member, FarewellHash: hash[:], Port: uint32(port), Clients: clients}
			for _, other := range g.Others {
				if _, busy := behind.Swap(other, true); busy {
					continue
				}
				behind.Store(other, false)
				calls.Go(func() {
					tell(ctx, g, other, request)
					if news, _ := behind.LoadAndDelete(other); news == true {
						p.changed()
					}
				})
			}
		}
		_ = clock.Sleep(ctx, tellPause)
	}
}

// tell lets failures pass: the next call says it all again.
func tell(ctx context.Context, g Group, other string, request *peerv1.TellHoldingRequest) {
	ctx, cancel := context.WithTimeout(ctx, tellInterval)
	defer cancel()
	if conn, err := g.Dial(other); err == nil {
		_, _ = peerv1.NewAddressServiceClient(conn).TellHolding(ctx, request)
	}
}
