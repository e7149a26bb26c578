package address

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"syscall"
	"time"

	"quorate/clock"
)

const (
	// margin is how long before the end of the right the address goes: the time that the guard has
	// to be woken and to remove it.
	margin = 100 * time.Millisecond
	// lookInterval is between two looks at the right, whose renewals nobody tells of.
	lookInterval = 50 * time.Millisecond
	// leastGain is by how much a renewal must lengthen the address's life to be worth it.
	leastGain = 200 * time.Millisecond
)

// announcements are the pauses before each announcement of an address that was taken: packets get
// lost, and Linux answers a tickle only twice a second.
var announcements = []time.Duration{0, 50 * time.Millisecond, 550 * time.Millisecond, time.Second, 2 * time.Second}

// Guard acts for a member that hangs or has died, as *guard.Guard does.
type Guard interface {
	// Extend says until when the member has the right, and which address goes then.
	Extend(a Address, until time.Time) error
	// End says that the right is gone, and the address too.
	End()
	// HoldClient keeps a copy of a socket at the address, until release or the end of the right.
	HoldClient(syscall.Conn) (release func())
}

// Config is what a Keeper needs.
type Config struct {
	// Right says for how long yet this server has the right, 0 if it hasn't, and a number that
	// changes with each break.
	Right func() (left time.Duration, term uint64)
	Guard Guard
	Peers *Peers
	// Listening is where the endpoint listens. Its listener must go through Keeper.Listener.
	Listening *net.TCPAddr
	// Serve serves a further listener until that is closed.
	Serve  func(net.Listener) error
	Logger *slog.Logger
}

// Keeper has the address, and the guard on watch, for as long as this server has the right.
type Keeper struct {
	cfg     Config
	clients clients
	running sync.WaitGroup

	mu       sync.Mutex
	stop     context.CancelFunc // ends the looks; nil while there is no set
	address  Address
	listener net.Listener // at the address, where the endpoint's own doesn't cover it
	entitled bool         // the guard was told of a right in term
	term     uint64
	expires  time.Time          // when the kernel removes the address; zero while it is not held
	quiet    context.CancelFunc // ends the announcements
	trouble  string             // what was logged last
}

// New makes a Keeper that does nothing until Keep.
func New(cfg Config) *Keeper {
	return &Keeper{cfg: cfg, clients: clients{guard: cfg.Guard, changed: cfg.Peers.changed}}
}

// Keep follows the right from now on, with this address, which may be none.
func (k *Keeper) Keep(a Address) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.stop == nil {
		var ctx context.Context
		ctx, k.stop = context.WithCancel(context.Background())
		k.running.Go(func() { k.keepLooking(ctx) })
		k.running.Go(func() { k.cfg.Peers.keepTelling(ctx, k.holding) })
	}
	k.change(a)
	k.look()
}

// Rest gives up the address and follows the right no more. It must not run at once with Keep.
func (k *Keeper) Rest() {
	k.mu.Lock()
	if k.stop != nil {
		k.stop()
		k.stop = nil
		k.release()
		k.change(Address{})
	}
	k.mu.Unlock()
	k.running.Wait()
}

// Look acts on the right as it is now. If that is gone, so is the address when Look returns.
func (k *Keeper) Look() {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.stop != nil {
		k.look()
	}
}

func (k *Keeper) keepLooking(ctx context.Context) {
	tick := time.NewTicker(lookInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			k.Look()
		}
	}
}

func (k *Keeper) change(a Address) {
	if a == k.address {
		return
	}
	if !k.expires.IsZero() {
		k.release()
	}
	if k.listener != nil {
		_ = k.listener.Close() // The endpoint may have closed it.
	}
	k.address, k.listener, k.trouble = a, nil, ""
	k.clients.at(a.Prefix.Addr())
	if !a.IsZero() {
		// One that a former process left. It also shows at each server, before it has to take
		// over, whether it could.
		k.complain(a.Remove())
	}
}

// until returns when the address has to be gone; false if that is now.
func (k *Keeper) until() (until time.Time, term uint64, ok bool) {
	before := time.Now() // Who is held up between the two gets less time, not more.
	left, term := k.cfg.Right()
	until = before.Add(left - margin)
	return until, term, time.Until(until) > 0
}

func (k *Keeper) look() {
	until, term, ok := k.until()
	if !ok || term != k.term {
		k.release()
	}
	if !ok {
		return
	}
	if !k.entitled {
		k.cfg.Peers.changed()
	}
	k.entitled, k.term = true, term
	unguarded := k.cfg.Guard.Extend(k.address, until)
	switch {
	case k.address.IsZero():
	case unguarded != nil:
		k.complain(unguarded)
	default:
		k.complain(k.hold(until))
	}
}

// hold takes the address or renews its lifetime, which counts whole seconds.
func (k *Keeper) hold(until time.Time) error {
	now := time.Now()
	life := until.Sub(now).Truncate(time.Second)
	if life < time.Second && k.expires.Before(until) {
		life = time.Second
	}
	if life < time.Second || now.Add(life-leastGain).Before(k.expires) {
		return nil
	}
	if err := k.listen(); err != nil {
		return err
	}
	taken := k.expires.IsZero()
	k.clients.open()
	if err := k.address.put(int(life / time.Second)); err != nil {
		return err
	}
	k.expires = now.Add(life)
	if _, term, ok := k.until(); !ok || term != k.term {
		k.release() // This process was held up since it looked.
		return nil
	}
	if taken {
		var ctx context.Context
		ctx, k.quiet = context.WithCancel(context.Background())
		a := k.address
		k.running.Go(func() { k.keepAnnouncing(ctx, a) })
		k.cfg.Logger.Info("took the set's address", "address", a.String())
	}
	k.trouble = ""
	return nil
}

func (k *Keeper) listen() error {
	if k.listener != nil || k.cfg.Listening.IP.IsUnspecified() {
		return nil
	}
	l, err := k.address.listen(k.cfg.Listening.AddrPort().Port())
	if err != nil {
		return err
	}
	k.listener = l
	k.running.Go(func() {
		if err := k.cfg.Serve(k.Listener(l)); err != nil {
			k.cfg.Logger.Error("the set's address is not served", "error", err)
		}
	})
	return nil
}

func (k *Keeper) keepAnnouncing(ctx context.Context, a Address) {
	former := k.cfg.Peers.inherit(a.Prefix.Addr())
	for _, pause := range announcements {
		if clock.Sleep(ctx, pause) != nil {
			return
		}
		if _, _, ok := k.until(); !ok {
			return
		}
		if err := a.announce(former); err != nil && ctx.Err() == nil {
			k.cfg.Logger.Error("clients are not told that the set's address has moved", "error", err)
			return
		}
	}
}

// release gives up what the right has brought.
func (k *Keeper) release() {
	if !k.entitled {
		return
	}
	k.entitled = false
	if k.quiet != nil {
		k.quiet()
	}
	k.clients.shut(func() {
		if k.expires.IsZero() {
			return
		}
		k.expires = time.Time{}
		if err := k.address.Remove(); err != nil {
			k.complain(errors.Join(errors.New("it stays until its lifetime ends"), err))
			return
		}
		k.cfg.Logger.Info("gave up the set's address", "address", k.address.String())
	})
	k.cfg.Guard.End()
}

// complain logs an error, unless it is the one before.
func (k *Keeper) complain(err error) {
	if err != nil && err.Error() != k.trouble {
		k.trouble = err.Error()
		k.cfg.Logger.Error("this server can't hold the set's address", "error", err)
	}
}

// holding returns what the peers are to know; false if this server has no right.
func (k *Keeper) holding() (port uint16, clients []string, ok bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.cfg.Listening.AddrPort().Port(), k.clients.list(), k.entitled
}

// Listener returns l, with the connections that come to the address in the Keeper's care.
func (k *Keeper) Listener(l net.Listener) net.Listener { return listener{l, &k.clients} }
