package rpc

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"quorate/fsm"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// TrustReaders are the OPC UA endpoint's own parsers, so that the group takes nothing that its
// members can't use. Their errors go to the caller, and quote no hash.
type TrustReaders struct {
	// Item says why bytes are not one certificate, or one revocation list, as their kind has it.
	Item func(*quoratev1.TrustItem) error
	// Login says what is wrong with a name or a hash.
	Login func(*quoratev1.Login) error
}

type trustService struct {
	quoratev1.UnimplementedTrustServiceServer
	server *Server
}

// ChangeTrust removes and adds certificates, revocation lists and users.
func (t *trustService) ChangeTrust(ctx context.Context, request *quoratev1.ChangeTrustRequest) (*quoratev1.ChangeTrustResponse, error) {
	readers := t.server.config.Trust
	if readers == nil {
		return t.UnimplementedTrustServiceServer.ChangeTrust(ctx, request)
	}
	change := &logv1.ChangeTrust{
		PutItems: request.GetPutItems(), RemoveItems: request.GetRemoveItems(),
		PutLogins: request.GetPutLogins(), RemoveUsers: request.GetRemoveUsers(),
	}
	// What is refused stays in the log all the same, and may be a password in place of its hash.
	if refusal := fsm.CheckTrustChange(change); refusal != nil {
		return nil, refusal
	}
	for i, item := range change.GetPutItems() {
		if err := readers.Item(item); err != nil {
			return nil, invalid(fmt.Sprintf("put_items[%d].der", i), "%v", err)
		}
	}
	for i, login := range change.GetPutLogins() {
		if err := readers.Login(login); err != nil {
			return nil, invalid(fmt.Sprintf("put_logins[%d]", i), "%v", err)
		}
	}
	outcome, err := t.server.propose(ctx, request.GetRequestId(), &logv1.Command{Body: &logv1.Command_ChangeTrust{ChangeTrust: change}})
	if err != nil {
		return nil, err
	}
	return &quoratev1.ChangeTrustResponse{Header: t.server.headerAfter(outcome)}, nil
}

// ListTrust returns the group's certificates, revocation lists and users.
func (t *trustService) ListTrust(ctx context.Context, request *quoratev1.ListTrustRequest) (*quoratev1.ListTrustResponse, error) {
	view, header, err := t.server.read(ctx, request.GetRead())
	if err != nil {
		return nil, err
	}
	answer := &quoratev1.ListTrustResponse{Header: header, Items: view.State.TrustItems()}
	for _, login := range view.State.Logins() {
		answer.Logins = append(answer.Logins, fsm.ListedLogin(login))
	}
	slices.SortFunc(answer.Logins, func(a, b *quoratev1.ListedLogin) int {
		return cmp.Or(cmp.Compare(a.GetName(), b.GetName()), cmp.Compare(a.GetFingerprint(), b.GetFingerprint()))
	})
	return answer, nil
}
