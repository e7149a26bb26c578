package gateway

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/gopcua/opcua/ua"

	"quorate/gateway/source"
)

// levelInterval is the longest time between two writes of the level to a source.
const levelInterval = time.Second

// Leveller is this server's ServiceLevel.
type Leveller struct {
	Level func() byte
	// Subscribe calls a function whenever the level may have changed.
	Subscribe func(func()) (cancel func())
}

// TellLevels writes the level and a counter to each source that has a levelTo, until ctx ends. That
// is each server's word about itself, so it is not fenced.
func (g *Gateway) TellLevels(ctx context.Context, of Leveller) {
	changed, signal := newSignal()
	defer g.Subscribe(signal)()
	var running sync.WaitGroup
	defer running.Wait()
	tellers := map[*link]context.CancelFunc{}
	for ctx.Err() == nil {
		links := g.links()
		maps.DeleteFunc(tellers, func(l *link, cancel context.CancelFunc) bool {
			gone := !slices.Contains(links, l)
			if gone {
				cancel()
			}
			return gone
		})
		for _, l := range links {
			if l.settings.GetLevelTo() != nil && tellers[l] == nil {
				ctx, cancel := context.WithCancel(ctx)
				tellers[l] = cancel
				running.Go(func() { (&teller{g: g, link: l}).run(ctx, of) })
			}
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// newSignal returns a channel that has something after any number of calls of the function.
func newSignal() (<-chan struct{}, func()) {
	c := make(chan struct{}, 1)
	return c, func() {
		select {
		case c <- struct{}{}:
		default:
		}
	}
}

// teller writes the level to one source.
type teller struct {
	g    *Gateway
	link *link
	// types are those of the nodes, by the text of the settings. They are read again after a failure.
	types map[string]ua.TypeID
	count uint64
}

func (t *teller) run(ctx context.Context, of Leveller) {
	changed, signal := newSignal()
	defer of.Subscribe(signal)()
	every := time.NewTicker(levelInterval)
	defer every.Stop()
	logged := ""
	for {
		level := of.Level()
		if err := t.tell(ctx, level); err == nil {
			logged = ""
		} else if t.types = nil; t.link.Status().Connected && ctx.Err() == nil && err.Error() != logged {
			logged = err.Error()
			t.g.cfg.Logger.Warn("the level is not written to the source: mend its levelTo", "source", t.link.settings.GetId(), "error", err)
		}
		for due := false; !due; {
			select {
			case <-changed:
				due = of.Level() != level
			case <-every.C:
				due = true
			case <-ctx.Done():
				return
			}
		}
	}
}

// tell moves the counter only once the level is there, so that it never vouches for an old one.
func (t *teller) tell(ctx context.Context, level byte) error {
	to := t.link.settings.GetLevelTo()
	if err := t.write(ctx, to.GetLevel(), uint64(level), false); err != nil {
		return fmt.Errorf("level: %w", err)
	}
	if to.GetCounter() == "" {
		return nil
	}
	t.count++
	if err := t.write(ctx, to.GetCounter(), t.count, true); err != nil {
		return fmt.Errorf("counter: %w", err)
	}
	return nil
}

// write writes a number as the type that the node has. One that is too large for that fails, unless
// it wraps, to 0.
func (t *teller) write(ctx context.Context, text string, number uint64, wraps bool) error {
	ctx, cancel := context.WithTimeout(ctx, t.link.settings.GetTimeout().AsDuration())
	defer cancel()
	node, err := t.g.nodeID(t.link, strings.ReplaceAll(text, "{member}", t.g.cfg.Member))
	if err != nil {
		return err
	}
	typ, known := t.types[text]
	if !known {
		if typ, err = t.typeOf(ctx, node); err != nil {
			return err
		}
	}
	n, isNumber := numberTypes[typ]
	if !isNumber || !wraps && n.most < math.MaxUint8 {
		return fmt.Errorf("%s is of %v, and has to be a number that holds 255", text, typ)
	}
	if t.types == nil {
		t.types = map[string]ua.TypeID{}
	}
	t.types[text] = typ
	response, err := source.Call[*ua.WriteResponse](ctx, t.link.Source, &ua.WriteRequest{NodesToWrite: []*ua.WriteValue{{
		NodeID: node, AttributeID: ua.AttributeIDValue, Value: &ua.DataValue{EncodingMask: ua.DataValueValue, Value: n.variant(number % (n.most + 1))},
	}}})
	if err != nil {
		return err
	}
	if status := resultsOf(response, 1)[0].StatusCode; status&ua.StatusBad != 0 {
		return status
	}
	return nil
}

// typeOf returns the built-in type of a node: its DataType, or that of its value where the DataType
// is derived, as a PLC's WORD is, or abstract.
func (t *teller) typeOf(ctx context.Context, node *ua.NodeID) (ua.TypeID, error) {
	got := t.link.Read(ctx, 0, []*ua.ReadValueID{{NodeID: node, AttributeID: ua.AttributeIDDataType}, {NodeID: node, AttributeID: ua.AttributeIDValue}})
	if got[0].Status&ua.StatusBad != 0 {
		return 0, got[0].Status
	}
	if got[0].Value != nil {
		// The data types of the built-in types have their ids (Part 6 §5.1.2).
		if id, _ := got[0].Value.Value().(*ua.NodeID); id != nil && id.Namespace() == 0 && id.IntID() > 0 && id.IntID() <= uint32(ua.TypeIDString) {
			return ua.TypeID(id.IntID()), nil
		}
	}
	if got[1].Value == nil {
		return 0, errors.New("the node has no built-in data type, and no value that shows one")
	}
	return got[1].Value.Type(), nil
}

// numberType is a built-in type that counts without gaps from 0 to most.
type numberType struct {
	most    uint64
	variant func(uint64) *ua.Variant
}

func countsTo[T int8 | uint8 | int16 | uint16 | int32 | uint32 | int64 | uint64 | float32 | float64](most uint64) numberType {
	return numberType{most, func(n uint64) *ua.Variant { return ua.MustVariant(T(n)) }}
}

var numberTypes = map[ua.TypeID]numberType{
	ua.TypeIDSByte: countsTo[int8](math.MaxInt8), ua.TypeIDByte: countsTo[uint8](math.MaxUint8),
	ua.TypeIDInt16: countsTo[int16](math.MaxInt16), ua.TypeIDUint16: countsTo[uint16](math.MaxUint16),
	ua.TypeIDInt32: countsTo[int32](math.MaxInt32), ua.TypeIDUint32: countsTo[uint32](math.MaxUint32),
	ua.TypeIDInt64: countsTo[int64](math.MaxInt64), ua.TypeIDUint64: countsTo[uint64](math.MaxInt64),
	ua.TypeIDFloat: countsTo[float32](1<<24 - 1), ua.TypeIDDouble: countsTo[float64](1<<53 - 1),
}
