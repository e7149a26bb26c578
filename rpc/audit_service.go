package rpc

import (
	"cmp"
	"context"

	quoratev1 "quorate/proto/quorate/v1"
)

// defaultAuditPage is how many audit records a page has unless the caller says otherwise.
const defaultAuditPage = 100

type auditService struct {
	quoratev1.UnimplementedAuditServiceServer
	server *Server
}

// ListAuditRecords returns a page of the audit trail.
func (a *auditService) ListAuditRecords(ctx context.Context, request *quoratev1.ListAuditRecordsRequest) (*quoratev1.ListAuditRecordsResponse, error) {
	if err := checkSpan(request.GetSince(), request.GetUntil()); err != nil {
		return nil, err
	}
	view, header, err := a.server.read(ctx, request.GetRead())
	if err != nil {
		return nil, err
	}
	// Otherwise the collector of another group would wait in silence until this one has caught up.
	if last := view.State.LastAuditID(); request.GetAfter() > last {
		return nil, invalid("after", "the trail ends at %d here: give the id of one of its records, or 0", last)
	}
	answer := &quoratev1.ListAuditRecordsResponse{Header: header, Missed: view.State.AuditMissed(request)}
	answer.Records, answer.More = view.State.AuditRecords(request, cmp.Or(int(request.GetPageSize()), defaultAuditPage))
	return answer, nil
}
