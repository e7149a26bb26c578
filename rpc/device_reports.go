package rpc

import (
	"context"

	"quorate/fsm"
	"quorate/node"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// unknownOutcome is the error of a call that failed after some of it had taken effect.
func unknownOutcome(op string, err error) error {
	return &node.Error{Op: op, Kind: node.UnknownOutcome, Err: err}
}

// report reduces reports to edges, by a linearizable read, and commits those. It returns when all of
// them hold, so a caller that waits for its answers sends no faster than the log takes. Edges that
// another call has made void are found again.
func (d *deviceService) report(ctx context.Context, adapter string, reports []fsm.Report) (*quoratev1.ResponseHeader, *quoratev1.ReportResult, error) {
	result := &quoratev1.ReportResult{}
	failed := func(err error) (*quoratev1.ResponseHeader, *quoratev1.ReportResult, error) {
		if result.Edges > 0 {
			err = unknownOutcome("report", err)
		}
		return nil, nil, err
	}
	for {
		view, header, err := d.server.read(ctx, nil)
		if err != nil {
			return failed(err)
		}
		edges, dropped, refusal := view.State.FindEdges(adapter, reports)
		if refusal != nil {
			return failed(refusal)
		}
		if result.Dropped = dropped; len(edges.GetIds()) == 0 {
			return header, result, nil
		}
		outcome, err := d.server.propose(ctx, "", &logv1.Command{Body: &logv1.Command_ReportEdges{ReportEdges: edges}})
		if err != nil {
			return failed(err)
		}
		applied := outcome.GetEdgesApplied().GetApplied()
		if result.Edges += applied; int(applied) == len(edges.GetIds()) {
			return d.server.headerAfter(outcome), result, nil
		}
	}
}

// ReportHeartbeats reports heartbeats as lost or restored.
func (d *deviceService) ReportHeartbeats(ctx context.Context, request *quoratev1.ReportHeartbeatsRequest) (*quoratev1.ReportHeartbeatsResponse, error) {
	reports := make([]fsm.Report, len(request.GetReports()))
	for i, r := range request.GetReports() {
		if reports[i] = (fsm.Report{ID: r.GetId(), Edge: logv1.Edge_EDGE_RESTORED, Birth: r.GetBirth()}); r.GetLost() {
			reports[i].Edge, reports[i].Age = logv1.Edge_EDGE_LOST, r.GetAge().AsDuration()
		}
	}
	header, result, err := d.report(ctx, request.GetAdapter(), reports)
	if err != nil {
		return nil, err
	}
	return &quoratev1.ReportHeartbeatsResponse{Header: header, Result: result}, nil
}

// ReportLevels sets levels at once.
func (d *deviceService) ReportLevels(ctx context.Context, request *quoratev1.ReportLevelsRequest) (*quoratev1.ReportLevelsResponse, error) {
	reports := make([]fsm.Report, len(request.GetReports()))
	for i, r := range request.GetReports() {
		// What is no level stays unspecified, and is refused.
		if reports[i] = (fsm.Report{ID: r.GetId(), Birth: r.GetBirth()}); r.GetLevel() <= quoratev1.TrustLevel_TRUST_LEVEL_COMPLETE {
			reports[i].Edge = logv1.Edge(r.GetLevel())
		}
	}
	header, result, err := d.report(ctx, request.GetAdapter(), reports)
	if err != nil {
		return nil, err
	}
	return &quoratev1.ReportLevelsResponse{Header: header, Result: result}, nil
}

// ConfirmDevices compares an adapter's untrusted devices with the group's.
func (d *deviceService) ConfirmDevices(ctx context.Context, request *quoratev1.ConfirmDevicesRequest) (*quoratev1.ConfirmDevicesResponse, error) {
	view, _, err := d.server.read(ctx, nil)
	if err != nil {
		return nil, err
	}
	count, digest, refusal := view.State.Untrusted(request.GetAdapter())
	if refusal != nil {
		return nil, refusal
	}
	outcome, err := d.server.propose(ctx, "", &logv1.Command{Body: &logv1.Command_ConfirmDevices{ConfirmDevices: &logv1.ConfirmDevices{
		Adapter: request.GetAdapter(), Differs: count != request.GetUntrusted() || digest != request.GetDigest(),
	}}})
	if err != nil {
		return nil, err
	}
	return &quoratev1.ConfirmDevicesResponse{Header: d.server.headerAfter(outcome), Audit: outcome.GetAdapter().GetAudit()}, nil
}

// AnswerAudit assesses all devices of an adapter.
func (d *deviceService) AnswerAudit(ctx context.Context, request *quoratev1.AnswerAuditRequest) (*quoratev1.AnswerAuditResponse, error) {
	outcome, err := d.server.propose(ctx, "", &logv1.Command{Body: &logv1.Command_AnswerAudit{AnswerAudit: &logv1.AnswerAudit{
		Adapter: request.GetAdapter(), Audit: request.GetAudit(), Exceptions: request.GetExceptions(),
	}}})
	if err != nil {
		return nil, err
	}
	return &quoratev1.AnswerAuditResponse{Header: d.server.headerAfter(outcome), Adapter: outcome.GetAdapter()}, nil
}
