package client

import (
	"encoding/json"
	"testing"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/wire"
)

func TestAnUnknownStructureShowsItsEncodingAndBytes(t *testing.T) {
	x := &ua.ExtensionObject{TypeID: ua.NewNumericExpandedNodeID(2, 5001), EncodingMask: ua.ExtensionObjectBinary, Value: wire.Raw{1, 0xab}}
	got, err := json.Marshal(ReadingOf("n", &ua.DataValue{Value: ua.MustVariant(x)}))
	if want := `{"node":"n","value":{"body":"01ab","encoding":"ns=2;i=5001"},"status":"Good"}`; err != nil || string(got) != want {
		t.Errorf("%s, %v", got, err)
	}
}
