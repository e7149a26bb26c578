package rpc

import (
	"context"
	"maps"
	"slices"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"quorate/fsm"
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

// ListLevelChanges returns the recorded changes of level and the silences, newest first.
func (s *servingService) ListLevelChanges(ctx context.Context, request *quoratev1.ListLevelChangesRequest) (*quoratev1.ListLevelChangesResponse, error) {
	since := request.GetSince()
	if since != nil && !since.IsValid() {
		return nil, invalid("since", "it is no time of the years 1 to 9999")
	}
	view, header, err := s.server.read(ctx, request.GetRead())
	if err != nil {
		return nil, err
	}
	limit := int(request.GetLimit())
	setDefault(&limit, defaultLevelChanges)
	whose := []string{fsm.WholeGroup}
	for _, m := range view.State.Members() {
		if request.GetServer() == "" || request.GetServer() == m.GetId() {
			whose = append(whose, m.GetId())
		}
	}
	over := func(t *timestamppb.Timestamp) bool {
		return since != nil && t != nil && t.AsTime().Before(since.AsTime())
	}
	// One more than the limit tells whether there are more.
	changes := slices.DeleteFunc(view.State.LevelChanges(request.GetServer(), limit+1), func(c *quoratev1.LevelChange) bool { return over(c.GetAt()) })
	silences := slices.DeleteFunc(view.State.Silences(limit+1, whose...), func(s *quoratev1.Silence) bool { return over(s.GetUntil()) })
	return &quoratev1.ListLevelChangesResponse{
		Header: header, Changes: changes[:min(len(changes), limit)], Silences: silences[:min(len(silences), limit)],
		KeptSince: view.State.KeptSince(whose...), More: max(len(changes), len(silences)) > limit,
	}, nil
}

// addSilences adds to the overview of a set what belongs to the history of its servers.
func addSilences(answer *quoratev1.GetOverviewResponse, state *fsm.State, servers map[string]bool, limit int) {
	whose := append(slices.Sorted(maps.Keys(servers)), fsm.WholeGroup)
	answer.Silences, answer.HistoryKeptSince = state.Silences(limit, whose...), state.KeptSince(whose...)
}
