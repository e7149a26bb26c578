package rpc

import (
	"context"
	"strings"

	"golang.org/x/text/unicode/norm"
	"google.golang.org/protobuf/proto"

	"quorate/fsm"
	"quorate/origins"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// maxListedPins is the most pins on a page, and how many a list has that says nothing of it.
const maxListedPins = 1000

type originService struct {
	quoratev1.UnimplementedOriginServiceServer
	server *Server
}

// composedOrigin returns an origin with its place in NFC, in which the tree compares names. The state
// machine can't do that: the tables change between versions.
func composedOrigin(o *quoratev1.Origin) *quoratev1.Origin {
	if place := norm.NFC.String(o.GetPlace()); place != o.GetPlace() {
		o = proto.CloneOf(o)
		o.Place = place
	}
	return o
}

// composedTopology is composedOrigin for the origins and subtrees of a draft.
func composedTopology(t *quoratev1.Topology) *quoratev1.Topology {
	t = proto.CloneOf(t)
	for i, o := range t.GetOrigins() {
		t.Origins[i] = composedOrigin(o)
	}
	for _, s := range t.GetSubtrees() {
		s.Path = norm.NFC.String(s.GetPath())
	}
	return t
}

// withoutWrongOrigins returns what may be recorded of a request with an origin or source that is not
// valid, as that may be for a password in it. Of other requests it returns nil.
func withoutWrongOrigins(m proto.Message) proto.Message {
	switch r := m.(type) {
	case *quoratev1.RegisterOriginRequest:
		if fsm.CheckOrigin(r.GetOrigin()) != nil {
			return &quoratev1.RegisterOriginRequest{RequestId: r.GetRequestId()}
		}
	case *quoratev1.UpdateOriginRequest:
		if fsm.CheckOrigin(r.GetOrigin()) != nil {
			return &quoratev1.UpdateOriginRequest{RequestId: r.GetRequestId(), ExpectedRevision: r.GetExpectedRevision()}
		}
	case *quoratev1.PublishTopologyRequest:
		if fsm.CheckDeclarations(r.GetTopology()) != nil || fsm.CheckSources(r.GetTopology()) != nil {
			r = proto.CloneOf(r)
			r.Topology.Origins = nil
			for _, set := range r.GetTopology().GetSets() {
				set.Sources = nil
			}
			return r
		}
	}
	return nil
}

// change proposes a command whose answer is a header.
func (o *originService) change(ctx context.Context, requestID string, c *logv1.Command) (*quoratev1.ResponseHeader, error) {
	outcome, err := o.server.propose(ctx, requestID, c)
	if err != nil {
		return nil, err
	}
	return o.server.headerAfter(outcome), nil
}

// RegisterOrigin adds an origin.
func (o *originService) RegisterOrigin(ctx context.Context, request *quoratev1.RegisterOriginRequest) (*quoratev1.RegisterOriginResponse, error) {
	origin := composedOrigin(request.GetOrigin())
	if refusal := fsm.CheckOrigin(origin); refusal != nil {
		return nil, refusal
	}
	header, err := o.change(ctx, request.GetRequestId(), &logv1.Command{Body: &logv1.Command_RegisterOrigin{
		RegisterOrigin: &logv1.RegisterOrigin{Origin: origin},
	}})
	if err != nil {
		return nil, err
	}
	return &quoratev1.RegisterOriginResponse{Header: header}, nil
}

// UpdateOrigin replaces the settings of an origin.
func (o *originService) UpdateOrigin(ctx context.Context, request *quoratev1.UpdateOriginRequest) (*quoratev1.UpdateOriginResponse, error) {
	origin := composedOrigin(request.GetOrigin())
	if refusal := fsm.CheckOrigin(origin); refusal != nil {
		return nil, refusal
	}
	header, err := o.change(ctx, request.GetRequestId(), &logv1.Command{Body: &logv1.Command_UpdateOrigin{
		UpdateOrigin: &logv1.UpdateOrigin{Origin: origin, ExpectedRevision: request.GetExpectedRevision()},
	}})
	if err != nil {
		return nil, err
	}
	return &quoratev1.UpdateOriginResponse{Header: header}, nil
}

// SetOriginEnabled takes an origin out of the tree, or back into it.
func (o *originService) SetOriginEnabled(ctx context.Context, request *quoratev1.SetOriginEnabledRequest) (*quoratev1.SetOriginEnabledResponse, error) {
	header, err := o.change(ctx, request.GetRequestId(), &logv1.Command{Body: &logv1.Command_SetOriginEnabled{
		SetOriginEnabled: &logv1.SetOriginEnabled{Id: request.GetId(), Enabled: request.GetEnabled()},
	}})
	if err != nil {
		return nil, err
	}
	return &quoratev1.SetOriginEnabledResponse{Header: header}, nil
}

// UnregisterOrigin removes an origin.
func (o *originService) UnregisterOrigin(ctx context.Context, request *quoratev1.UnregisterOriginRequest) (*quoratev1.UnregisterOriginResponse, error) {
	header, err := o.change(ctx, request.GetRequestId(), &logv1.Command{Body: &logv1.Command_UnregisterOrigin{
		UnregisterOrigin: &logv1.UnregisterOrigin{Id: request.GetId()},
	}})
	if err != nil {
		return nil, err
	}
	return &quoratev1.UnregisterOriginResponse{Header: header}, nil
}

// GetOrigin returns one origin.
func (o *originService) GetOrigin(ctx context.Context, request *quoratev1.GetOriginRequest) (*quoratev1.GetOriginResponse, error) {
	view, header, err := o.server.read(ctx, request.GetRead())
	if err != nil {
		return nil, err
	}
	origin, ok := view.State.Origin(request.GetId())
	if !ok {
		return nil, fsm.UnknownOrigin("id", request.GetId())
	}
	return &quoratev1.GetOriginResponse{Header: header, Origin: origin}, nil
}

// ListOrigins returns all origins and subtrees; fsm.MaxRegistryBytes bounds the answer.
func (o *originService) ListOrigins(ctx context.Context, request *quoratev1.ListOriginsRequest) (*quoratev1.ListOriginsResponse, error) {
	view, header, err := o.server.read(ctx, request.GetRead())
	if err != nil {
		return nil, err
	}
	return &quoratev1.ListOriginsResponse{Header: header, Origins: view.State.Origins(), Subtrees: view.State.Subtrees()}, nil
}

// PinFile sets the digest of a path, or removes it.
func (o *originService) PinFile(ctx context.Context, request *quoratev1.PinFileRequest) (*quoratev1.PinFileResponse, error) {
	path := norm.NFC.String(request.GetPath())
	header, err := o.change(ctx, request.GetRequestId(), &logv1.Command{Body: &logv1.Command_PinFile{PinFile: &logv1.PinFile{
		Pin: &quoratev1.Pin{Path: path, Sha256: strings.ToLower(request.GetSha256())},
		Key: origins.PinKey(path),
	}}})
	if err != nil {
		return nil, err
	}
	return &quoratev1.PinFileResponse{Header: header}, nil
}

// ListPins returns a page of the pins, by their paths without case. The token is where the next begins.
func (o *originService) ListPins(ctx context.Context, request *quoratev1.ListPinsRequest) (*quoratev1.ListPinsResponse, error) {
	if token := request.GetPageToken(); token != "" && token[0] != '/' {
		return nil, invalid("page_token", "give the next_page_token of the page before, or nothing")
	}
	view, header, err := o.server.read(ctx, request.GetRead())
	if err != nil {
		return nil, err
	}
	size := int(min(request.GetPageSize(), maxListedPins))
	setDefault(&size, maxListedPins)
	page, bytes := &quoratev1.ListPinsResponse{Header: header}, 0
	for key, pin := range view.State.Pins(request.GetPageToken()) {
		bytes += proto.Size(pin)
		if n := len(page.Pins); n == size || n > 0 && bytes > o.server.config.Limits.MaxPageBytes {
			page.NextPageToken = key
			break
		}
		page.Pins = append(page.Pins, pin)
	}
	return page, nil
}
