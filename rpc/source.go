package rpc

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"quorate/fsm"
	"quorate/gateway"
	quoratev1 "quorate/proto/quorate/v1"
)

// ReasonSourceUnavailable says that a server does not answer, or can't read the source.
const ReasonSourceUnavailable = "SOURCE_UNAVAILABLE"

// sourceService shows the sources. But for ListSources it goes by this member's state, so that it
// needs no leader.
type sourceService struct {
	quoratev1.UnimplementedSourceServiceServer
	server *Server
}

var errNoSources = newStatus(failure{code: codes.Unimplemented, reason: ReasonSourceUnavailable}, "this member has no gateway", nil).Err()

func sourceError(err error) error {
	failed, ok := errors.AsType[*gateway.InspectError](err)
	switch {
	case !ok:
		return err
	case failed.Field != "":
		return invalid(failed.Field, "%s", failed.Message)
	}
	return newStatus(failure{code: codes.FailedPrecondition, reason: ReasonSourceUnavailable}, failed.Message, nil).Err()
}

// setsWith returns the sets that have sources. If an id is not empty, only that set, or that source.
func (s *sourceService) setsWith(state *fsm.State, setID, sourceID string) (sets []*quoratev1.RedundantSet, _ error) {
	topology := state.CurrentGeneration().GetTopology()
	if setID != "" && fsm.FindSet(topology, setID) == nil {
		return nil, fsm.UnknownSet(setID)
	}
	for _, set := range topology.GetSets() {
		sources := slices.DeleteFunc(slices.Clone(set.GetSources()), func(o *quoratev1.Source) bool { return sourceID != "" && o.GetId() != sourceID })
		if len(sources) > 0 && (setID == "" || set.GetId() == setID) {
			sets = append(sets, &quoratev1.RedundantSet{Id: set.GetId(), Servers: set.GetServers(), Sources: sources})
		}
	}
	switch {
	case sourceID != "" && len(sets) == 0:
		return nil, fsm.UnknownSource(setID, sourceID)
	case s.server.config.Sources == nil:
		return nil, errNoSources
	}
	return sets, nil
}

// ListSources asks the servers of the sets.
func (s *sourceService) ListSources(ctx context.Context, request *quoratev1.ListSourcesRequest) (*quoratev1.ListSourcesResponse, error) {
	view, header, err := s.server.read(ctx, request.GetRead())
	if err != nil {
		return nil, err
	}
	sets, err := s.setsWith(view.State, request.GetSet(), "")
	if err != nil {
		return nil, err
	}
	return &quoratev1.ListSourcesResponse{
		Header: header, Sources: s.server.config.Sources.List(ctx, sets, false), Namespaces: view.State.Namespaces(),
	}, nil
}

// CheckSources has the servers ask their sources.
func (s *sourceService) CheckSources(ctx context.Context, request *quoratev1.CheckSourcesRequest) (*quoratev1.CheckSourcesResponse, error) {
	view := s.server.config.Node.Local()
	sets, err := s.setsWith(view.State, request.GetSet(), request.GetSource())
	if err != nil {
		return nil, err
	}
	return &quoratev1.CheckSourcesResponse{Header: headerOf(view), Sources: s.server.config.Sources.List(ctx, sets, true)}, nil
}

// BrowseTags asks one server.
func (s *sourceService) BrowseTags(ctx context.Context, request *quoratev1.BrowseTagsRequest) (*quoratev1.BrowseTagsResponse, error) {
	view := s.server.config.Node.Local()
	if s.server.config.Sources == nil {
		return nil, errNoSources
	}
	if _, _, ok := view.State.Server(request.GetServer()); !ok && request.GetServer() != "" {
		return nil, invalid("server", "%q is no server of the current topology", request.GetServer())
	}
	page, err := s.server.config.Sources.Tags(ctx, request)
	if err != nil {
		return nil, sourceError(err)
	}
	page.Header = headerOf(view)
	return page, nil
}

// DiffSource connects only to URLs that the topology gives the server which does so.
func (s *sourceService) DiffSource(ctx context.Context, request *quoratev1.DiffSourceRequest) (*quoratev1.DiffSourceResponse, error) {
	view := s.server.config.Node.Local()
	sets, err := s.setsWith(view.State, request.GetSet(), request.GetSource())
	if err != nil {
		return nil, err
	}
	if len(sets) > 1 {
		return nil, invalid("set", "sets %s and %s both have such a source: name one", sets[0].GetId(), sets[1].GetId())
	}
	a, b := request.GetA(), request.GetB()
	if a == "" && b == "" {
		if a, b = usualSides(sets[0]); b == "" {
			return nil, invalid("source", "all servers have one and the same URL of it: there is nothing to compare")
		}
	}
	first, err := viewOf("a", sets[0], a)
	if err != nil {
		return nil, err
	}
	second, err := viewOf("b", sets[0], b)
	if err != nil {
		return nil, err
	}
	diff, err := s.server.config.Sources.Diff(ctx, first, second, request.GetNode())
	if err != nil {
		return nil, sourceError(err)
	}
	diff.Header = headerOf(view)
	return diff, nil
}

// usualSides returns two servers that have other URLs of a set's only source, or else two URLs.
func usualSides(set *quoratev1.RedundantSet) (a, b string) {
	source, first := set.GetSources()[0], set.GetServers()[0].GetMember()
	urls := gateway.URLsOf(source, first)
	for _, server := range set.GetServers() {
		if !slices.Equal(gateway.URLsOf(source, server.GetMember()), urls) {
			return first, server.GetMember()
		}
	}
	if len(urls) < 2 {
		return "", ""
	}
	return urls[0], urls[1]
}

// viewOf returns the view that a server has of a set's only source, or that one has at a URL.
func viewOf(field string, set *quoratev1.RedundantSet, side string) (gateway.View, error) {
	source := set.GetSources()[0]
	for _, server := range set.GetServers() {
		view := gateway.View{Member: server.GetMember(), Set: set.GetId(), Source: source}
		if side == view.Member {
			return view, nil
		}
		if slices.Contains(gateway.URLsOf(source, view.Member), side) {
			view.Source = proto.CloneOf(source)
			view.Source.Urls, view.Source.Members = []string{side}, nil
			return view, nil
		}
	}
	return gateway.View{}, invalid(field, "give a server of set %s, or a URL that source %s has in the topology", set.GetId(), source.GetId())
}

// planShare is the part of the time up to a deadline that is kept for the answer: one in so many.
const planShare = 8

// PlanSources compares, server by server, the sources that it has with those that it would have.
func (s *sourceService) PlanSources(ctx context.Context, request *quoratev1.PlanSourcesRequest) (*quoratev1.PlanSourcesResponse, error) {
	view, header, err := s.server.read(ctx, nil)
	if err != nil {
		return nil, err
	}
	draft, refusal := fsm.ValidateTopology(view.State, composedTopology(request.GetTopology()))
	if refusal != nil {
		return nil, refusal
	}
	if s.server.config.Sources == nil {
		return nil, errNoSources
	}
	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(deadline)-time.Until(deadline)/planShare)
		defer cancel()
	}
	changes := changedViews(view.State, draft)
	response := &quoratev1.PlanSourcesResponse{Header: header, Sources: make([]*quoratev1.PlannedSource, len(changes))}
	var asking sync.WaitGroup
	for i, change := range changes {
		asking.Go(func() { response.Sources[i] = s.server.config.Sources.Plan(ctx, change[0], change[1]) })
	}
	asking.Wait()
	return response, nil
}

// changedViews returns each source of each server of a draft, now and then, where these differ.
func changedViews(state *fsm.State, draft *quoratev1.Topology) (changes [][2]gateway.View) {
	for _, set := range draft.GetSets() {
		for _, server := range set.GetServers() {
			member := server.GetMember()
			was, _, _ := state.Server(member)
			add := func(before, after *quoratev1.Source) {
				changes = append(changes, [2]gateway.View{
					{Member: member, Set: was.GetId(), Source: before}, {Member: member, Set: set.GetId(), Source: after},
				})
			}
			for _, source := range set.GetSources() {
				if before := fsm.FindSource(was, source.GetId()); !proto.Equal(before, source) {
					add(before, source)
				}
			}
			for _, source := range was.GetSources() {
				if fsm.FindSource(set, source.GetId()) == nil {
					add(source, nil)
				}
			}
		}
	}
	return changes
}
