package rpc

import (
	"slices"

	"quorate/origins"
	quoratev1 "quorate/proto/quorate/v1"
)

// maxDataBytes bounds the bytes of a file in one message, which then fits a buffer of 32 KiB:
// gRPC's next size is 1 MiB, and both ends clear all of that for each message.
const maxDataBytes = 32<<10 - 16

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
	if err := file.Copy(ctx, w, request.GetOffset(), length); err != nil {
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

// Write implements io.Writer. Send has encoded the bytes when it returns.
func (s *fileSender) Write(p []byte) (n int, err error) {
	if err := s.begin(); err != nil {
		return 0, err
	}
	for data := range slices.Chunk(p, maxDataBytes) {
		if err := s.stream.Send(&quoratev1.ReadFileResponse{Part: &quoratev1.ReadFileResponse_Data{Data: data}}); err != nil {
			return n, err
		}
		n += len(data)
	}
	return n, nil
}
