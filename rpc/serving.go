package rpc

import (
	"context"

	"google.golang.org/protobuf/types/known/durationpb"

	quoratev1 "quorate/proto/quorate/v1"
)

// defaultLevelChanges is how many changes of level a list has that says nothing of it.
const defaultLevelChanges = 64

type servingService struct {
	quoratev1.UnimplementedServingServiceServer
	server *Server
}

// ListServing returns whom the group lets advertise Healthy levels.
func (s *servingService) ListServing(ctx context.Context, request *quoratev1.ListServingRequest) (*quoratev1.ListServingResponse, error) {
	view, header, err := s.server.read(ctx, request.GetRead())
	if err != nil {
		return nil, err
	}
	return &quoratev1.ListServingResponse{Header: header, Serving: view.State.AllServing()}, nil
}

// GetRight says whether this member has the right to serve now.
func (s *servingService) GetRight(_ context.Context, request *quoratev1.GetRightRequest) (*quoratev1.GetRightResponse, error) {
	id, state := s.server.config.Node.ID(), s.server.config.Node.Local().State
	set, _, _ := state.Server(id)
	response := &quoratev1.GetRightResponse{
		Header: &quoratev1.ResponseHeader{Member: id, Revision: state.Revision(), Generation: state.CurrentGeneration().GetNumber()},
		Set:    set.GetId(),
	}
	if ask := s.server.config.Right; ask != nil && (request.GetSet() == "" || request.GetSet() == set.GetId()) {
		if right := ask(); right.Held {
			response.HeldFor = durationpb.New(right.For)
		}
	}
	return response, nil
}

// ListLevelChanges returns the recorded changes of level, newest first.
func (s *servingService) ListLevelChanges(ctx context.Context, request *quoratev1.ListLevelChangesRequest) (*quoratev1.ListLevelChangesResponse, error) {
	view, header, err := s.server.read(ctx, request.GetRead())
	if err != nil {
		return nil, err
	}
	limit := int(request.GetLimit())
	setDefault(&limit, defaultLevelChanges)
	return &quoratev1.ListLevelChangesResponse{Header: header, Changes: view.State.LevelChanges(request.GetServer(), limit)}, nil
}
