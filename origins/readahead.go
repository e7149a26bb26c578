package origins

const (
	// chunksAtATime is how many chunks one read fetches at a time.
	chunksAtATime = 4
	// MaxChunksAhead bounds those that all reads of a member hold before they need them.
	MaxChunksAhead = 64
)

// readAhead holds the chunks that one read fetches before it needs them.
type readAhead struct {
	// room is the tree's, and has an element for each such chunk.
	room    chan struct{}
	byIndex map[int64]*flight[[]byte]
}

func (t *Tree) readAhead() readAhead { return readAhead{t.ahead, make(map[int64]*flight[[]byte])} }

func (a readAhead) has(index int64) bool { return a.byIndex[index] != nil }

// take returns the flight for a chunk, which the caller leaves, and starts those for the next.
func (a readAhead) take(r replica, index, lastIndex int64) *flight[[]byte] {
	fetching := a.byIndex[index]
	if fetching == nil {
		fetching = r.fetchChunk(index)
	} else {
		delete(a.byIndex, index)
		<-a.room
	}
	for next := index + 1; next <= lastIndex && next < index+chunksAtATime; next++ {
		if a.has(next) || r.tree.config.Cache.HasChunk(r.chunksKey(), next) {
			continue
		}
		select {
		case a.room <- struct{}{}:
			a.byIndex[next] = r.fetchChunk(next)
		default:
		}
	}
	return fetching
}

func (a readAhead) drop() {
	for _, fetching := range a.byIndex {
		fetching.leave()
		<-a.room
	}
	clear(a.byIndex)
}
