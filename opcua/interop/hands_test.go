package interop

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"maps"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/gopcua/opcua"
	"github.com/gopcua/opcua/ua"
	"google.golang.org/grpc"

	"quorate/devgroup"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

var rounds = flag.Int("rounds", 2, "restarts, and fail-overs, of TestEachClientKeepsItsOwnTag")

const (
	panelsEach = 8 // of each library
	panelUser  = "panel"
	// A panel publishes every panelInterval, and has a keep-alive after panelKeepAlive.
	panelInterval  = 100 * time.Millisecond
	panelKeepAlive = 30 * time.Second
)

// TestEachClientKeepsItsOwnTag has clients of one user, each on a tag of its own, reconnect as their
// libraries do by themselves: to a member that was restarted, and to another at the same address.
func TestEachClientKeepsItsOwnTag(t *testing.T) {
	requireClient(t)
	t.Parallel()
	ctx := t.Context()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	p := &panels{t: t, silent: map[string]bool{}}
	for i := range 2 * panelsEach {
		p.tags = append(p.tags, fmt.Sprint("tag-", i))
	}
	g := startTagged(t, p.tags)
	address := newSharedAddress(t)
	serving, other := g.Members[0], g.Members[1]
	address.leadTo(serving.OPCUA)
	p.expect()
	p.startNode(address.url, p.tags[panelsEach:])
	for _, tag := range p.tags[:panelsEach] {
		p.startGopcua(address.url, tag)
	}
	p.await("the start", testkit.Patience)
	for i := range 2 * *rounds {
		address.leadTo("")
		must(g.Kill(ctx, serving.ID))
		p.expect()
		must(g.Restart(serving.ID))
		killed, what := serving.ID, "restart"
		if i%2 == 1 {
			serving, other, what = other, serving, "fail-over"
		}
		must(g.Ready(ctx, serving.ID))
		address.leadTo(serving.OPCUA)
		p.await(fmt.Sprint(what, " ", i/2+1), panelKeepAlive)
		must(g.Ready(ctx, killed))
	}
}

// startTagged starts a group with the panels' user, and for each tag a partition whose Placement is
// the tag's name.
func startTagged(t *testing.T, tags []string) *devgroup.Group {
	t.Helper()
	binary, err := devgroup.Built()
	if err != nil {
		t.Fatal(err)
	}
	var log devgroup.Output
	data := filepath.Join(t.TempDir(), "group")
	g, err := devgroup.Start(t.Context(), devgroup.Options{Binary: binary, Data: data, BasePort: testkit.Ports(t), Set: []string{devgroup.SteadyLeader}, Log: &log})
	if err != nil {
		t.Fatalf("%v\n%s", err, log.String())
	}
	t.Cleanup(func() {
		if err := g.Stop(); err != nil {
			t.Error(err)
		}
		if t.Failed() {
			t.Logf("the members said:\n%s", log.String())
		}
	})
	for _, m := range g.Members[:2] {
		administrator{binary, filepath.Join(data, m.ID)}.addUser(t, panelUser, "viewer", rightPassword)
	}
	conn, err := devgroup.Dial(g.Members[0])
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	for _, tag := range tags {
		create := &quoratev1.CreatePartitionsRequest{RequestId: tag, Ids: []string{tag}, Placement: tag}
		if _, err := devgroup.Ask(t.Context(), []*grpc.ClientConn{conn}, func(ctx context.Context, c *grpc.ClientConn) (*quoratev1.CreatePartitionsResponse, error) {
			return quoratev1.NewPartitionServiceClient(c).CreatePartitions(ctx, create)
		}); err != nil {
			t.Fatal(err)
		}
	}
	return g
}

// panels are the clients, by their tags.
type panels struct {
	t    *testing.T
	tags []string

	mu     sync.Mutex
	silent map[string]bool
}

// expect notes that each has yet to hear its value.
func (p *panels) expect() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, tag := range p.tags {
		p.silent[tag] = true
	}
}

// heard takes a value. There is none while a member has not applied the tag's partition yet.
func (p *panels) heard(tag string, value any) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if value == tag {
		delete(p.silent, tag)
	} else if value != nil {
		p.t.Errorf("the client of %s got the value of %v", tag, value)
	}
}

func (p *panels) await(after string, limit time.Duration) {
	p.t.Helper()
	began := time.Now()
	testkit.Eventually(p.t, "all clients to have their values after "+after, func() bool {
		p.mu.Lock()
		defer p.mu.Unlock()
		if len(p.silent) > 0 && time.Since(began) > limit {
			p.t.Fatalf("silent for %v after %s: %v", limit, after, slices.Sorted(maps.Keys(p.silent)))
		}
		return len(p.silent) == 0
	})
	p.t.Logf("%s: all have their values after %v", after, time.Since(began).Round(time.Millisecond))
}

func tagNode(tag string) string { return "ns=2;s=partitions/" + tag + "/Placement" }

func (p *panels) startNode(endpoint string, tags []string) {
	nodes := map[string]string{}
	for _, tag := range tags {
		nodes[tag] = tagNode(tag)
	}
	var complaints devgroup.Output
	client := startTalk(p.t.Context(), p.t, "panels", map[string]any{
		"endpoint": endpoint, "nodes": nodes, "user": panelUser, "password": rightPassword,
		"publishingInterval": panelInterval.Milliseconds(), "keepAliveCount": int(panelKeepAlive / panelInterval),
	}, &complaints)
	var reading sync.WaitGroup
	reading.Go(func() {
		for client.lines.Scan() {
			var line struct {
				Tag   string
				Value any
			}
			if err := json.Unmarshal(client.lines.Bytes(), &line); err != nil {
				p.t.Errorf("node-opcua said %s: %v", client.lines.Text(), err)
			}
			p.heard(line.Tag, line.Value)
		}
	})
	p.t.Cleanup(func() {
		reading.Wait()
		_ = client.Wait() // It is killed as the test ends.
		if p.t.Failed() {
			p.t.Logf("node-opcua said:\n%s", complaints.String())
		}
	})
}

func (p *panels) startGopcua(endpoint, tag string) {
	t, ctx := p.t, p.t.Context()
	endpoints, err := opcua.GetEndpoints(ctx, endpoint)
	if err != nil {
		t.Fatal(err)
	}
	// Without security, since a library does not go on with a server of another certificate.
	plain := endpoints[slices.IndexFunc(endpoints, func(e *ua.EndpointDescription) bool { return securityOf(e) == securities[0] })]
	c := gopcuaDial(ctx, t, endpoint, opcua.AutoReconnect(true), opcua.ReconnectInterval(panelInterval), opcua.RequestTimeout(testkit.Patience),
		opcua.AuthUsername(panelUser, rightPassword), opcua.SecurityFromEndpoint(plain, ua.UserTokenTypeUserName))
	var reading sync.WaitGroup
	t.Cleanup(func() {
		reading.Wait()
		_ = c.Close(ctx) // The context has ended, so it says no goodbye.
	})
	notes := make(chan *opcua.PublishNotificationData, 100)
	count := uint32(panelKeepAlive / panelInterval)
	sub, err := c.Subscribe(ctx, &opcua.SubscriptionParameters{Interval: panelInterval, MaxKeepAliveCount: count, LifetimeCount: 3 * count}, notes)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := sub.Monitor(ctx, ua.TimestampsToReturnBoth, opcua.NewMonitoredItemCreateRequestWithDefaults(ua.MustParseNodeID(tagNode(tag)), ua.AttributeIDValue, 1)); err != nil {
		t.Fatal(err)
	}
	reading.Go(func() {
		for {
			select {
			case <-ctx.Done():
				return
			case n := <-notes:
				if change, ok := n.Value.(*ua.DataChangeNotification); ok {
					for _, item := range change.MonitoredItems {
						if v := item.Value.Value; v != nil {
							p.heard(tag, v.Value())
						}
					}
				}
			}
		}
	})
}

// sharedAddress leads to one member at a time, as a virtual IP address does.
type sharedAddress struct {
	url string

	mu     sync.Mutex
	server string
}

// leadTo sends new connections to an endpoint, or nowhere.
func (a *sharedAddress) leadTo(endpoint string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.server = strings.TrimPrefix(endpoint, "opc.tcp://")
}

func (a *sharedAddress) dial() (net.Conn, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.server == "" {
		return nil, net.ErrClosed
	}
	return net.Dial("tcp", a.server)
}

func newSharedAddress(t *testing.T) *sharedAddress {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	a := &sharedAddress{url: "opc.tcp://" + l.Addr().String()}
	var running sync.WaitGroup
	running.Go(func() {
		for {
			near, err := l.Accept()
			if err != nil {
				return
			}
			far, err := a.dial()
			if err != nil {
				near.Close()
				continue
			}
			context.AfterFunc(t.Context(), func() { near.Close() })
			// How a copy ends is of no interest: one end or the other is gone.
			running.Go(func() { _, _ = io.Copy(near, far); near.Close() })
			running.Go(func() { _, _ = io.Copy(far, near); far.Close() })
		}
	})
	t.Cleanup(func() {
		l.Close()
		running.Wait()
	})
	return a
}
