package node

import (
	"errors"
	"fmt"

	"google.golang.org/grpc"
)

// service is one that members offer each other beside the peer service.
type service struct {
	desc           *grpc.ServiceDesc
	implementation any
}

// RegisterService offers a further service on the raft port, before Start. Its methods pass their
// callers through Node.AnswerMember, and are called over Node.Bulk.
func (t *NetTransport) RegisterService(desc *grpc.ServiceDesc, implementation any) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.services = append(t.services, service{desc, implementation})
}

// Bulk returns a connection to another member for the services of RegisterService. It is not that
// of the peer service, so that no proposal or confirmation queues behind what it carries. It needs
// no leader, and doesn't wait until it is connected.
func (n *Node) Bulk(id string) (grpc.ClientConnInterface, error) {
	transport, ok := n.cfg.Transport.(*NetTransport)
	if !ok {
		return nil, errors.ErrUnsupported
	}
	s, ok := n.server(id)
	if !ok {
		return nil, fmt.Errorf("%q is no member of the group", id)
	}
	// It refuses a member that may call nobody, and makes room for one more.
	if _, err := n.peer(id, string(s.Address)); err != nil {
		return nil, err
	}
	p, err := transport.peer(id, string(s.Address))
	if err != nil {
		return nil, err
	}
	return p.bulk, nil
}

// MemberIDs returns the members of this one's latest configuration, in its order.
func (n *Node) MemberIDs() []string {
	var ids []string
	for _, s := range n.servers() {
		ids = append(ids, string(s.ID))
	}
	return ids
}
