package client

import (
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	protocodec "google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"

	quoratev1 "quorate/proto/quorate/v1"
)

// ReuseFileBuffer is an option for one call of FileService.ReadFile. With it the Data of a message
// is valid only until the next Recv, which spares a large read most of its allocation and a copy.
func ReuseFileBuffer() grpc.CallOption {
	return grpc.ForceCodecV2(&fileCodec{CodecV2: encoding.GetCodecV2(protocodec.Name)})
}

// dataField is the number of ReadFileResponse.data.
var dataField = (*quoratev1.ReadFileResponse)(nil).ProtoReflect().Descriptor().Fields().ByName("data").Number()

// fileCodec decodes a message that has nothing but data into its one buffer.
type fileCodec struct {
	encoding.CodecV2
	buffer []byte
}

// Unmarshal implements encoding.CodecV2.
func (c *fileCodec) Unmarshal(encoded mem.BufferSlice, into any) error {
	if message, ok := into.(*quoratev1.ReadFileResponse); ok {
		c.buffer = slices.Grow(c.buffer[:0], encoded.Len())[:encoded.Len()]
		encoded.CopyTo(c.buffer)
		if field, kind, tag := protowire.ConsumeTag(c.buffer); field == dataField && kind == protowire.BytesType {
			if data, n := protowire.ConsumeBytes(c.buffer[tag:]); tag+n == len(c.buffer) {
				message.Reset()
				message.Part = &quoratev1.ReadFileResponse_Data{Data: data}
				return nil
			}
		}
	}
	return c.CodecV2.Unmarshal(encoded, into)
}
