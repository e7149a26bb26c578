package client

import (
	"context"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	quoratev1 "quorate/proto/quorate/v1"
)

func (m *fakeMember) StatFile(ctx context.Context, r *quoratev1.StatFileRequest) (*quoratev1.StatFileResponse, error) {
	return &quoratev1.StatFileResponse{Header: m.header()}, m.call(ctx, "StatFile", r.GetPath())
}

func (m *fakeMember) GetOrigin(ctx context.Context, r *quoratev1.GetOriginRequest) (*quoratev1.GetOriginResponse, error) {
	return &quoratev1.GetOriginResponse{Header: m.header()}, m.call(ctx, "GetOrigin", r.GetId())
}

func (m *fakeMember) PublishTopology(ctx context.Context, r *quoratev1.PublishTopologyRequest) (*quoratev1.PublishTopologyResponse, error) {
	return &quoratev1.PublishTopologyResponse{Header: m.header()}, m.call(ctx, "PublishTopology", r.GetRequestId())
}

func TestEachMemberIsAskedOnceForAFile(t *testing.T) {
	for _, reason := range []string{ReasonOriginsUnavailable, ReasonAbsenceNotProven} {
		group := fakeGroup(t, 3)
		down := always("StatFile", refusal(codes.Unavailable, reason, "nas does not answer", nil))
		for _, m := range group {
			m.set(func() { m.answer = down })
		}
		c := openOn(t, group, nil)
		_, err := c.Files().StatFile(t.Context(), &quoratev1.StatFileRequest{Path: "/a"})
		if ReasonOf(err) != reason || AsError(err).OutcomeUnknown {
			t.Errorf("%v, want %s", err, reason)
		}
		for i, m := range group {
			if asked, failures := len(m.calls("StatFile")), c.Endpoints()[i].Failures; asked != 1 || failures != 0 {
				t.Errorf("%s was asked %d times, and has %d failures", m.id, asked, failures)
			}
		}

		group[1].set(func() { group[1].answer = always("StatFile", broken) })
		group[2].set(func() { group[2].answer = nil })
		answer, err := c.Files().StatFile(t.Context(), &quoratev1.StatFileRequest{Path: "/a"})
		if answer.GetHeader().GetMember() != "m3" {
			t.Errorf("with a copy at m3: %v, %v", answer, err)
		}
	}
}

func TestOldMemberGetsNoDraftWithOrigins(t *testing.T) {
	group := fakeGroup(t, 1)
	m, c := group[0], openOn(t, group, nil)
	publish := func(topology *quoratev1.Topology) error {
		_, err := c.Topology().PublishTopology(t.Context(), &quoratev1.PublishTopologyRequest{Topology: topology})
		return err
	}
	draft := &quoratev1.Topology{Subtrees: []*quoratev1.Subtree{{Path: "/a"}}}
	m.set(func() { m.answer = always("GetOrigin", status.Error(codes.Unimplemented, "unknown service")) })
	if err := publish(draft); ReasonOf(err) != ReasonNotYetSupported || len(m.calls("PublishTopology")) != 0 {
		t.Errorf("%v, and it was sent %d times", err, len(m.calls("PublishTopology")))
	}
	if err := publish(&quoratev1.Topology{}); err != nil {
		t.Errorf("a draft without origins: %v", err)
	}
	m.set(func() { m.answer = always("GetOrigin", refusal(codes.NotFound, ReasonUnknownOrigin, "none", nil)) })
	if err := publish(draft); err != nil {
		t.Errorf("at a member that knows origins: %v", err)
	}
}
