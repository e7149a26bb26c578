package client

import (
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	quoratev1 "quorate/proto/quorate/v1"
)

func encodedData(t testing.TB, data string) []byte {
	t.Helper()
	encoded, err := proto.Marshal(&quoratev1.ReadFileResponse{Part: &quoratev1.ReadFileResponse_Data{Data: []byte(data)}})
	if err != nil {
		t.Fatal(err)
	}
	return encoded
}

func TestFileBufferIsUsedAgain(t *testing.T) {
	codec := ReuseFileBuffer().(grpc.ForceCodecV2CallOption).CodecV2
	var messages [2]quoratev1.ReadFileResponse
	for i, data := range []string{"flour", "water"} {
		if err := codec.Unmarshal(mem.BufferSlice{mem.SliceBuffer(encodedData(t, data))}, &messages[i]); err != nil {
			t.Fatal(err)
		}
	}
	if &messages[0].GetData()[0] != &messages[1].GetData()[0] {
		t.Error("each message has a buffer of its own")
	}
}

// FuzzFileCodec compares the codec with protobuf's own decoder.
func FuzzFileCodec(f *testing.F) {
	data := encodedData(f, "flour")
	for _, seed := range [][]byte{nil, data, data[:1], data[:4], encodedData(f, ""), append(encodedData(f, "a"), 0x0a, 0), {0x22, 0}} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, encoded []byte) {
		var got, want quoratev1.ReadFileResponse
		halves := mem.BufferSlice{mem.SliceBuffer(encoded[:len(encoded)/2]), mem.SliceBuffer(encoded[len(encoded)/2:])}
		err := ReuseFileBuffer().(grpc.ForceCodecV2CallOption).CodecV2.Unmarshal(halves, &got)
		if wanted := proto.Unmarshal(encoded, &want); (err == nil) != (wanted == nil) || err == nil && !proto.Equal(&got, &want) {
			t.Errorf("%x: got %v, %v; want %v, %v", encoded, &got, err, &want, wanted)
		}
	})
}
