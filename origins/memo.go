package origins

import (
	"container/list"
	"sync"
)

// memo holds values up to a sum of bytes, and forgets the least recently used. It always keeps the
// newest.
type memo[K comparable, V any] struct {
	mu          sync.Mutex
	limit, size int
	order       list.List
	byKey       map[K]*list.Element
}

type memoEntry[K comparable, V any] struct {
	key   K
	value V
	size  int
}

// memoOverhead is about what an entry takes besides its value.
const memoOverhead = 256

func newMemo[K comparable, V any](limit int) *memo[K, V] {
	return &memo[K, V]{limit: limit, byKey: make(map[K]*list.Element)}
}

func (m *memo[K, V]) get(key K) (value V, ok bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	e, ok := m.byKey[key]
	if !ok {
		return value, false
	}
	m.order.MoveToFront(e)
	return e.Value.(*memoEntry[K, V]).value, true
}

func (m *memo[K, V]) put(key K, value V, size int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if e, ok := m.byKey[key]; ok {
		m.remove(e)
	}
	m.byKey[key] = m.order.PushFront(&memoEntry[K, V]{key, value, size + memoOverhead})
	for m.size += size + memoOverhead; m.size > m.limit && m.order.Len() > 1; {
		m.remove(m.order.Back())
	}
}

func (m *memo[K, V]) remove(e *list.Element) {
	entry := m.order.Remove(e).(*memoEntry[K, V])
	delete(m.byKey, entry.key)
	m.size -= entry.size
}
