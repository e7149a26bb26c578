package origins

import (
	"context"
	"sync"
)

// flights lets one call to an origin serve all who want the same at the same time.
type flights[K comparable, V any] struct {
	mu    sync.Mutex
	byKey map[K]*flight[V]
}

// flight is one such call. Its value and err may be read once done is closed.
type flight[V any] struct {
	done  chan struct{}
	value V
	err   error
	// begun is closed by a call that moves bytes, at the first.
	begun chan struct{}
	// leave says that one who joined waits no longer. The call is cancelled when all have said so;
	// a call that bounds its own time is left to end, so that its result serves the next.
	leave   func()
	waiting int
}

// join returns the call for a key, which it starts if there is none. With anew it always starts one,
// for a caller who must not get an answer from before his question.
func (fs *flights[K, V]) join(o *origin, key K, anew bool, call func(context.Context, *flight[V]) (V, error)) *flight[V] {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if f := fs.byKey[key]; f != nil && !anew {
		f.waiting++
		return f
	}
	ctx, cancel := context.WithCancel(o.ctx)
	f := &flight[V]{done: make(chan struct{}), begun: make(chan struct{}), waiting: 1}
	end := func() {
		cancel()
		if fs.byKey[key] == f {
			delete(fs.byKey, key)
		}
	}
	f.leave = func() {
		fs.mu.Lock()
		defer fs.mu.Unlock()
		if f.waiting--; f.waiting == 0 {
			end()
		}
	}
	if fs.byKey == nil {
		fs.byKey = make(map[K]*flight[V])
	}
	fs.byKey[key] = f
	o.tree.spawn(func() {
		f.value, f.err = call(ctx, f)
		fs.mu.Lock()
		end()
		fs.mu.Unlock()
		close(f.done)
	})
	return f
}

// landed returns a flight that is done already.
func landed[V any](value V) *flight[V] { return &flight[V]{done: closedChannel(), value: value} }

// closedChannel makes a new one each time, as a channel belongs to the synctest bubble that made it.
func closedChannel() chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}

func (f *flight[V]) wait(ctx context.Context) (value V, err error) {
	if !isClosed(f.done) {
		select {
		case <-f.done:
		case <-ctx.Done():
			return value, ctx.Err()
		}
	}
	return f.value, f.err
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
