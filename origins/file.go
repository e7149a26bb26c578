package origins

import (
	"context"
	"fmt"
	"io"
	"sync"

	"quorate/mutant"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
)

// OpenOptions say which version of a file is read.
type OpenOptions struct {
	// Version is that of an earlier FileInfo, from any member. Empty means the current one.
	Version string
	// Fresh asks the origins now, whatever they said in the last seconds.
	Fresh bool
	// RefuseStale fails where a stale copy would be served.
	RefuseStale bool
}

// File is one version of a file. It needs no closing, and is for one goroutine at a time.
type File struct {
	*query
	info    *quoratev1.FileInfo
	version version
	// current is the replica that chunks are fetched from for as long as it works.
	current replica
	// sums is the digest that chunks are checked against, if there is one.
	sums    *digest
	trailer *quoratev1.ReadTrailer
	ahead   readAhead
	// last is the last chunk that was fetched, if the cache did not take it.
	last      []byte
	lastIndex int64
}

// Open pins a version of a file.
func (t *Tree) Open(ctx context.Context, who pki.Role, path string, options OpenOptions) (*File, error) {
	f, err := t.open(ctx, who, path, options)
	switch {
	case err == nil:
		if t.reads.Add(1); f.info.GetStale() {
			t.staleReads.Add(1)
		}
	case isFault(err):
		t.failedReads.Add(1)
	}
	return f, err
}

func (t *Tree) open(ctx context.Context, who pki.Role, path string, options OpenOptions) (*File, error) {
	path, err := t.admit(ctx, who, path)
	if err != nil {
		return nil, err
	}
	v := t.view.Load()
	if v.isPlace(who, path) {
		return nil, fmt.Errorf("%q %w", "/"+path, ErrIsDirectory)
	}
	q := &query{tree: t, who: who, path: path, OpenOptions: options, reading: true, pin: v.pin(path)}
	if options.Version != "" {
		want, err := parseVersion(options.Version)
		if err != nil {
			return nil, err
		}
		q.want = &want
	}
	chosen, err := q.resolve(ctx)
	if err != nil {
		return nil, err
	}
	if chosen.Directory {
		return nil, fmt.Errorf("%q %w", "/"+path, ErrIsDirectory)
	}
	f := &File{query: q, info: q.describe(chosen), version: chosen.version(), current: chosen.replica, sums: chosen.knownDigest(), ahead: t.readAhead()}
	if q.pin != "" && (f.sums == nil || f.sums.sha256 != q.pin) {
		return nil, fmt.Errorf("%q: %w", "/"+path, ErrPinMismatch)
	}
	if q.want != nil {
		// The caller's pin stays the measure: two replicas can both be like a third, and differ.
		f.info.Version = options.Version
	}
	f.trailer = &quoratev1.ReadTrailer{
		Origin: chosen.id, Attempts: 1 + chosen.failed, Stale: f.info.GetStale(), Age: f.info.GetAge(), Sha256: f.info.GetSha256(),
	}
	return f, nil
}

// Info describes the version.
func (f *File) Info() *quoratev1.FileInfo { return f.info }

// Trailer says how the calls of Copy went.
func (f *File) Trailer() *quoratev1.ReadTrailer { return f.trailer }

var chunkBuffers = sync.Pool{New: func() any { return new([chunkSize]byte) }}

// Copy writes a range to w, in pieces of up to 1 MiB whose memory is used again. A negative length
// means up to the end. Whatever it writes is of the one version; a read that can't begin fails
// before the first Write.
func (f *File) Copy(ctx context.Context, w io.Writer, offset, length int64) error {
	return f.Lend(ctx, offset, length, func(piece []byte, release func()) error {
		defer release()
		_, err := w.Write(piece)
		return err
	})
}

// Lend is Copy for who sends the pieces later, and would have to copy them: each is his to read
// until he calls release, once at most.
func (f *File) Lend(ctx context.Context, offset, length int64, each func(piece []byte, release func()) error) error {
	err := f.lend(ctx, offset, length, each)
	if isFault(err) {
		f.tree.failedReads.Add(1)
	}
	return err
}

func (f *File) lend(ctx context.Context, offset, length int64, each func(piece []byte, release func()) error) error {
	if offset < 0 {
		return fmt.Errorf("%w offset: %d is negative", ErrInvalid, offset)
	}
	end := f.version.size
	if length >= 0 && length < end-offset {
		end = offset + length
	}
	if offset >= end {
		return nil
	}
	defer f.ahead.drop()
	lastIndex := (end - 1) / chunkSize
	if err := f.completeStale(ctx, offset/chunkSize, lastIndex); err != nil {
		return err
	}
	var summing *digester
	if f.sums == nil && f.version.sha256 != "" && offset == 0 && end == f.version.size {
		summing = newDigester()
	}
	for offset < end {
		if err := ctx.Err(); err != nil {
			return err
		}
		index, from := offset/chunkSize, int(offset%chunkSize)
		buffer := chunkBuffers.Get().(*[chunkSize]byte)
		piece, err := f.piece(ctx, buffer, index, from, int(min(chunkSize, end-index*chunkSize)), lastIndex)
		if err != nil {
			return err
		}
		if offset += int64(len(piece)); summing != nil {
			// The last piece is held back if the sum is wrong, so that nobody takes the file for whole.
			if summing.add(piece); offset == end {
				if err := f.checkWhole(summing.digest()); err != nil {
					return err
				}
			}
		}
		if err := each(piece, func() { chunkBuffers.Put(buffer) }); err != nil {
			return err
		}
		f.trailer.Bytes += int64(len(piece))
	}
	return nil
}

// completeStale makes a stale read of a range that is cached in part fail before it begins.
func (f *File) completeStale(ctx context.Context, first, last int64) error {
	if !f.info.GetStale() {
		return nil
	}
	index, missing := firstUncached(first, last, f.knownReplicas(f.version)...)
	if !missing {
		return nil
	}
	_, err := f.fetch(ctx, index, index)
	return err
}

// piece returns the bytes from..to of a chunk.
func (f *File) piece(ctx context.Context, buffer *[chunkSize]byte, index int64, from, to int, lastIndex int64) ([]byte, error) {
	if f.last != nil && f.lastIndex == index && f.current.usable() {
		return f.last[from:to], nil
	}
	if !f.ahead.has(index) {
		found := f.fromCache(f.current, buffer, index, from, to)
		if !found {
			for _, r := range f.knownReplicas(f.version) {
				if found = r.origin != f.current.origin && f.fits(r) && f.fromCache(r, buffer, index, from, to); found {
					break
				}
			}
		}
		if found {
			f.trailer.CachedBytes += int64(to - from)
			return buffer[from:to], nil
		}
	}
	chunk, err := f.fetch(ctx, index, lastIndex)
	if err != nil {
		return nil, err
	}
	if f.last = nil; to < len(chunk) && !f.tree.config.Cache.HasChunk(f.current.chunksKey(), index) {
		f.last, f.lastIndex = chunk, index
	}
	return chunk[from:to], nil
}

// usable says whether the origin is still in the registry as it was, and this member's to read.
func (o *origin) usable() bool { return o.ctx.Err() == nil && !o.revoked.Load() }

// fits says whether a replica has the version that is read.
func (f *File) fits(r replica) bool {
	v := r.version()
	if mutant.AnyVersion || f.sums != nil && v.sha256 == "" && v.origin != f.version.origin {
		return v.size == f.version.size // Each chunk will be checked.
	}
	return f.version.same(v) && (f.want == nil || f.want.same(v))
}

// fromCache reads from..to of a chunk into the same place of the buffer.
func (f *File) fromCache(r replica, buffer *[chunkSize]byte, index int64, from, to int) bool {
	if !r.usable() {
		return false
	}
	store, key := f.tree.config.Cache, r.chunksKey()
	// What the digest was made from needs no second look, unless a pin depends on it.
	if f.sums == nil || f.pin == "" && r.knownDigest().equal(f.sums) {
		if !store.ReadChunk(key, index, from, buffer[from:to]) {
			return false
		}
	} else if whole := buffer[:r.chunkLength(index)]; !store.ReadChunk(key, index, 0, whole) || !f.sums.holds(index, whole) {
		return false
	}
	f.trailer.Origin = r.id
	return true
}

// checkWhole holds what was read against the stated checksum.
func (f *File) checkWhole(d *digest) error {
	if d.sha256 == f.version.sha256 {
		if f.sums = d; f.trailer.GetAttempts() == 1 && f.trailer.GetOrigin() == f.current.id {
			f.current.storeDigest(d)
		}
		return nil
	}
	for _, r := range f.knownReplicas(f.version) {
		f.tree.config.Cache.DropChunks(r.chunksKey())
	}
	f.current.report(f.current.rel, errMismatch)
	return fmt.Errorf("%q: %w: its SHA-256 is %s, and %s states %s", "/"+f.path, ErrCorrupt, d.sha256, f.current.id, f.version.sha256)
}
