package rpc

import (
	"google.golang.org/grpc/encoding"
	protocodec "google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"

	quoratev1 "quorate/proto/quorate/v1"
)

// lentPiece is a ReadFileResponse with data, which is sent from where the tree has read it.
type lentPiece struct {
	data    []byte
	release func()
}

// Get implements mem.BufferPool. gRPC only gives buffers back.
func (*lentPiece) Get(length int) *[]byte { return new(make([]byte, length)) }

// Put implements mem.BufferPool.
func (p *lentPiece) Put(*[]byte) { p.release() }

// fileCodec is gRPC's codec, and also encodes a lentPiece, without a copy.
type fileCodec struct{ encoding.CodecV2 }

func newFileCodec() fileCodec { return fileCodec{encoding.GetCodecV2(protocodec.Name)} }

var dataField = (*quoratev1.ReadFileResponse)(nil).ProtoReflect().Descriptor().Fields().ByName("data").Number()

// Marshal implements encoding.CodecV2.
func (c fileCodec) Marshal(message any) (mem.BufferSlice, error) {
	piece, ok := message.(*lentPiece)
	if !ok {
		return c.CodecV2.Marshal(message)
	}
	head := protowire.AppendVarint(protowire.AppendTag(nil, dataField, protowire.BytesType), uint64(len(piece.data)))
	return mem.BufferSlice{mem.SliceBuffer(head), mem.NewBuffer(&piece.data, piece)}, nil
}
