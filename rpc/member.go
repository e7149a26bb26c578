package rpc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"

	"quorate/loopback"
	"quorate/node"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
)

type memberService struct {
	quoratev1.UnimplementedMemberServiceServer
	server *Server
}

// ListMembers returns every member with what it says of itself. The read options say of which state the list of members
// is; what each one says of itself is always of now. With local consistency it answers without a leader too.
func (m *memberService) ListMembers(ctx context.Context, request *quoratev1.ListMembersRequest) (*quoratev1.ListMembersResponse, error) {
	_, header, err := m.server.read(ctx, request.GetRead())
	if err != nil {
		return nil, err
	}
	members, err := m.server.config.Node.Members(ctx)
	if err != nil {
		return nil, err
	}
	if callerFrom(ctx).role == pki.RoleProxy {
		members = whereToAsk(members)
	}
	return &quoratev1.ListMembersResponse{Header: header, Members: members}, nil
}

// whereToAsk returns what a client needs of the members to find them and their leader.
func whereToAsk(members []*quoratev1.Member) []*quoratev1.Member {
	brief := make([]*quoratev1.Member, len(members))
	for i, m := range members {
		brief[i] = &quoratev1.Member{Id: m.GetId(), Leader: m.GetLeader(), GrpcAddress: m.GetGrpcAddress()}
	}
	return brief
}

// TransferLeadership hands the Raft leadership to a voter.
func (m *memberService) TransferLeadership(ctx context.Context, request *quoratev1.TransferLeadershipRequest) (*quoratev1.TransferLeadershipResponse, error) {
	leader, err := m.server.config.Node.TransferLeadership(ctx, request.GetTo())
	if err != nil {
		return nil, err
	}
	return &quoratev1.TransferLeadershipResponse{Header: m.header(), Leader: leader}, nil
}

// InitGroup founds a group.
func (m *memberService) InitGroup(ctx context.Context, request *quoratev1.InitGroupRequest) (*quoratev1.InitGroupResponse, error) {
	var voters []node.BootstrapMember
	for i, v := range request.GetVoters() {
		if err := m.checkAddress(fmt.Sprintf("voters[%d].raft_address", i), v.GetRaftAddress()); err != nil {
			return nil, err
		}
		voters = append(voters, node.BootstrapMember{ID: v.GetId(), RaftAddress: v.GetRaftAddress()})
	}
	id, err := m.server.config.Node.InitGroup(ctx, voters)
	if err != nil {
		return nil, wrongField("voters", "", err)
	}
	return &quoratev1.InitGroupResponse{Header: m.header(), GroupId: id}, nil
}

// AddLearner adds a member without a vote, or gives a known one a new address.
func (m *memberService) AddLearner(ctx context.Context, request *quoratev1.AddLearnerRequest) (*quoratev1.AddLearnerResponse, error) {
	if err := m.checkAddress("raft_address", request.GetRaftAddress()); err != nil {
		return nil, err
	}
	if err := m.server.config.Node.AddLearner(ctx, request.GetId(), request.GetRaftAddress()); err != nil {
		return nil, m.wrongLearner(request.GetId(), request.GetRaftAddress(), err)
	}
	answer := &quoratev1.AddLearnerResponse{Header: m.header(), Suffrage: quoratev1.Suffrage_SUFFRAGE_LEARNER}
	if known, _ := m.server.config.Node.Local().State.Member(request.GetId()); known.GetVoter() {
		answer.Suffrage = quoratev1.Suffrage_SUFFRAGE_VOTER
	}
	return answer, nil
}

// ReplaceMember makes a member that lost its disk a learner.
func (m *memberService) ReplaceMember(ctx context.Context, request *quoratev1.ReplaceMemberRequest) (*quoratev1.ReplaceMemberResponse, error) {
	if err := m.checkAddress("raft_address", request.GetRaftAddress()); err != nil && request.GetRaftAddress() != "" {
		return nil, err
	}
	if err := m.server.config.Node.Replace(ctx, request.GetId(), request.GetRaftAddress()); err != nil {
		return nil, m.wrongLearner(request.GetId(), request.GetRaftAddress(), err)
	}
	return &quoratev1.ReplaceMemberResponse{Header: m.header()}, nil
}

func (m *memberService) checkAddress(field, address string) error {
	host, port, err := net.SplitHostPort(address)
	if err != nil || host == "" {
		return invalid(field, "%q is not HOST:PORT", address)
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return invalid(field, "%q has no port from 1 to 65535", address)
	}
	if m.server.dev() && !loopback.Is(address) {
		return invalid(field, "%q is not loopback, and this group runs in dev: use 127.0.0.1, or give all members certificates", address)
	}
	return nil
}

// wrongLearner names the field of a learner that was refused. The leader judges by Raft's configuration and says no field, so
// that it is looked for here, afterwards: a state that lags behind may then name the wrong one, but refuses nothing.
func (m *memberService) wrongLearner(id, address string, err error) error {
	for _, known := range m.server.config.Node.Local().State.Members() {
		if address != "" && known.GetRaftAddress() == address && known.GetId() != id {
			return wrongField("raft_address", fmt.Sprintf("%s is that of %s", address, known.GetId()), err)
		}
	}
	return wrongField("id", "", err)
}

// wrongField gives an argument that the group found invalid the name of its field, and leaves other failures as they are.
func wrongField(field, message string, err error) error {
	var failed *node.Error
	if !errors.As(err, &failed) || failed.Kind != node.Invalid {
		return err
	}
	if message == "" && failed.Err != nil {
		message = failed.Err.Error()
	}
	return invalid(field, "%s", cmp.Or(message, failed.Error()))
}

// PromoteMember gives a learner a vote.
func (m *memberService) PromoteMember(ctx context.Context, request *quoratev1.PromoteMemberRequest) (*quoratev1.PromoteMemberResponse, error) {
	if err := m.server.config.Node.Promote(ctx, request.GetId()); err != nil {
		return nil, wrongField("id", "", err)
	}
	return &quoratev1.PromoteMemberResponse{Header: m.header()}, nil
}

// RemoveMember takes a member out of the group.
func (m *memberService) RemoveMember(ctx context.Context, request *quoratev1.RemoveMemberRequest) (*quoratev1.RemoveMemberResponse, error) {
	if err := m.server.config.Node.Remove(ctx, request.GetId()); err != nil {
		return nil, wrongField("id", "", err)
	}
	return &quoratev1.RemoveMemberResponse{Header: m.header()}, nil
}

// header is that of an answer which isn't from the replicated state: the member's own, as it is.
func (m *memberService) header() *quoratev1.ResponseHeader {
	return headerOf(m.server.config.Node.Local())
}
