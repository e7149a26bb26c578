package origins

import (
	"cmp"
	"context"
	"slices"
	"time"

	"quorate/origins/delta"
	"quorate/origins/driver"
)

// findLimit is how long an origin may look for the chunks of the previous version in a file.
const findLimit = 20 * time.Second

// piece is a chunk of the previous version, and where the new one has its bytes.
type piece struct{ index, offset int64 }

// span is a range within a chunk.
type span struct{ from, to int }

// reuse fills a chunk with what the cache has of it from the previous version, and returns the rest.
func (r replica) reuse(ctx context.Context, index int64, chunk []byte) (gaps []span) {
	begin, filled := index*chunkSize, 0
	previous := r.origin.chunksKey(r.Path, r.Previous)
	for _, p := range r.pieces(ctx) {
		from, to := max(p.offset-begin, int64(filled)), min(p.offset+chunkSize-begin, int64(len(chunk)))
		if from < to && r.tree.config.Cache.ReadChunk(previous, p.index, int(begin+from-p.offset), chunk[from:to]) {
			if filled < int(from) {
				gaps = append(gaps, span{filled, int(from)})
			}
			filled = int(to)
		}
	}
	if filled < len(chunk) {
		gaps = append(gaps, span{filled, len(chunk)})
	}
	return gaps
}

// pieces asks the origin, once for a version, where the file has the cached chunks of the previous
// one. They are in the order of their offsets.
func (r replica) pieces(ctx context.Context) []piece {
	finder, ok := r.driver.(driver.Finder)
	if !ok || r.Previous.Size < chunkSize || r.Version.Size < chunkSize || r.unhealthy() {
		return nil
	}
	key := r.chunksKey()
	if pieces, ok := r.tree.reusable.get(key); ok {
		return pieces
	}
	pieces, _ := r.finding.join(r.origin, key, false, func(ctx context.Context, _ *flight[[]piece]) ([]piece, error) {
		pieces := r.find(ctx, finder)
		r.tree.reusable.put(key, pieces, len(key.Name)+16*len(pieces))
		return pieces, nil
	}).wait(ctx)
	return pieces
}

// find returns nothing where anything goes wrong: the file is then fetched whole.
func (r replica) find(ctx context.Context, finder driver.Finder) (pieces []piece) {
	ctx, cancel := context.WithTimeout(ctx, findLimit)
	defer cancel()
	var blocks []driver.Block
	previous, buffer := r.origin.chunksKey(r.Path, r.Previous), make([]byte, chunkSize)
	for index := int64(0); index < r.Previous.Size/chunkSize && ctx.Err() == nil; index++ {
		if r.tree.config.Cache.ReadChunk(previous, index, 0, buffer) {
			blocks, pieces = append(blocks, delta.Sum(buffer)), append(pieces, piece{index: index})
		}
	}
	if len(blocks) == 0 {
		return nil
	}
	offsets, err := finder.Find(ctx, r.Path, r.Version, blocks)
	if err != nil || len(offsets) != len(blocks) {
		return nil
	}
	for i := range pieces {
		pieces[i].offset = offsets[i]
	}
	pieces = slices.DeleteFunc(pieces, func(p piece) bool { return p.offset < 0 })
	slices.SortFunc(pieces, func(a, b piece) int { return cmp.Compare(a.offset, b.offset) })
	return pieces
}
