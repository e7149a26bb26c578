package origins

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"quorate/origins/driver"
)

// believeFor is how long an origin's answer about a path or directory is taken as true.
const believeFor = 5 * time.Second

// question is a path at an origin, as a key of what the tree remembers.
type question struct {
	origin uint64
	rel    string
}

func (c candidate) question() question { return question{c.serial, c.rel} }

// record is what an origin said of a path. It is stored in the cache, and never changed.
type record struct {
	Seen   time.Time
	Absent bool `json:",omitempty"`
	// Path is as the origin spells it.
	Path      string
	Directory bool `json:",omitempty"`
	Version   driver.Version
	// Stated is the SHA-256 that the origin keeps, or that of the Sidecar.
	Stated  string         `json:",omitempty"`
	Sidecar driver.Version `json:",omitzero"`
	// Previous is the last other version of which chunks were cached.
	Previous driver.Version `json:",omitzero"`
}

func (r *record) entry() driver.Entry {
	return driver.Entry{Directory: r.Directory, Version: r.Version}
}

// answer is the result of asking an origin about a path.
type answer struct {
	// asked is when the question was put; zero for an answer that is not to be believed any more.
	asked time.Time
	// err is ErrDenied, or why the origin is silent. Then record is the last one, or nil.
	err    error
	record *record
}

func (a answer) silent() bool { return a.err != nil && !errors.Is(a.err, driver.ErrDenied) }
func (a answer) holds() bool  { return a.record != nil && !a.record.Absent }

func askAll(route []candidate, fresh bool) []*flight[answer] {
	asked := make([]*flight[answer], len(route))
	for i, c := range route {
		asked[i] = c.ask(fresh)
	}
	return asked
}

// ask finds out what the origin has at the path. The flight has no error of its own, and ends
// within the origin's timeout.
func (c candidate) ask(fresh bool) *flight[answer] {
	if a, ok := c.tree.answers.get(c.question()); ok && !fresh && !c.revoked.Load() {
		// The silence of an unhealthy origin is believed too, or every read would wait for it.
		if !a.asked.IsZero() && time.Since(a.asked) < believeFor && (!a.silent() || c.unhealthy()) {
			return landed(a)
		}
	}
	return c.lookups.join(c.origin, c.rel, fresh, func(ctx context.Context, _ *flight[answer]) (answer, error) {
		a := answer{asked: time.Now()}
		a.err = c.bounded(ctx, c.patience(c.limits.Timeout), func(ctx context.Context, _ func()) (err error) {
			a.record, err = c.stat(ctx, fresh)
			return err
		})
		c.report(c.rel, a.err)
		return c.store(a), nil
	})
}

// stat asks the driver.
func (c candidate) stat(ctx context.Context, fresh bool) (*record, error) {
	r := &record{Seen: time.Now(), Path: c.rel}
	entry, err := c.driver.Stat(ctx, r.Path)
	if errors.Is(err, driver.ErrNotFound) && c.rel != "" && (c.settings.GetIgnoreCase() || !isASCII(c.rel)) {
		if r.Path, err = c.spelling(ctx, fresh); err == nil {
			entry, err = c.driver.Stat(ctx, r.Path)
		}
	}
	if errors.Is(err, driver.ErrNotFound) {
		r.Absent = true
		return r, nil
	}
	if err != nil {
		return nil, err
	}
	r.Directory, r.Version, r.Stated = entry.Directory, entry.Version, entry.SHA256
	if r.Directory {
		return r, nil
	}
	last := c.lastRecord()
	if last != nil && last.Path == r.Path {
		r.Previous = last.Previous
		if !last.Version.Is(r.Version) && c.tree.config.Cache.HasChunk(c.chunksKey(last.Path, last.Version), 0) {
			r.Previous = last.Version
		}
	}
	if r.Stated == "" {
		err = c.readSidecar(ctx, r, last)
	}
	return r, err
}

// spelling looks in the listing of its directory for how the origin spells the path.
func (c candidate) spelling(ctx context.Context, fresh bool) (string, error) {
	dir, name := driver.Split(c.rel)
	l, err := candidate{c.origin, dir}.list(ctx, freshness(fresh))
	if errors.Is(err, ErrNotDirectory) {
		return "", driver.ErrNotFound
	}
	if err != nil {
		return "", err
	}
	entry, ok := l.find(name, c.settings.GetIgnoreCase())
	if !ok {
		return "", driver.ErrNotFound
	}
	return driver.Join(l.dir, entry.Name), nil
}

// store remembers an answer, unless that to a later question is there, and completes a silent one.
func (c candidate) store(a answer) answer {
	c.storing.Lock()
	defer c.storing.Unlock()
	store, key, last := c.tree.config.Cache, c.key("record", c.rel), c.lastRecord()
	newer, _ := c.tree.answers.get(c.question())
	if a.silent() {
		a.record = last
	} else if a.err != nil {
		a.record = nil
	}
	switch {
	case newer.asked.After(a.asked):
		return a
	case a.silent():
	case a.holds():
		if encoded, err := json.Marshal(a.record); err == nil {
			store.SetMetadata(key, encoded)
		}
	case last != nil && !last.Absent:
		// It is gone, or no longer ours to read.
		store.DropMetadata(key)
		store.DropChunks(c.chunksKey(last.Path, last.Version))
	}
	c.remember(a)
	return a
}

func (c candidate) remember(a answer) {
	const recordBytes = 320
	c.tree.answers.put(c.question(), a, 2*len(c.rel)+recordBytes)
}

// doubt ends the belief in the last answer.
func (c candidate) doubt() {
	c.storing.Lock()
	defer c.storing.Unlock()
	if a, ok := c.tree.answers.get(c.question()); ok {
		a.asked = time.Time{}
		c.remember(a)
	}
}

// lastRecord returns what the origin last said of the path, in this run or an earlier one, or nil.
func (c candidate) lastRecord() *record {
	if c.revoked.Load() {
		return nil
	}
	if a, ok := c.tree.answers.get(c.question()); ok {
		return a.record
	}
	var r record
	if encoded, ok := c.tree.config.Cache.Metadata(c.key("record", c.rel)); !ok || json.Unmarshal(encoded, &r) != nil {
		return nil
	}
	return &r
}

// lastKnown is lastRecord, together with what the last listings above the path say.
func (c candidate) lastKnown() *record {
	last := c.lastRecord()
	for path := c.rel; path != ""; {
		dir, name := driver.Split(path)
		if l := (candidate{c.origin, dir}).lastListing(); l != nil {
			entry, ok := l.find(name, c.settings.GetIgnoreCase())
			switch {
			case last != nil && !l.seen.After(last.Seen):
			case !ok:
				return &record{Seen: l.seen, Absent: true}
			case path == c.rel && (last == nil || last.Absent):
				return &record{Seen: l.seen, Path: driver.Join(l.dir, entry.Name), Directory: entry.Directory, Version: entry.Version}
			}
			break
		}
		path = dir
	}
	return last
}
