package guard

import (
	"bufio"
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"quorate/gateway/address"
	"quorate/gateway/testbed/lan"
)

// The test's program is also the guard, and the member that has it.
func TestMain(m *testing.M) {
	logger := slog.New(slog.NewTextHandler(os.Stdout, nil))
	switch os.Args[len(os.Args)-1] {
	case "as-guard":
		must(Run(os.Stdin, slog.Default()))
	case "as-member":
		runMember(logger, os.Args[1], os.Args[2], os.Args[3], os.Args[4])
	default:
		m.Run()
	}
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}

const (
	peersPort  = "7300"
	clientPort = "4840"
	// lease is renewed without end while the member runs.
	lease = 1200 * time.Millisecond
)

// runMember is a member with a real Keeper and Guard, whose right comes and goes by lines of input.
// It sends its own IP to whoever connects, again and again.
func runMember(logger *slog.Logger, own, other, listening, shared string) {
	port := grpc.NewServer()
	peers := address.NewPeers(port)
	conn, err := grpc.NewClient(net.JoinHostPort(other, peersPort), grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy())
	must(err)
	peers.Join(address.Group{
		Member: own, Farewell: []byte("secret of " + own), Others: []string{other},
		Dial:  func(string) (grpc.ClientConnInterface, error) { return conn, nil },
		Admit: func(context.Context) error { fmt.Println("told"); return nil },
	})
	forPeers, err := net.Listen("tcp", ":"+peersPort)
	must(err)
	go func() { must(port.Serve(forPeers)) }()
	_, err = Listen(":"+peersPort, func(secret []byte) { fmt.Println("heard", string(secret), peers.IsFarewell(secret)) })
	must(err)
	g := New([]string{os.Args[0], "as-guard"}, logger)
	g.Start(Will{Secret: []byte("secret of " + own), Heirs: []string{net.JoinHostPort(other, peersPort)}})
	l, err := net.Listen("tcp", net.JoinHostPort(listening, clientPort))
	must(err)
	var left atomic.Int64
	serve := func(l net.Listener) error { return chatter(l, own) }
	keeper := address.New(address.Config{
		Right: func() (time.Duration, uint64) { return time.Duration(left.Load()), 1 },
		Guard: g, Peers: peers, Listening: l.Addr().(*net.TCPAddr), Serve: serve, Logger: logger,
	})
	go func() { must(serve(keeper.Listener(l))) }()
	a, err := address.Parse(shared, lan.Interface)
	must(err)
	keeper.Keep(a)
	fmt.Println("ready")
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		switch verb, argument, _ := strings.Cut(lines.Text(), " "); verb {
		case "right":
			d, err := time.ParseDuration(argument)
			must(err)
			left.Store(int64(d))
			keeper.Look()
		case "connect":
			conn, err := net.Dial("tcp", argument)
			must(err)
			g.Hold(conn.(*net.TCPConn))
		case "guard":
			g.mu.Lock()
			if g.process != nil {
				fmt.Println("pid", g.process.cmd.Process.Pid)
			}
			g.mu.Unlock()
		case "stop":
			keeper.Rest()
			g.Stop()
		}
		fmt.Println("done", lines.Text())
	}
}

func chatter(l net.Listener, text string) error {
	for {
		conn, err := l.Accept()
		if err != nil {
			return nil //nolint:nilerr // It was closed.
		}
		go func() {
			defer conn.Close()
			for range time.Tick(5 * time.Millisecond) {
				if _, err := fmt.Fprintln(conn, text); err != nil {
					return
				}
			}
		}()
	}
}
