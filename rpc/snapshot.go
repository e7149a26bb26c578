package rpc

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"slices"

	"quorate/fsm"
	quoratev1 "quorate/proto/quorate/v1"
)

// snapshotPiece bounds the data of one message, so that a caller on a slow line sees that bytes flow.
const snapshotPiece = 64 << 10

type snapshotService struct {
	quoratev1.UnimplementedSnapshotServiceServer
	server *Server
}

// SaveSnapshot streams a view of the state. The view never changes, so a slow caller holds nothing up, and no copy is made of it.
func (s *snapshotService) SaveSnapshot(request *quoratev1.SaveSnapshotRequest, stream quoratev1.SnapshotService_SaveSnapshotServer) error {
	reading, cancel := s.server.deadline(stream.Context())
	defer cancel()
	view, header, err := s.server.read(reading, request.GetRead())
	if err != nil {
		return err
	}
	size, err := view.State.WriteTo(io.Discard)
	if err != nil {
		return err
	}
	actor := callerFrom(stream.Context()).actor()
	s.server.config.Logger.Info("sending a snapshot", slog.String("actor", actor.GetName()), slog.String("from", actor.GetAddress()),
		slog.Uint64("revision", header.GetRevision()), slog.Int64("bytes", size))
	s.server.trail(&quoratev1.AuditRecord{
		Actor: actor, Method: "SaveSnapshot", Detail: fmt.Sprint("revision ", header.GetRevision()), Result: fsm.AuditAccepted,
	})
	if err := stream.Send(&quoratev1.SaveSnapshotResponse{Header: header, Size: uint64(size)}); err != nil {
		return err
	}
	_, err = view.State.WriteTo(snapshotSender{stream})
	return err
}

// snapshotSender sends what is written to it.
type snapshotSender struct {
	stream quoratev1.SnapshotService_SaveSnapshotServer
}

func (s snapshotSender) Write(p []byte) (sent int, err error) {
	for piece := range slices.Chunk(p, snapshotPiece) {
		if err := s.stream.Context().Err(); err != nil {
			return sent, err
		}
		// gRPC may look at a message after Send, and the writer uses p again.
		if err := s.stream.Send(&quoratev1.SaveSnapshotResponse{Data: bytes.Clone(piece)}); err != nil {
			return sent, err
		}
		sent += len(piece)
	}
	return sent, nil
}
