package wire

import (
	"errors"
	"reflect"
	"testing"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"
)

func responseBytes(t *testing.T, response any) []byte {
	t.Helper()
	b, err := AppendMessage(nil, response)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func valued(v any) *ua.DataValue {
	return &ua.DataValue{EncodingMask: ua.DataValueValue, Value: ua.MustVariant(v)}
}

func TestEveryResponseIsDecodedAsGopcuaDoes(t *testing.T) {
	header := &ua.ResponseHeader{RequestHandle: 3, StringTable: []string{"a"}, ServiceDiagnostics: &ua.DiagnosticInfo{EncodingMask: ua.DiagnosticInfoSymbolicID, SymbolicID: 4}}
	changes := ua.NewExtensionObject(&ua.DataChangeNotification{MonitoredItems: []*ua.MonitoredItemNotification{{ClientHandle: 5, Value: valued(1.5)}}})
	all := []any{
		&ua.ReadResponse{ResponseHeader: header, Results: []*ua.DataValue{valued("x"), valued(int32(2))}},
		&ua.PublishResponse{
			SubscriptionID: 6, AvailableSequenceNumbers: []uint32{7}, MoreNotifications: true, Results: []ua.StatusCode{ua.StatusBadTimeout},
			NotificationMessage: &ua.NotificationMessage{SequenceNumber: 8, NotificationData: []*ua.ExtensionObject{changes}},
		},
	}
	for _, m := range messages {
		if _, ok := m.(ua.Response); ok {
			all = append(all, reflect.New(reflect.TypeOf(m).Elem()).Interface())
		}
	}
	for _, response := range all {
		b := responseBytes(t, response)
		got, err := DecodeResponse(b, Limits{})
		_, want, wantErr := ua.DecodeService(b)
		if err != nil || wantErr != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%T: %+v, %v; want %+v, %v", response, got, err, want, wantErr)
		}
	}
	if _, err := DecodeResponse(responseBytes(t, &ua.ReadRequest{}), Limits{}); !errors.Is(err, ua.StatusBadDecodingError) {
		t.Errorf("a request: %v", err)
	}
}

func TestAResponseKeepsWhatIsOdd(t *testing.T) {
	structure := func(ns uint16, encoding uint32) *ua.DataValue {
		return valued(&ua.ExtensionObject{TypeID: ua.NewNumericExpandedNodeID(ns, encoding), EncodingMask: ua.ExtensionObjectBinary, Value: Raw{1, 2}})
	}
	values := []*ua.DataValue{valued("Gr\xfc\xdfe"), structure(2, 5001), structure(0, id.Range_Encoding_DefaultBinary)}
	for range 10_000 {
		values = append(values, &ua.DataValue{EncodingMask: ua.DataValueStatusCode, Status: ua.StatusBadNodeIDUnknown})
	}
	b := append(responseBytes(t, &ua.ReadResponse{Results: values}), 0)
	response, err := DecodeResponse(b, Limits{})
	if err != nil {
		t.Fatal(err)
	}
	got := response.(*ua.ReadResponse).Results
	if got[0].Value.Value() != "Gr\xfc\xdfe" || len(got) != len(values) {
		t.Error(got[0].Value.Value(), len(got))
	}
	for _, v := range got[1:3] {
		if body := v.Value.Value().(*ua.ExtensionObject).Value; !reflect.DeepEqual(body, Raw{1, 2}) {
			t.Error(body)
		}
	}
	if _, err := DecodeResponse(b, Limits{MaxMemory: 1 << 20}); !errors.Is(err, ua.StatusBadEncodingLimitsExceeded) {
		t.Error(err)
	}
}
