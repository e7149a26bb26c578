//go:build unix

package source

import (
	"bytes"
	"context"
	"fmt"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/gateway/testbed"
	"quorate/opcua/wire"
	"quorate/testkit"
)

func TestWithNodeOPCUA(t *testing.T) {
	t.Parallel()
	node := testbed.Run(t, testbed.Options{Port: testkit.Ports(t) + 1, Before: []string{otherURI}, Counters: 1, Interval: 20 * time.Millisecond})
	opened := func(timeout time.Duration) *Source {
		s := Open(Config{ID: "plc", URLs: []string{node.URL}, Timeout: timeout, Indexes: func(ctx context.Context, uris []string) ([]uint16, error) {
			return groupIndexes(ctx, append(uris[:2:2], lineURI))
		}})
		t.Cleanup(s.Close)
		testkit.Eventually(t, "the source is connected", func() bool { return s.Status().Connected })
		return s
	}
	do := func(command ...any) {
		if err := node.Do(nil, command...); err != nil {
			t.Fatal(err)
		}
	}
	s := opened(patient)

	recipe, _ := read(t, s, line, "Recipe").(*ua.ExtensionObject)
	if want := encoded(t, "stout", ua.NewStringNodeID(line, "Line"), 68.0); recipe == nil || recipe.TypeID.NodeID.Namespace() != line || !bytes.Equal(recipe.Value.(wire.Raw), want) {
		t.Errorf("a custom structure: %+v", recipe)
	}

	const length = 10 << 20 / 8
	do("large", length)
	if got, _ := read(t, s, line, "Large").([]float64); len(got) != length {
		t.Errorf("%d numbers of an array of 10 MB", len(got))
	}

	counts := watch(t, s, "Counter0", 0)
	testkit.Eventually(t, "it counts", func() bool {
		counts.mu.Lock()
		defer counts.mu.Unlock()
		for i, v := range counts.got {
			if v != counts.got[0].(uint32)+uint32(i) {
				t.Fatalf("not each change once: %v", counts.got)
			}
		}
		return len(counts.got) > 25
	})

	var event atomic.Value
	alarms := s.Monitor(t.Context(), []Item{alarmsOfLine(func(fields []*ua.Variant) { event.Store(fmt.Sprint(fields[0].Value())) })})[0]
	if alarms.Status() != ua.StatusOK {
		t.Fatal(alarms.Status())
	}
	do("event", "high")
	testkit.Eventually(t, "the event arrives", func() bool { return event.Load() == "ns=300;s=AlarmType" })

	name := watch(t, s, "Name", time.Second)
	name.expect(t, "line-a")
	do("drop", "Name")
	testkit.Eventually(t, "the node is gone", func() bool { return nodeIsGone(name.Status()) })

	s.Unmonitor(counts.Monitored, alarms, name.Monitored)
	testkit.Eventually(t, "the source has no item left", func() bool {
		items := -1
		return node.Do(&items, "items") == nil && items == 0
	})

	level := watch(t, opened(brief), "Level", time.Second)
	level.await(t, 50.0)
	for i, want := range []any{noCommunication, 50.0} {
		if err := node.Process().Signal([]syscall.Signal{syscall.SIGSTOP, syscall.SIGCONT}[i]); err != nil {
			t.Fatal(err)
		}
		level.await(t, want)
	}
}

func alarmsOfLine(event func([]*ua.Variant)) Item {
	return Item{
		Read: &ua.ReadValueID{NodeID: ua.NewStringNodeID(line, "Line"), AttributeID: ua.AttributeIDEventNotifier}, Event: event,
		Filter: &ua.EventFilter{
			SelectClauses: []*ua.SimpleAttributeOperand{{
				TypeDefinitionID: ua.NewNumericNodeID(0, id.BaseEventType), BrowsePath: []*ua.QualifiedName{{Name: "EventType"}}, AttributeID: ua.AttributeIDValue,
			}},
			WhereClause: &ua.ContentFilter{Elements: []*ua.ContentFilterElement{{
				FilterOperator: ua.FilterOperatorOfType,
				FilterOperands: []*ua.ExtensionObject{ua.NewExtensionObject(&ua.LiteralOperand{Value: ua.MustVariant(ua.NewStringNodeID(line, "AlarmType"))})},
			}}},
		},
	}
}
