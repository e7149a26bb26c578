package rpc

import (
	"quorate/origins"
	quoratev1 "quorate/proto/quorate/v1"
)

// ReadFile sends the description of a file, bytes of that version, and the trailer.
func (f *fileService) ReadFile(request *quoratev1.ReadFileRequest, stream quoratev1.FileService_ReadFileServer) error {
	ctx := stream.Context()
	tree, who, err := f.tree(ctx)
	if err != nil {
		return err
	}
	file, err := tree.Open(ctx, who, request.GetPath(), origins.OpenOptions{
		Version: request.GetVersion(), Fresh: request.GetFresh(), RefuseStale: request.GetRefuseStale(),
	})
	if err != nil {
		return err
	}
	length := request.GetLength()
	if length == 0 {
		length = -1
	}
	w := &fileSender{service: f, stream: stream, file: file}
	if err := file.Lend(ctx, request.GetOffset(), length, w.send); err != nil {
		return err
	}
	if err := w.begin(); err != nil {
		return err
	}
	return stream.Send(&quoratev1.ReadFileResponse{Part: &quoratev1.ReadFileResponse_Trailer{Trailer: file.Trailer()}})
}

// fileSender sends the description with the first bytes, so that a read that can't begin sends nothing.
type fileSender struct {
	service *fileService
	stream  quoratev1.FileService_ReadFileServer
	file    *origins.File
	begun   bool
}

func (s *fileSender) begin() error {
	if s.begun {
		return nil
	}
	s.begun = true
	return s.stream.Send(&quoratev1.ReadFileResponse{Header: s.service.header(), Part: &quoratev1.ReadFileResponse_File{File: s.file.Info()}})
}

// send hands a piece to gRPC, which releases it when it is on its way.
func (s *fileSender) send(piece []byte, release func()) error {
	if err := s.begin(); err != nil {
		return err
	}
	return s.stream.SendMsg(&lentPiece{piece, release})
}
