//go:build unix

package gateway

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"
	"google.golang.org/protobuf/types/known/durationpb"

	"quorate/opcua/channel"
	"quorate/opcua/nodeset"
	"quorate/opcua/server"
	"quorate/opcua/session"
	"quorate/opcua/space"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

const (
	benchTags      = 100_000
	benchNamespace = "urn:bench:tags"
	// benchAddresses, in the environment, makes the benchmark the process of the source and the client.
	benchAddresses = "QUORATE_BENCH_ADDRESSES"
)

// BenchmarkHundredThousandTags has one client monitor, under the default limits, tags that all change
// each second. An operation is one value of each. This process has only the gateway and its server.
//
//	go test ./gateway -run '^$' -bench HundredThousandTags -benchtime 20x
func BenchmarkHundredThousandTags(b *testing.B) {
	if addresses := strings.Fields(os.Getenv(benchAddresses)); len(addresses) == 2 {
		playSourceAndClient(b, addresses[0], addresses[1])
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	mustBench(b, err)
	source := fmt.Sprint("127.0.0.1:", testkit.Ports(b)+1)
	others := exec.CommandContext(b.Context(), os.Args[0], "-test.run=^$", "-test.bench=^"+b.Name()+"$")
	others.Env, others.Stderr = append(os.Environ(), benchAddresses+"="+source+" "+listener.Addr().String()), os.Stderr
	_, err = others.StdinPipe()
	mustBench(b, err)
	out, err := others.StdoutPipe()
	mustBench(b, err)
	mustBench(b, others.Start())
	b.Cleanup(func() { _ = others.Wait() }) // It is killed.
	lines := bufio.NewScanner(out)
	await := func(line string) {
		var said []string
		for lines.Scan() {
			if said = append(said, lines.Text()); lines.Text() == line {
				return
			}
		}
		b.Fatalf("the source and the client have ended: %q", said)
	}
	await("source")
	settings := &quoratev1.Source{Timeout: durationpb.New(time.Minute)} // A busy machine is no loss.
	serveBench(b, listener, newFeedRig(b, "opc.tcp://"+source, benchNamespace, settings).Feed())
	for range 5 {
		await("round")
	}
	used := processorTime(b)
	for b.Loop() {
		await("round")
	}
	b.ReportMetric((processorTime(b)-used).Seconds()/float64(b.N), "cores") // Also where the machine falls behind.
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	b.ReportMetric(float64(m.Sys-m.HeapReleased)/1e6, "MB")
	runtime.GC()
	runtime.ReadMemStats(&m)
	b.ReportMetric(float64(m.HeapAlloc)/1e6, "live-MB")
}

func mustBench(b *testing.B, err error) {
	b.Helper()
	if err != nil {
		b.Fatal(err)
	}
}

func processorTime(b *testing.B) time.Duration {
	var usage syscall.Rusage
	mustBench(b, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

func serveBench(b *testing.B, listener net.Listener, feed server.Feed, tables ...space.Source) *space.Space {
	standard, err := nodeset.New(nodeset.Options{})
	mustBench(b, err)
	nodes, err := space.New(benchNamespaces, append(tables, standard)...)
	mustBench(b, err)
	s, err := server.New(server.Config{
		ApplicationURI: "urn:bench", Space: nodes, Feed: feed,
		Offers: []channel.SecurityOffer{{PolicyURI: ua.SecurityPolicyURINone, Mode: ua.MessageSecurityModeNone}},
	})
	mustBench(b, err)
	go func() { _ = s.Serve(listener) }() // The client fails if it ends early.
	b.Cleanup(func() { _ = s.Shutdown(context.Background()) })
	return nodes
}

var benchNamespaces = []string{space.NamespaceUA, "urn:bench", benchNamespace}

// serveCounters is the source. A tenth of its tags count every tenth of a second.
func serveCounters(b *testing.B, address string) {
	const tenths = 10
	var tables []space.Source
	var keys [tenths][]space.Key
	var values [tenths]atomic.Pointer[ua.DataValue]
	variable := func(key space.Key, value func(space.ReadContext) *ua.DataValue) *space.Node {
		return &space.Node{
			Key: key, Class: ua.NodeClassVariable, BrowseName: ua.QualifiedName{Name: "Tag"}, DisplayName: space.Text("Tag"), Value: value,
			TypeDefinition: space.NumericKey(0, id.BaseDataVariableType), DataType: space.NumericKey(0, id.BaseDataType), AccessLevel: space.AccessCurrentRead,
		}
	}
	for tenth := range tenths {
		table := space.NewTable()
		values[tenth].Store(&ua.DataValue{Value: ua.MustVariant(int64(0)), SourceTimestamp: time.Now()})
		mustBench(b, table.Edit(func(edit *space.Edit) error {
			for i := tenth; i < benchTags; i += tenths {
				key := space.StringKey(2, "Counters."+strconv.Itoa(i))
				keys[tenth] = append(keys[tenth], key)
				edit.Put(variable(key, func(space.ReadContext) *ua.DataValue { return values[tenth].Load() }))
			}
			for number, v := range map[uint32]any{id.Server_NamespaceArray: benchNamespaces, id.Server_ServerStatus_State: int32(0), id.Server_ServiceLevel: byte(255)} {
				edit.Put(variable(space.NumericKey(0, number), func(space.ReadContext) *ua.DataValue { return &ua.DataValue{Value: ua.MustVariant(v)} }))
			}
			return nil
		}))
		tables = append(tables, table)
	}
	listener, err := net.Listen("tcp", address)
	mustBench(b, err)
	nodes := serveBench(b, listener, nil, tables...)
	go func() {
		var n int64
		for now := range time.Tick(time.Second / tenths) {
			n++
			values[n%tenths].Store(&ua.DataValue{Value: ua.MustVariant(n), SourceTimestamp: now})
			nodes.Changed(keys[n%tenths]...)
		}
	}()
}

// playSourceAndClient prints a line for each benchTags Good values, and never returns.
func playSourceAndClient(b *testing.B, source, gateway string) {
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		os.Exit(0)
	}()
	serveCounters(b, source)
	fmt.Println("source")
	ctx := b.Context()
	s, err := session.Open(ctx, "opc.tcp://"+gateway, session.Options{})
	mustBench(b, err)
	sub, err := session.Call[*ua.CreateSubscriptionResponse](ctx, s, &ua.CreateSubscriptionRequest{
		RequestedPublishingInterval: 1000, RequestedLifetimeCount: 600, PublishingEnabled: true,
	})
	mustBench(b, err)
	items := make([]*ua.MonitoredItemCreateRequest, benchTags)
	for i := range items {
		items[i] = &ua.MonitoredItemCreateRequest{
			ItemToMonitor:  &ua.ReadValueID{NodeID: ua.NewStringNodeID(fedIndex, "Counters."+strconv.Itoa(i)), AttributeID: ua.AttributeIDValue},
			MonitoringMode: ua.MonitoringModeReporting, RequestedParameters: &ua.MonitoringParameters{ClientHandle: uint32(i), SamplingInterval: 1000, QueueSize: 2},
		}
	}
	for batch := range slices.Chunk(items, server.DefaultLimits.MaxOperations) {
		made, err := session.Call[*ua.CreateMonitoredItemsResponse](ctx, s, &ua.CreateMonitoredItemsRequest{
			SubscriptionID: sub.SubscriptionID, TimestampsToReturn: ua.TimestampsToReturnBoth, ItemsToCreate: batch,
		})
		if mustBench(b, err); made.Results[len(batch)-1].StatusCode != ua.StatusOK {
			b.Fatal(made.Results[len(batch)-1].StatusCode)
		}
	}
	for values, request := 0, (&ua.PublishRequest{}); ; {
		r, err := session.Call[*ua.PublishResponse](ctx, s, request)
		mustBench(b, err)
		request = &ua.PublishRequest{}
		for _, data := range r.NotificationMessage.NotificationData {
			request.SubscriptionAcknowledgements = []*ua.SubscriptionAcknowledgement{{SubscriptionID: r.SubscriptionID, SequenceNumber: r.NotificationMessage.SequenceNumber}}
			for _, n := range data.Value.(*ua.DataChangeNotification).MonitoredItems {
				if isBad(n.Value.Status) {
					b.Fatal(n.Value.Status)
				}
				if values++; values%benchTags == 0 {
					fmt.Println("round")
				}
			}
		}
	}
}
