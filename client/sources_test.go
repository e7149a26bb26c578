package client

import (
	"context"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	quoratev1 "quorate/proto/quorate/v1"
)

func (m *fakeMember) ListSources(ctx context.Context, r *quoratev1.ListSourcesRequest) (*quoratev1.ListSourcesResponse, error) {
	return &quoratev1.ListSourcesResponse{Header: m.header()}, m.call(ctx, "ListSources", r.GetSet())
}

func TestOldMemberGetsNoDraftWithSources(t *testing.T) {
	group := fakeGroup(t, 1)
	m, c := group[0], openOn(t, group, nil)
	publish := func(sources ...*quoratev1.Source) error {
		draft := &quoratev1.Topology{Sets: []*quoratev1.RedundantSet{{Sources: sources}}}
		_, err := c.Topology().PublishTopology(t.Context(), &quoratev1.PublishTopologyRequest{Topology: draft})
		return err
	}
	m.set(func() { m.answer = always("ListSources", status.Error(codes.Unimplemented, "unknown service")) })
	if err := publish(&quoratev1.Source{}); ReasonOf(err) != ReasonNotYetSupported || len(m.calls("PublishTopology")) != 0 {
		t.Errorf("%v, and it was sent %d times", err, len(m.calls("PublishTopology")))
	}
	if err := publish(); err != nil {
		t.Errorf("a draft without sources: %v", err)
	}
	m.set(func() { m.answer = always("ListSources", status.Error(codes.NotFound, "no such set")) })
	if err := publish(&quoratev1.Source{}); err != nil {
		t.Errorf("at a member that knows sources: %v", err)
	}
}
