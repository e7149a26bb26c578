package source

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/gopcua/opcua/id"
)

// Nowhere is the index, on either side, of a namespace that this side does not have. No node has
// it, so what names it is unknown there, and is never taken for a node of another namespace.
const Nowhere = math.MaxUint16

// lookPause is how long unknown indexes are taken as such, after a look at the NamespaceArray that
// one of them caused in vain.
const lookPause = time.Second

var errRenumbered = errors.New("the server has renumbered its namespaces")

// table is a source's NamespaceArray with the group's indexes. It is never modified.
type table struct {
	uris     []string
	toGroup  []uint16 // by the source's index
	toSource []uint16 // by the group's
}

// namespaces is the table of a connection, which only grows.
type namespaces struct {
	table    atomic.Pointer[table]
	adopting chan struct{} // a lock for which one can stop waiting
	grown    chan []string
	inVain   atomic.Pointer[time.Time]
}

func (n *namespaces) init() {
	n.table.Store(&table{})
	n.adopting, n.grown = make(chan struct{}, 1), make(chan []string, 1)
}

func namespaceArray(value any) ([]string, error) {
	uris, _ := value.([]string)
	if len(uris) == 0 {
		return nil, errors.New("the server's NamespaceArray can't be read")
	}
	return uris[:min(len(uris), Nowhere)], nil
}

// agrees says whether the indexes that both have mean the same.
func (t *table) agrees(uris []string) bool {
	n := min(len(uris), len(t.uris))
	return slices.Equal(uris[:n], t.uris[:n])
}

// noticeNamespaces takes the array that came with a sign of life, and does not wait for the group.
func (c *connection) noticeNamespaces(uris []string) {
	if t := c.names.table.Load(); !t.agrees(uris) {
		c.lose(errRenumbered)
	} else if len(uris) > len(t.uris) {
		select {
		case c.names.grown <- uris:
		default:
		}
	}
}

// followNamespaces gets indexes for new namespaces. If that fails, the next sign of life asks again.
func (c *connection) followNamespaces() {
	for {
		select {
		case <-c.ctx.Done():
			return
		case uris := <-c.names.grown:
			ctx, cancel := context.WithTimeout(c.ctx, max(c.cfg.Timeout, minConnectTime))
			if err := c.adopt(ctx, uris); err != nil {
				c.cfg.Logger.Debug("new namespaces of the source have no indexes yet", "error", err)
			}
			cancel()
		}
	}
}

// lookFor reads the array again, because the source has used an index beyond it.
func (c *connection) lookFor(ctx context.Context, index uint16) *table {
	if t, last := c.names.table.Load(), c.names.inVain.Load(); int(index) < len(t.uris) || last != nil && time.Since(*last) < lookPause {
		return t
	}
	ctx, cancel := context.WithTimeout(ctx, c.cfg.Timeout)
	defer cancel()
	defer context.AfterFunc(c.ctx, cancel)()
	if values, err := c.readServer(ctx, id.Server_NamespaceArray); err == nil {
		if uris, err := namespaceArray(values[0]); err == nil {
			_ = c.adopt(ctx, uris) // If it fails, the index is Nowhere for now.
		}
	}
	t := c.names.table.Load()
	if int(index) >= len(t.uris) {
		c.names.inVain.Store(new(time.Now()))
	}
	return t
}

// adopt makes uris the table, if they are more than it has.
func (c *connection) adopt(ctx context.Context, uris []string) error {
	select {
	case c.names.adopting <- struct{}{}:
		defer func() { <-c.names.adopting }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if old := c.names.table.Load(); !old.agrees(uris) {
		c.lose(errRenumbered)
		return errRenumbered
	} else if len(uris) <= len(old.uris) {
		return nil
	}
	var asked []string
	var places []uint16
	seen := map[string]bool{"": true}
	for i := 1; i < len(uris); i++ {
		uri := uris[i]
		if i == 1 {
			uri = OwnNamespace(c.cfg.ID)
		}
		if !seen[uri] {
			seen[uri], asked, places = true, append(asked, uri), append(places, uint16(i))
		}
	}
	indexes, err := c.cfg.Indexes(ctx, asked)
	if err != nil {
		return fmt.Errorf("get the group's indexes for its namespaces: %w", err)
	}
	if len(indexes) != len(asked) {
		return fmt.Errorf("the group gave %d indexes for %d namespaces", len(indexes), len(asked))
	}
	c.names.table.Store(newTable(uris, places, indexes))
	return nil
}

// newTable pairs the source's indexes with the group's, one to one.
func newTable(uris []string, places, indexes []uint16) *table {
	t := &table{uris: uris, toGroup: slices.Repeat([]uint16{Nowhere}, len(uris)), toSource: []uint16{0}}
	t.toGroup[0] = 0
	for i, index := range indexes {
		for len(t.toSource) <= int(index) {
			t.toSource = append(t.toSource, Nowhere)
		}
		if index != Nowhere && t.toSource[index] == Nowhere {
			t.toGroup[places[i]], t.toSource[index] = index, places[i]
		}
	}
	return t
}
