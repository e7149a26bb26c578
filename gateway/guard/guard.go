// Package guard acts for a member that can't: a small process of the same program, which outlives
// a member that hangs or dies.
//
// The member tells it, by a [Guard], until when it has the right, and hands it copies of sockets.
// When that time passes, or the member's end of the line closes, the process ([Run]) resets the
// sockets by which the member writes to sources, silences those of its clients, and removes the
// set's address. If the member has died it then sends the member's secret to the other servers
// (farewell.go), so that the right moves at once.
package guard

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"syscall"
	"time"

	"quorate/gateway/address"
)

// restartPause is the least time between two starts of the process.
const restartPause = 250 * time.Millisecond

var errNoProcess = errors.New("no guard runs, which would remove it if the member hung: it takes `quorate serve` on Linux")

// order is a message to the process.
type order struct {
	// Will is what to do when the member has died.
	Will *Will `json:",omitempty"`
	// Until is the end of the right, on the machine's monotonic clock, and Address what goes then.
	Until   time.Duration   `json:",omitempty"`
	Address address.Address `json:",omitzero"`
	// Hold numbers the socket that comes with the message, which is a client's if Client.
	Hold   uint64 `json:",omitempty"`
	Client bool   `json:",omitempty"`
	// Drop is the number of a socket that the member is done with.
	Drop uint64 `json:",omitempty"`
	// End says that the member has given up the right, Quit that it lives on without a guard.
	End  bool `json:",omitempty"`
	Quit bool `json:",omitempty"`
}

// Will is a member's secret, and the HOST:PORTs at which the other servers Listen for it.
type Will struct {
	Secret []byte
	Heirs  []string
}

type socket struct {
	conn   syscall.Conn
	client bool
}

// Guard is the member's end. Its methods may be called at any time: while no process runs they
// note what the next one has to know.
type Guard struct {
	command []string
	logger  *slog.Logger
	running sync.WaitGroup

	mu      sync.Mutex
	stop    context.CancelFunc // nil while no process is wanted
	process *process           // nil while none runs
	will    Will
	right   order // the last with Until, zero after End
	sockets map[uint64]socket
	last    uint64
}

// New returns a Guard whose process is this program with these arguments, the first of which is its
// name. They must lead to Run. Without any there is never a process.
func New(command []string, logger *slog.Logger) *Guard {
	return &Guard{command: command, logger: logger, sockets: map[uint64]socket{}}
}

// Start has a process run from now on, with this will. One that dies is started again.
func (g *Guard) Start(will Will) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !slices.Equal(will.Heirs, g.will.Heirs) || !slices.Equal(will.Secret, g.will.Secret) {
		g.will = will
		g.send(order{Will: &will}, nil)
	}
	if g.stop != nil || len(g.command) == 0 || !supported {
		return
	}
	var ctx context.Context
	ctx, g.stop = context.WithCancel(context.Background())
	first, err := g.start()
	g.running.Go(func() { g.keep(ctx, first, err) })
}

// Stop ends the process, which says no farewell. It must not run at once with Start.
func (g *Guard) Stop() {
	g.mu.Lock()
	if g.stop != nil {
		g.stop()
		g.stop = nil
		g.send(order{Quit: true}, nil)
	}
	g.mu.Unlock()
	g.running.Wait()
}

// start starts a process, and tells it all.
func (g *Guard) start() (*process, error) {
	p, err := startProcess(g.command)
	if err != nil {
		return nil, err
	}
	g.process = p
	g.send(order{Will: &g.will}, nil)
	g.send(g.right, nil)
	for id, s := range g.sockets {
		g.send(order{Hold: id, Client: s.client}, s.conn)
	}
	return p, nil
}

func (g *Guard) keep(ctx context.Context, p *process, err error) {
	var logged time.Time
	for {
		pause := time.After(restartPause)
		if err == nil {
			err = p.wait(ctx)
		}
		g.mu.Lock()
		g.process = nil
		g.mu.Unlock()
		if ctx.Err() == nil && time.Since(logged) > time.Minute {
			logged = time.Now()
			g.logger.Error("the guard has ended, and is started again", "error", err)
		}
		select {
		case <-ctx.Done():
		case <-pause:
		}
		g.mu.Lock()
		if ctx.Err() != nil {
			g.mu.Unlock()
			return
		}
		p, err = g.start()
		g.mu.Unlock()
	}
}

// send kills a process that doesn't take an order: it would act on what is no longer true.
func (g *Guard) send(o order, conn syscall.Conn) {
	if g.process == nil {
		return
	}
	if err := g.process.send(o, conn); err != nil {
		g.process.kill()
		g.process = nil
	}
}

// Extend says until when the member has the right, and which address goes then. It fails while no
// process runs.
func (g *Guard) Extend(a address.Address, until time.Time) error {
	now := monotonic() // Before the other clock is read: who is held up between gets less time.
	right := order{Until: now + time.Until(until), Address: a}
	g.mu.Lock()
	defer g.mu.Unlock()
	if a != g.right.Address || (right.Until-g.right.Until).Abs() > time.Millisecond {
		g.right = right
		g.send(right, nil)
	}
	if g.process == nil {
		return fmt.Errorf("%s: %w", a, errNoProcess)
	}
	return nil
}

// End says that the right is gone. The process deals with its sockets as if the time had passed.
func (g *Guard) End() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.right = order{}
	clear(g.sockets)
	g.send(order{End: true}, nil)
}

// Hold has a TCP connection reset, with all that it has not delivered, when the right next ends or
// the member dies. Until release is called, closing the connection doesn't end it. A nil Guard holds
// nothing.
func (g *Guard) Hold(conn syscall.Conn) (release func()) { return g.hold(socket{conn: conn}) }

// HoldClient is Hold for a connection at the set's address: it falls silent first, and is reset
// when the address has had the time to move.
func (g *Guard) HoldClient(conn syscall.Conn) (release func()) { return g.hold(socket{conn, true}) }

func (g *Guard) hold(s socket) (release func()) {
	if g == nil {
		return func() {}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.last++
	id := g.last
	g.sockets[id] = s
	g.send(order{Hold: id, Client: s.client}, s.conn)
	return func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		delete(g.sockets, id)
		g.send(order{Drop: id}, nil)
	}
}
