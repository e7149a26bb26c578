//go:build !race

// Not under the race detector, which makes allocations of its own.

package wire

import (
	"testing"

	"github.com/gopcua/opcua/ua"
)

// Allocations that the hot paths may make: the request in one block, and the
// bytes of the session token.
const (
	mostReadAllocs    = 2
	mostPublishAllocs = 2
)

// TestHotPathAllocations keeps the hot paths from becoming slow unnoticed.
func TestHotPathAllocations(t *testing.T) {
	read := oneRead(t)
	publish, err := AppendMessage(nil, &ua.PublishRequest{RequestHeader: &ua.RequestHeader{AuthenticationToken: ua.NewByteStringNodeID(1, make([]byte, 32))}})
	if err != nil {
		t.Fatal(err)
	}
	decode := func(b []byte) func() {
		return func() {
			if _, err := DecodeRequest(b, Limits{}); err != nil {
				t.Fatal(err)
			}
		}
	}
	buf := make([]byte, 0, 1024)
	encode := func(msg any) func() {
		return func() {
			if _, err := AppendMessage(buf, msg); err != nil {
				t.Fatal(err)
			}
		}
	}
	for _, tt := range []struct {
		name string
		most float64
		f    func()
	}{
		{"decode Read", mostReadAllocs, decode(read)},
		{"decode Publish", mostPublishAllocs, decode(publish)},
		{"encode Read", 0, encode(oneReadResponse())},
		{"encode Publish", 0, encode(onePublishResponse())},
	} {
		if got := testing.AllocsPerRun(200, tt.f); got > tt.most {
			t.Errorf("%s makes %v allocations, more than %v", tt.name, got, tt.most)
		}
	}
}
