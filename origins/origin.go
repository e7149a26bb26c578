package origins

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"quorate/origins/cache"
	"quorate/origins/driver"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
)

// origin is an origin in use. One whose settings change is replaced.
type origin struct {
	tree     *Tree
	settings *quoratev1.Origin
	id       string
	// serial tells it from its predecessors in what the tree remembers.
	serial   uint64
	place    string
	role     pki.Role
	priority uint32
	enabled  bool
	relayed  bool
	limits   Health
	driver   driver.Driver
	// cacheName changes with the storage and the role, and not with the other settings.
	cacheName string
	// revoked is set while this member is refused the origin as a whole. Nothing of it is cached then.
	revoked atomic.Bool
	fetched atomic.Uint64

	// ctx ends when the origin leaves the registry.
	ctx    context.Context
	cancel context.CancelFunc

	lookups   flights[string, answer]
	lists     flights[string, *listing]
	chunks    flights[chunkKey, []byte]
	digesting flights[cache.Key, *digest]
	finding   flights[cache.Key, []piece]
	// storing orders the answers about paths.
	storing sync.Mutex

	health health

	feedsMu sync.Mutex
	feeds   map[string]*feed
}

var originSerials atomic.Uint64

func (t *Tree) newOrigin(s *quoratev1.Origin) *origin {
	role, err := pki.ParseRole(s.GetRole())
	if err != nil {
		role = pki.RoleAdministrator
	}
	byType, defaults := t.config.Health[s.GetType()], DefaultHealth(s.GetType())
	o := &origin{
		tree: t, settings: s, id: s.GetId(), serial: originSerials.Add(1), place: registered(s.GetPlace()), role: role,
		priority: s.GetPriority(), enabled: s.GetEnabled(), cacheName: cacheNameOf(s), feeds: make(map[string]*feed),
		relayed: len(s.GetMembers()) > 0 && !slices.Contains(s.GetMembers(), t.config.Member),
		limits: Health{
			Interval: cmp.Or(s.GetHealth().GetInterval().AsDuration(), byType.Interval, defaults.Interval),
			Timeout:  cmp.Or(s.GetHealth().GetTimeout().AsDuration(), byType.Timeout, defaults.Timeout),
			Failures: cmp.Or(int(s.GetHealth().GetFailures()), byType.Failures, defaults.Failures),
		},
	}
	o.ctx, o.cancel = context.WithCancel(t.ctx)
	o.health.init(o.enabled)
	switch {
	case !o.enabled:
	case o.relayed:
		o.driver = t.config.Relay(s)
	default:
		if o.driver, err = t.config.Open(s); err != nil {
			o.driver = unusable{fmt.Errorf("%w: %s", driver.ErrUnreachable, err.Error())}
			o.revoked.Store(true)
		}
	}
	return o
}

func cacheNameOf(s *quoratev1.Origin) string {
	storage := []string{s.GetType(), s.GetRole()}
	switch smb, s3, sftp := s.GetSmb(), s.GetS3(), s.GetSftp(); {
	case s.GetLocal() != nil:
		storage = append(append(storage, s.GetLocal().GetPath()), s.GetMembers()...)
	case smb != nil:
		storage = append(storage, smb.GetAddress(), smb.GetShare(), smb.GetPath(), smb.GetDomain(), smb.GetUser())
	case s3 != nil:
		storage = append(storage, s3.GetEndpoint(), s3.GetBucket(), s3.GetPrefix())
	case sftp != nil:
		storage = append(storage, sftp.GetAddress(), sftp.GetPath(), sftp.GetUser())
	default:
		storage = append(storage, s.GetNfs().GetPath())
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%q", storage))
	return fmt.Sprintf("%s-%x", s.GetId(), sum[:8])
}

func (o *origin) readableBy(who pki.Role) bool { return o.enabled && who >= o.role }

// key is that of something of a kind in the cache.
func (o *origin) key(kind, name string) cache.Key {
	return cache.Key{Origin: o.cacheName, Name: kind + ":" + name}
}

// bounded runs a call to the driver, and ends it when it has not called alive for so long. The
// error is of one of the driver's classes unless ctx has ended.
func (o *origin) bounded(ctx context.Context, limit time.Duration, call func(ctx context.Context, alive func()) error) error {
	inner, cancel := context.WithCancel(ctx)
	defer cancel()
	watchdog := time.AfterFunc(limit, cancel)
	defer watchdog.Stop()
	switch err := call(inner, func() { watchdog.Reset(limit) }); {
	case err == nil:
		return nil
	case o.ctx.Err() != nil:
		return fmt.Errorf("%w: it was changed or removed", driver.ErrUnreachable)
	case ctx.Err() != nil:
		return ctx.Err()
	case inner.Err() != nil:
		return fmt.Errorf("%w: no answer for %v", driver.ErrUnreachable, limit)
	default:
		return err
	}
}

// isFinal says whether an error is an origin's answer, so that to ask again is of no use.
func isFinal(err error) bool {
	return errors.Is(err, driver.ErrNotFound) || errors.Is(err, driver.ErrDenied) ||
		errors.Is(err, driver.ErrChanged) || errors.Is(err, driver.ErrCorrupt)
}

// unusable is the driver of an origin that could not be opened.
type unusable struct{ err error }

func (u unusable) Stat(context.Context, string) (driver.Entry, error)           { return driver.Entry{}, u.err }
func (u unusable) List(context.Context, string, func(driver.Entry) error) error { return u.err }
func (u unusable) Check(context.Context) error                                  { return u.err }
func (unusable) Close() error                                                   { return nil }

func (u unusable) Read(context.Context, string, driver.Version, int64, int64, io.Writer) error {
	return u.err
}
