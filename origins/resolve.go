package origins

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"quorate/clock"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
)

// betweenRounds lies between the rounds in which all replicas are tried.
var betweenRounds = [...]time.Duration{100 * time.Millisecond, 500 * time.Millisecond, 2 * time.Second}

const (
	// staleAfter is how long a caller waits for origins while there is a cached copy.
	staleAfter = 5 * time.Second
	// conflictWait is how long Stat waits for healthy origins that it only wants to compare.
	conflictWait = time.Second
)

// query is the search for the replica that serves a path.
type query struct {
	tree *Tree
	who  pki.Role
	path string
	OpenOptions
	// want is OpenOptions.Version; nil for any.
	want *version
	// reading is set where the bytes will be read, and not only described.
	reading bool
	pin     string
}

// choice is the result of a query.
type choice struct {
	replica
	stale bool
	// failed counts the attempts that came to nothing.
	failed uint32
	route  []candidate
	asked  []*flight[answer]
}

// findings are what one round learned from the origins that did not serve.
type findings struct {
	// silent may hold the path; those with a record did when they last answered.
	silent   []replica
	silences []string
	// retry is set if one of them is worth another round.
	retry bool
	// absent is set if an origin said that it lacks the path.
	absent bool
	// refusal is why a replica that answered can't be served.
	refusal error
}

// Stat describes a file or directory.
func (t *Tree) Stat(ctx context.Context, who pki.Role, path string, fresh bool) (*quoratev1.FileInfo, error) {
	path, err := t.admit(ctx, who, path)
	if err != nil {
		return nil, err
	}
	v := t.view.Load()
	if v.isPlace(who, path) {
		info := &quoratev1.FileInfo{Path: "/" + path, Directory: true}
		for _, c := range v.route(who, path) {
			if c.rel == "" {
				info.Origins = append(info.Origins, c.id)
			}
		}
		return info, nil
	}
	q := &query{tree: t, who: who, path: path, OpenOptions: OpenOptions{Fresh: fresh}, pin: v.pin(path)}
	chosen, err := q.resolve(ctx)
	if err != nil {
		return nil, err
	}
	others, cancel := context.WithTimeout(ctx, conflictWait)
	defer cancel()
	for i, c := range chosen.route {
		if c.class(c.health.now().state) < classAvoided && !chosen.stale {
			_, _ = chosen.asked[i].wait(others) // One that is late is not compared.
		}
	}
	return q.describe(chosen), nil
}

// describe says what is served, and compares it with the other answers that are in.
func (q *query) describe(chosen choice) *quoratev1.FileInfo {
	info := chosen.describe(q.path, chosen.stale)
	info.Pinned = q.pin != "" && !chosen.Directory
	c, complete := conflict{origins: []*origin{chosen.origin}}, true
	for i, other := range chosen.route {
		if other.origin == chosen.origin {
			continue
		}
		if !isClosed(chosen.asked[i].done) || chosen.asked[i].value.silent() {
			complete = false
		} else if a := chosen.asked[i].value; a.holds() {
			info.Origins, c.origins = append(info.Origins, other.id), append(c.origins, other.origin)
			if r := (replica{other, a.record}); !chosen.agrees(r) {
				c.text = differ(chosen.id, other.id, chosen.entry(), r.entry())
			}
		}
	}
	if info.Conflict = c.text; complete || c.text != "" {
		q.tree.conflicts.note(q.who, q.path, c)
	}
	return info
}

// resolve chooses a replica, and asks once more where the first answer may mislead a reader.
func (q *query) resolve(ctx context.Context) (choice, error) {
	began := time.Now()
	chosen, err := q.rounds(ctx)
	switch {
	case errors.Is(err, ErrVersionChanged) && !q.Fresh && chosen.failed == 0:
		// The version may come from a member that has asked later than this one.
	case err != nil || chosen.stale || chosen.Directory || q.want != nil:
		return chosen, err
	case chosen.unsettledFor() > 0:
		if err := clock.Sleep(ctx, chosen.unsettledFor()); err != nil {
			return chosen, err
		}
	case q.reading && chosen.Seen.Before(began) && !q.isCached(chosen.replica):
		// The origin will be asked anyway, and would refuse a version that is out of date.
	default:
		return chosen, nil
	}
	q.Fresh = true
	return q.rounds(ctx)
}

// unsettledFor is how long the file could change again without getting another time on the
// coarsest clock among the origins. Its version says nothing until then.
func (c choice) unsettledFor() time.Duration {
	step := 20 * time.Millisecond
	if slices.ContainsFunc(c.route, func(c candidate) bool { return c.settings.GetType() != "local" }) {
		step = time.Second
	}
	if age := c.Seen.Sub(c.Version.Modified); age.Abs() < step {
		return max(step-time.Since(c.Version.Modified), time.Nanosecond)
	}
	return 0
}

func (q *query) rounds(ctx context.Context) (choice, error) {
	patient, cancel := context.WithTimeout(ctx, staleAfter)
	defer cancel()
	var chosen choice
	for round := 0; ; round++ {
		v := q.tree.view.Load()
		route := v.route(q.who, q.path)
		asked := make([]*flight[answer], len(route))
		for i, c := range route {
			// Who has answered is not asked again, nor an unhealthy origin.
			if j := slices.Index(chosen.route, c); j >= 0 && isClosed(chosen.asked[j].done) && (c.unhealthy() || !chosen.asked[j].value.silent()) {
				asked[i] = chosen.asked[j]
			} else {
				asked[i] = c.ask(q.Fresh)
			}
		}
		chosen.route, chosen.asked = route, asked
		found, err := q.round(ctx, patient, &chosen)
		if err != nil || chosen.origin != nil {
			return chosen, err
		}
		stale, why := q.staleCopy(ctx, v, found.silent)
		if found.retry && round < len(betweenRounds) {
			wait := ctx
			if stale.origin != nil {
				wait = patient
			}
			if clock.Sleep(wait, betweenRounds[round]) == nil {
				continue
			}
		}
		if stale.origin != nil && ctx.Err() == nil {
			chosen.replica, chosen.stale = stale, true
			return chosen, nil
		}
		return chosen, cmp.Or(ctx.Err(), q.failure(found, why))
	}
}

// round waits for the answers in the order of the route, up to the first that serves.
func (q *query) round(ctx, patient context.Context, chosen *choice) (found findings, err error) {
	for i, c := range chosen.route {
		a, err := chosen.asked[i].wait(patient)
		if err != nil {
			if last := c.lastKnown(); last != nil && !last.Absent && !q.RefuseStale && ctx.Err() == nil {
				a.err = fmt.Errorf("no answer for %v", staleAfter)
			} else if a, err = chosen.asked[i].wait(ctx); err != nil {
				return found, err
			}
		}
		if a.err == nil && a.holds() {
			r := replica{c, a.record}
			if a.err = q.accept(ctx, r); a.err == nil {
				chosen.replica = r
				return found, nil
			}
			if isRefusal(a.err) {
				found.refusal = cmp.Or(found.refusal, a.err)
				continue
			}
			chosen.asked[i] = landed(a) // It could not be read, so the next round asks again.
		}
		switch {
		case ctx.Err() != nil:
			return found, ctx.Err()
		case a.silent():
			chosen.failed++
			if last := c.lastKnown(); last == nil || !last.Absent {
				found.silent, found.retry = append(found.silent, replica{c, last}), found.retry || !c.unhealthy()
				found.silences = append(found.silences, c.id+": "+validText(a.err.Error()))
			}
		case a.err != nil:
			found.refusal = cmp.Or(found.refusal, fmt.Errorf("%w by %s: %s", ErrDenied, c.id, validText(a.err.Error())))
		default:
			found.absent = true
		}
	}
	return found, nil
}

func isRefusal(err error) bool {
	return errors.Is(err, ErrVersionChanged) || errors.Is(err, ErrPinMismatch) || errors.Is(err, ErrCorrupt)
}

// accept says why a replica is not what the query may serve. It reads the replica whole if the path
// is pinned, or if it is small and has a checksum.
func (q *query) accept(ctx context.Context, r replica) error {
	if !r.Directory && (q.pin != "" || q.reading && r.Stated != "" && r.Version.Size <= smallFile) {
		if _, err := r.digest(ctx, false); err != nil {
			return err
		}
	}
	if err := r.knownFault(q.pin); err != nil && (q.reading || q.pin != "") {
		return err
	}
	if q.want != nil && (r.Directory || !q.want.same(r.version())) {
		return fmt.Errorf("%w: %s has another version: read it from the start", ErrVersionChanged, r.id)
	}
	return nil
}

// staleCopy chooses among what silent origins last said: what is cached, then what is newest. If it
// finds none that may be served, it may say why.
func (q *query) staleCopy(ctx context.Context, v *view, silent []replica) (best replica, why string) {
	for _, r := range silent {
		switch {
		case r.record == nil:
		case q.RefuseStale:
			why = "stale copies are refused"
		case v.tooStale(q.path, ageOf(r.Seen)):
			why = fmt.Sprintf("the last answer is %v old, which is beyond maxStale", ageOf(r.Seen).Round(time.Second))
		case q.pin != "" && !r.Directory && r.knownDigest() == nil && !r.wholeInCache(r):
			why = "no copy is known to have the pinned digest"
		case q.acceptStale(ctx, r) && (best.origin == nil || q.betterStale(r, best)):
			best = r
		}
	}
	return best, why
}

// acceptStale is accept without calls to the origin.
func (q *query) acceptStale(ctx context.Context, r replica) bool {
	described := *q
	described.reading = false
	return described.accept(ctx, r) == nil && (!q.reading || r.knownFault(q.pin) == nil)
}

func (q *query) betterStale(a, b replica) bool {
	if cachedA, cachedB := q.isCached(a), q.isCached(b); cachedA != cachedB {
		return cachedA
	}
	if newer := a.Seen.Sub(b.Seen); newer.Abs() > believeFor {
		return newer > 0
	}
	return a.priority < b.priority
}

// isCached says whether the beginning of the replica's version is in the cache, from any origin.
func (q *query) isCached(r replica) bool {
	has := func(r replica) bool { return q.tree.config.Cache.HasChunk(r.chunksKey(), 0) }
	return r.Directory || r.Version.Size == 0 || has(r) || slices.ContainsFunc(q.knownReplicas(r.version()), has)
}

// knownReplicas returns, in the order of the route, those that had a version when they last answered.
func (q *query) knownReplicas(v version) []replica {
	var known []replica
	for _, c := range q.tree.view.Load().route(q.who, q.path) {
		if r := (replica{c, c.lastRecord()}); r.record != nil && !r.Absent && !r.Directory && v.same(r.version()) {
			known = append(known, r)
		}
	}
	return known
}

func (q *query) failure(found findings, noStale string) error {
	name, silences := "/"+q.path, strings.Join(found.silences, "; ")
	if noStale != "" {
		silences += "; " + noStale
	}
	held := slices.ContainsFunc(found.silent, func(r replica) bool { return r.record != nil })
	switch {
	case found.refusal != nil && silences != "":
		return fmt.Errorf("%q: %w (%s)", name, found.refusal, silences)
	case found.refusal != nil:
		return fmt.Errorf("%q: %w", name, found.refusal)
	case len(found.silent) == 0:
		return fmt.Errorf("%q: %w", name, ErrNotFound)
	case found.absent && !held:
		return fmt.Errorf("%q: %w: %s", name, ErrNotProven, silences)
	default:
		return fmt.Errorf("%q: %w: %s", name, ErrUnavailable, silences)
	}
}
