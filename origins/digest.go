package origins

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"hash"

	"quorate/origins/cache"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
)

// digest is the SHA-256 of a replica that was read whole, and that of each chunk: by these, any
// range from any origin can be held to it.
type digest struct {
	sha256 string
	chunks []byte
}

func (d *digest) holds(index int64, chunk []byte) bool {
	sum := sha256.Sum256(chunk)
	return bytes.HasPrefix(d.chunks[min(index*sha256.Size, int64(len(d.chunks))):], sum[:])
}

func (d *digest) equal(other *digest) bool { return d != nil && d.sha256 == other.sha256 }

// digester makes a digest from all chunks in their order.
type digester struct {
	whole  hash.Hash
	chunks []byte
}

func newDigester() *digester { return &digester{whole: sha256.New()} }

func (d *digester) add(chunk []byte) {
	_, _ = d.whole.Write(chunk) // A hash takes everything.
	sum := sha256.Sum256(chunk)
	d.chunks = append(d.chunks, sum[:]...)
}

func (d *digester) digest() *digest { return &digest{hex.EncodeToString(d.whole.Sum(nil)), d.chunks} }

func (r replica) digestKey() cache.Key { return r.key("digest", r.chunksKey().Name) }

// knownDigest returns nil if the replica was not read whole.
func (r replica) knownDigest() *digest {
	if r.Directory {
		return nil
	}
	key := r.digestKey()
	d, ok := r.tree.digests.get(key)
	if ok {
		return d
	}
	if b, ok := r.tree.config.Cache.Metadata(key); ok && len(b) >= 2*sha256.Size {
		d = &digest{string(b[:2*sha256.Size]), b[2*sha256.Size:]}
		r.tree.digests.put(key, d, len(key.Name)+len(b))
	}
	return d
}

func (r replica) storeDigest(d *digest) {
	key := r.digestKey()
	r.tree.digests.put(key, d, len(key.Name)+len(d.chunks))
	r.tree.config.Cache.SetMetadata(key, append([]byte(d.sha256), d.chunks...))
}

// knownFault says why a replica that was read whole must not be served. A pin outranks what the
// origin states.
func (r replica) knownFault(pin string) error {
	switch d := r.knownDigest(); {
	case d == nil || d.sha256 == pin:
		return nil
	case pin != "":
		return fmt.Errorf("%w %s: that on %s is %s", ErrPinMismatch, pin, r.id, d.sha256)
	case r.Stated != "" && d.sha256 != r.Stated:
		return fmt.Errorf("%w: its SHA-256 on %s is %s, and %s is stated there", ErrCorrupt, r.id, d.sha256, r.Stated)
	default:
		return nil
	}
}

// digest reads the replica whole, unless that was done. With anew it reads from the origin whatever
// is known and cached. Otherwise the reading goes on if ctx ends, so that a later call finds it done.
func (r replica) digest(ctx context.Context, anew bool) (*digest, error) {
	if d := r.knownDigest(); d != nil && !anew {
		return d, nil
	}
	reading := r.digesting.join(r.origin, r.chunksKey(), anew, func(ctx context.Context, _ *flight[*digest]) (*digest, error) {
		before := r.knownDigest()
		if anew {
			r.tree.digests.put(r.digestKey(), nil, 0)
		}
		d, err := r.readWhole(ctx, anew)
		if err == nil {
			r.storeDigest(d)
		} else if anew {
			r.tree.digests.put(r.digestKey(), before, int(r.chunkCount())*sha256.Size)
		}
		return d, err
	})
	if anew {
		defer reading.leave()
	}
	return reading.wait(ctx)
}

func (r replica) readWhole(ctx context.Context, fromOrigin bool) (*digest, error) {
	store, key, summing := r.tree.config.Cache, r.chunksKey(), newDigester()
	buffer := chunkBuffers.Get().(*[chunkSize]byte)
	defer chunkBuffers.Put(buffer)
	ahead := r.tree.readAhead()
	defer ahead.drop()
	for index := range r.chunkCount() {
		chunk := buffer[:r.chunkLength(index)]
		if fromOrigin || ahead.has(index) || !store.ReadChunk(key, index, 0, chunk) {
			fetching := ahead.take(r, index, r.chunkCount()-1)
			var err error
			chunk, err = fetching.wait(ctx)
			if fetching.leave(); err != nil {
				return nil, err
			}
		}
		summing.add(chunk)
	}
	return summing.digest(), nil
}

// Verify reads every replica of a file from its origin, and calls each with its SHA-256. From then
// on this member tells replicas apart by these.
func (t *Tree) Verify(ctx context.Context, who pki.Role, path string, each func(*quoratev1.VerifyFileResponse) error) error {
	path, err := t.admit(ctx, who, path)
	if err != nil {
		return err
	}
	v := t.view.Load()
	if v.isPlace(who, path) {
		return fmt.Errorf("%q %w", "/"+path, ErrIsDirectory)
	}
	route, told := v.route(who, path), false
	var first *quoratev1.VerifyFileResponse
	for i, asked := range askAll(route, true) {
		a, err := asked.wait(ctx)
		if err != nil {
			return err
		}
		if a.err == nil && !a.holds() {
			continue
		}
		if a.err == nil && a.record.Directory && !told {
			return fmt.Errorf("%q %w", "/"+path, ErrIsDirectory)
		}
		result := replica{route[i], a.record}.verify(ctx, a.err, v.pin(path))
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case result.GetProblem() != "":
		case first == nil:
			first = result
		case first.GetSha256() != result.GetSha256():
			result.Problem = "differs from " + first.GetOrigin()
		}
		if err := each(result); err != nil {
			return err
		}
		told = true
	}
	if !told {
		return fmt.Errorf("%q: %w", "/"+path, ErrNotFound)
	}
	return nil
}

// verify takes the error of the question about the replica.
func (r replica) verify(ctx context.Context, err error, pin string) *quoratev1.VerifyFileResponse {
	result := &quoratev1.VerifyFileResponse{Origin: r.id}
	if err == nil && r.Directory {
		err = ErrIsDirectory
	}
	if err == nil {
		var d *digest
		if d, err = r.digest(ctx, true); err == nil {
			result.Size, result.Sha256, err = r.Version.Size, d.sha256, r.knownFault(pin)
		}
	}
	if err != nil {
		result.Problem = validText(err.Error())
	}
	return result
}
