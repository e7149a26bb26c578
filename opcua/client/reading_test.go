package client

import (
	"encoding/json"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gopcua/opcua/ua"
)

func TestParseNode(t *testing.T) {
	for in, want := range map[string]string{
		"ServiceLevel": "i=2267", "servicelevel": "i=2267", "RedundantServerArray": "i=11313", "i=2258": "i=2258",
		"ns=2;s=servers/m1/Role": "ns=2;s=servers/m1/Role",
	} {
		n, err := ParseNode(in)
		if err != nil || n.String() != want {
			t.Errorf("ParseNode(%q) = %v, %v; want %s", in, n, err, want)
		}
	}
	for _, in := range []string{"", "ServiceLevels", "ns=x;i=1", "i=-1", "ns=70000;i=1"} {
		if n, err := ParseNode(in); err == nil || !strings.Contains(err.Error(), "node ") {
			t.Errorf("ParseNode(%q) = %v, %v", in, n, err)
		}
	}
	if names := WellKnownNames(); !slices.IsSorted(names) || !slices.Contains(names, "servicelevel") {
		t.Errorf("names %q", names)
	}
}

func TestReadingsAreJSON(t *testing.T) {
	at := time.Date(2031, 2, 3, 4, 5, 6, 0, time.UTC)
	for _, c := range []struct {
		value *ua.DataValue
		want  string
	}{
		{&ua.DataValue{Value: ua.MustVariant(byte(255)), SourceTimestamp: at}, `{"node":"n","value":255,"status":"Good","sourceTimestamp":"2031-02-03T04:05:06Z"}`},
		{&ua.DataValue{Value: ua.MustVariant([]string{"a"})}, `{"node":"n","value":["a"],"status":"Good"}`},
		{&ua.DataValue{Value: ua.MustVariant(math.NaN())}, `{"node":"n","value":"NaN","status":"Good"}`},
		{&ua.DataValue{Value: ua.MustVariant([]float64{1, math.Inf(1)})}, `{"node":"n","value":[1,"+Inf"],"status":"Good"}`},
		{&ua.DataValue{Value: ua.MustVariant(ua.NewLocalizedText("hello"))}, `{"node":"n","value":"hello","status":"Good"}`},
		{&ua.DataValue{Value: ua.MustVariant([]*ua.QualifiedName{{NamespaceIndex: 2, Name: "m1"}})}, `{"node":"n","value":["2:m1"],"status":"Good"}`},
		{&ua.DataValue{Value: ua.MustVariant(ua.NewNumericNodeID(0, 2267))}, `{"node":"n","value":"i=2267","status":"Good"}`},
		{&ua.DataValue{Value: ua.MustVariant(ua.StatusBadNodeIDUnknown)}, `{"node":"n","value":"BadNodeIdUnknown","status":"Good"}`},
		{&ua.DataValue{Status: ua.StatusBadTCPEndpointURLInvalid}, `{"node":"n","value":null,"status":"BadTcpEndpointUrlInvalid"}`},
		{&ua.DataValue{Status: 0x480, Value: &ua.Variant{}}, `{"node":"n","value":null,"status":"Good"}`}, // with the overflow bit
		{&ua.DataValue{Value: ua.MustVariant(ua.NewExtensionObject(&ua.RedundantServerDataType{ServerID: "m1", ServiceLevel: 255}))},
			`{"node":"n","value":{"ServerID":"m1","ServiceLevel":255,"ServerState":0},"status":"Good"}`},
		{&ua.DataValue{Value: ua.MustVariant([]*ua.ExtensionObject{nil, {}})}, `{"node":"n","value":[null,null],"status":"Good"}`},
		{&ua.DataValue{Value: ua.MustVariant(at.AddDate(20_000, 0, 0)), ServerTimestamp: at.AddDate(20_000, 0, 0)},
			`{"node":"n","value":"9999-12-31T23:59:59Z","status":"Good","serverTimestamp":"9999-12-31T23:59:59Z"}`},
		{&ua.DataValue{Value: ua.MustVariant(time.Time{})}, `{"node":"n","value":null,"status":"Good"}`},
	} {
		got, err := json.Marshal(ReadingOf("n", c.value))
		if err != nil || string(got) != c.want {
			t.Errorf("got %s, %v, want %s", got, err, c.want)
		}
	}
}
