package rpc

import (
	"context"

	"quorate/fsm"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

type accessService struct {
	quoratev1.UnimplementedAccessServiceServer
	server *Server
}

// RevokeAccess takes somebody's access away.
func (a *accessService) RevokeAccess(ctx context.Context, request *quoratev1.RevokeAccessRequest) (*quoratev1.RevokeAccessResponse, error) {
	if refusal := fsm.CheckSubject(request.GetSubject()); refusal != nil {
		return nil, refusal
	}
	if err := a.server.prepareRevocation(ctx, request.GetSubject(), request.GetForce()); err != nil {
		return nil, err
	}
	outcome, err := a.server.propose(ctx, request.GetRequestId(), &logv1.Command{Body: &logv1.Command_RevokeAccess{
		RevokeAccess: &logv1.RevokeAccess{Subject: request.GetSubject(), Reason: request.GetReason()},
	}})
	if err != nil {
		return nil, err
	}
	return &quoratev1.RevokeAccessResponse{Header: a.server.headerAfter(outcome)}, nil
}

// RestoreAccess undoes a revocation.
func (a *accessService) RestoreAccess(ctx context.Context, request *quoratev1.RestoreAccessRequest) (*quoratev1.RestoreAccessResponse, error) {
	outcome, err := a.server.propose(ctx, request.GetRequestId(), &logv1.Command{Body: &logv1.Command_RestoreAccess{
		RestoreAccess: &logv1.RestoreAccess{Subject: request.GetSubject()},
	}})
	if err != nil {
		return nil, err
	}
	return &quoratev1.RestoreAccessResponse{Header: a.server.headerAfter(outcome)}, nil
}

// ListRevocations returns all revocations.
func (a *accessService) ListRevocations(ctx context.Context, request *quoratev1.ListRevocationsRequest) (*quoratev1.ListRevocationsResponse, error) {
	view, header, err := a.server.read(ctx, request.GetRead())
	if err != nil {
		return nil, err
	}
	return &quoratev1.ListRevocationsResponse{Header: header, Revocations: view.State.Revocations().All()}, nil
}
