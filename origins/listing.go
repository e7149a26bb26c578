package origins

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sort"
	"strings"
	"time"

	"golang.org/x/text/unicode/norm"

	"quorate/origins/driver"
)

// MaxDirectoryEntries bounds one directory of one origin.
const MaxDirectoryEntries = 1 << 20

// listing is a complete listing of one directory of one origin, sorted by folded name. It is held
// in the form in which it is cached, which takes 24 bytes and the name for an entry.
type listing struct {
	// dir is as the origin spells it.
	dir         string
	seen        time.Time
	rows, names []byte
}

// A listing is encoded as the time, the number of rows and the length of dir; dir; the rows; the
// names. A row has the size (-1 for a directory), seconds, nanoseconds, and where its name ends.
const (
	listingHeader = 16
	listingRow    = 24
)

func encodeListing(dir string, seen time.Time, entries []driver.Entry) []byte {
	type sortable struct {
		key   string
		entry *driver.Entry
	}
	order, size := make([]sortable, len(entries)), listingHeader+len(dir)
	for i := range entries {
		order[i] = sortable{fold(entries[i].Name), &entries[i]}
		size += listingRow + len(entries[i].Name)
	}
	slices.SortFunc(order, func(a, b sortable) int {
		return cmp.Or(strings.Compare(a.key, b.key), strings.Compare(a.entry.Name, b.entry.Name))
	})
	le := binary.LittleEndian
	b := le.AppendUint64(make([]byte, 0, size), uint64(seen.UnixNano()))
	b = append(le.AppendUint32(le.AppendUint32(b, uint32(len(entries))), uint32(len(dir))), dir...)
	end := 0
	for _, s := range order {
		e := s.entry
		if end += len(e.Name); e.Directory {
			e.Size = -1
		}
		b = le.AppendUint64(le.AppendUint64(b, uint64(e.Size)), uint64(e.Modified.Unix()))
		b = le.AppendUint32(le.AppendUint32(b, uint32(e.Modified.Nanosecond())), uint32(end))
	}
	for _, s := range order {
		b = append(b, s.entry.Name...)
	}
	return b
}

// decodeListing returns nil for what is no listing.
func decodeListing(b []byte) *listing {
	if len(b) < listingHeader {
		return nil
	}
	le := binary.LittleEndian
	rows := listingHeader + int64(le.Uint32(b[12:]))
	names := rows + listingRow*int64(le.Uint32(b[8:]))
	if names > int64(len(b)) {
		return nil
	}
	l := &listing{dir: string(b[listingHeader:rows]), seen: time.Unix(0, int64(le.Uint64(b))), rows: b[rows:names], names: b[names:]}
	for i := range l.len() {
		if l.nameEnd(i) < l.nameEnd(i-1) || l.nameEnd(i) > len(l.names) {
			return nil
		}
	}
	return l
}

func (l *listing) len() int { return len(l.rows) / listingRow }

func (l *listing) nameEnd(i int) int {
	if i < 0 {
		return 0
	}
	return int(binary.LittleEndian.Uint32(l.rows[i*listingRow+20:]))
}

func (l *listing) name(i int) string { return string(l.names[l.nameEnd(i-1):l.nameEnd(i)]) }

func (l *listing) at(i int) driver.Entry {
	le, row := binary.LittleEndian, l.rows[i*listingRow:]
	size := int64(le.Uint64(row))
	return driver.Entry{Name: l.name(i), Directory: size < 0, Version: driver.Version{
		Size: max(size, 0), Modified: time.Unix(int64(le.Uint64(row[8:])), int64(le.Uint32(row[16:]))),
	}}
}

// search returns the first row whose folded name is key or later.
func (l *listing) search(key string) int {
	return sort.Search(l.len(), func(i int) bool { return fold(l.name(i)) >= key })
}

// find returns the entry for a name in NFC, the one of just that spelling if there are several.
func (l *listing) find(name string, ignoreCase bool) (found driver.Entry, ok bool) {
	key := fold(name)
	for i := l.search(key); i < l.len() && fold(l.name(i)) == key; i++ {
		if e := l.at(i); e.Name == name || !ok && (ignoreCase || norm.NFC.String(e.Name) == name) {
			found, ok = e, true
		}
	}
	return found, ok
}

// freshness is the age up to which a listing is used without asking.
func freshness(fresh bool) time.Duration {
	if fresh {
		return 0
	}
	return believeFor
}

// list returns the origin's listing of the path, not older than maxAge. The error is ErrNotDirectory,
// that of ctx, or one of the driver's.
func (c candidate) list(ctx context.Context, maxAge time.Duration) (*listing, error) {
	last := c.lastListing()
	if last != nil && time.Since(last.seen).Abs() < maxAge {
		return last, nil
	}
	// This finds out in a short time whether the origin answers; the listing may then take long.
	a, err := c.ask(maxAge == 0).wait(ctx)
	switch {
	case err != nil:
		return nil, err
	case a.silent():
		return nil, a.err
	case a.holds() && a.record.Directory:
		return c.lists.join(c.origin, c.rel, maxAge == 0, func(ctx context.Context, _ *flight[*listing]) (*listing, error) {
			return c.listNow(ctx, a.record.Path)
		}).wait(ctx)
	case a.holds():
		err = ErrNotDirectory
	default:
		err = cmp.Or(a.err, driver.ErrNotFound)
	}
	if last != nil {
		c.dropListing()
	}
	return nil, err
}

func (c candidate) listNow(ctx context.Context, dir string) (*listing, error) {
	var entries []driver.Entry
	limit := c.patience(silentAttempt)
	if c.health.avoids(c.rel) {
		limit = min(limit, c.limits.Timeout)
	}
	err := c.bounded(ctx, limit, func(ctx context.Context, alive func()) error {
		return c.driver.List(ctx, dir, func(e driver.Entry) error {
			if alive(); len(entries) == MaxDirectoryEntries {
				return fmt.Errorf("%w: a directory has more than %d entries: split it", driver.ErrCorrupt, MaxDirectoryEntries)
			}
			if driver.CheckName(e.Name) == nil {
				entries = append(entries, e)
			}
			return nil
		})
	})
	if c.report(c.rel, err); errors.Is(err, driver.ErrNotFound) || errors.Is(err, driver.ErrDenied) {
		c.dropListing()
	}
	if err != nil {
		return nil, err
	}
	encoded := encodeListing(dir, time.Now(), entries)
	l := decodeListing(encoded)
	c.tree.listings.put(c.question(), l, len(encoded))
	c.tree.config.Cache.SetMetadata(c.key("listing", c.rel), encoded)
	return l, nil
}

func (c candidate) dropListing() {
	c.tree.listings.put(c.question(), nil, len(c.rel))
	c.tree.config.Cache.DropMetadata(c.key("listing", c.rel))
}

// lastListing returns the last complete one, of this run or an earlier one, or nil.
func (c candidate) lastListing() *listing {
	if c.revoked.Load() {
		return nil
	}
	l, ok := c.tree.listings.get(c.question())
	if ok {
		return l
	}
	encoded, _ := c.tree.config.Cache.Metadata(c.key("listing", c.rel))
	if l = decodeListing(encoded); l != nil {
		c.tree.listings.put(c.question(), l, len(encoded))
	}
	return l
}
