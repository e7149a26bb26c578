package origins

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"quorate/clock"
	"quorate/origins/driver"
)

// fetch gets a chunk from the current replica, or else from any that has the version. It fetches
// ahead up to lastIndex.
func (f *File) fetch(ctx context.Context, index, lastIndex int64) ([]byte, error) {
	failures := make(map[string]error)
	for round := 0; ; round++ {
		route := f.tree.view.Load().route(f.who, f.path)
		if i := slices.Index(route, f.current.candidate); i > 0 && round == 0 {
			route = slices.Insert(slices.Delete(route, i, i+1), 0, f.current.candidate)
		}
		if len(route) == 0 {
			return nil, cmp.Or(f.tree.view.Load().allow(f.who, f.path), fmt.Errorf("%q: %w: its origins are gone", "/"+f.path, ErrNotFound))
		}
		retry := false
		for _, c := range route {
			if before, tried := failures[c.id]; tried && (isFinal(before) || c.unhealthy()) {
				continue
			}
			chunk, err := f.attempt(ctx, c, index, lastIndex)
			if err == nil {
				return chunk, nil
			}
			if ctx.Err() != nil {
				return nil, ctx.Err()
			}
			failures[c.id] = err
			retry = retry || !isFinal(err) && !c.unhealthy()
		}
		// A stale file has had its rounds when it was opened.
		if !retry || round == len(betweenRounds) || f.info.GetStale() {
			return nil, f.fetchFailure(route, failures)
		}
		if err := clock.Sleep(ctx, betweenRounds[round]); err != nil {
			return nil, err
		}
	}
}

// attempt fetches a chunk from one origin, which becomes the current one if that works.
func (f *File) attempt(ctx context.Context, c candidate, index, lastIndex int64) ([]byte, error) {
	r := f.current
	if c != r.candidate || f.info.GetStale() && f.trailer.GetBytes() == 0 {
		var err error
		if r, err = f.standIn(ctx, c); err != nil {
			return nil, err
		}
		f.ahead.drop()
	}
	from, chunk, err := f.awaitHedged(ctx, r, index, f.ahead.take(r, index, lastIndex))
	if err == nil && f.sums != nil && !f.sums.holds(index, chunk) {
		err = fmt.Errorf("%w: its bytes differ from those that were verified", driver.ErrChanged)
	}
	if err != nil {
		f.ahead.drop()
		f.trailer.Attempts++
		return nil, err
	}
	if r.id != f.current.id {
		f.tree.failovers.Add(1)
	}
	f.current, f.trailer.Origin = r, from
	return chunk, nil
}

// standIn returns an origin's replica if it has the version.
func (f *File) standIn(ctx context.Context, c candidate) (replica, error) {
	for fresh := false; ; fresh = true {
		a, err := c.ask(fresh).wait(ctx)
		r := replica{c, a.record}
		switch {
		case err != nil:
			return r, err
		case a.err != nil:
			f.trailer.Attempts++
			return r, a.err
		case a.holds() && !r.Directory && f.fits(r):
			if r.knownFault(f.pin) != nil {
				return r, errMismatch
			}
			return r, nil
		case !fresh:
			// It may have caught up since it was asked.
		case a.holds():
			return r, fmt.Errorf("%w: it has another version", driver.ErrChanged)
		default:
			return r, driver.ErrNotFound
		}
	}
}

func (f *File) fetchFailure(route []candidate, failures map[string]error) error {
	var words []string
	var changed, corrupt, denied, silent bool
	for _, c := range route {
		err := failures[c.id]
		words = append(words, c.id+": "+validText(err.Error()))
		changed = changed || errors.Is(err, driver.ErrChanged)
		corrupt = corrupt || errors.Is(err, driver.ErrCorrupt)
		denied = denied || errors.Is(err, driver.ErrDenied)
		silent = silent || !isFinal(err)
	}
	// Where it is gone from all origins, that is a change too.
	kind := ErrVersionChanged
	switch {
	case changed:
	case silent:
		kind = ErrUnavailable
	case corrupt:
		kind = ErrCorrupt
	case denied:
		kind = ErrDenied
	}
	return fmt.Errorf("%q: %w: %s", "/"+f.path, kind, strings.Join(words, "; "))
}
