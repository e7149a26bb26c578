package testbed

import (
	"testing"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/session"
	"quorate/opcua/wire"
	"quorate/testkit"
)

func TestSourceDoesAsItIsTold(t *testing.T) {
	source := Run(t, Options{Port: testkit.Ports(t) + 1, Before: []string{"urn:other"}, Counters: 2})
	for _, command := range [][]any{{"retype", "Name", "Int32", 7}, {"drop", "Link"}, {"large", 3}, {"slow", 1}, {"event", "hot"}, {"written"}, {"items"}} {
		if err := source.Do(nil, command...); err != nil {
			t.Errorf("%v: %v", command, err)
		}
	}
	s, err := session.Open(t.Context(), source.URL, session.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	read := func(name string) *ua.DataValue {
		values, err := s.Read(t.Context(), ua.NewStringNodeID(3, name))
		if err != nil {
			t.Fatal(err)
		}
		return values[0]
	}
	if name, link, register := read("Name"), read("Link"), read("Register"); name.Value.Value() != int32(7) ||
		link.Status != ua.StatusBadNodeIDUnknown || register.Value.Value() != int32(0) {
		t.Errorf("Name is %v, Link %v, Register %v", name.Value.Value(), link.Status, register.Status)
	}
	if recipe := read("Recipe").Value.ExtensionObject(); recipe.TypeID.NodeID.Namespace() != 3 || len(recipe.Value.(wire.Raw)) == 0 {
		t.Errorf("Recipe is %+v", recipe)
	}
	first := read("Counter1").Value.Uint()
	testkit.Eventually(t, "it counts", func() bool { return read("Counter1").Value.Uint() > first })
}
