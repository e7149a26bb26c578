package rpc

import (
	"context"

	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

type adapterService struct {
	quoratev1.UnimplementedAdapterServiceServer
	server *Server
}

// PutAdapter adds an adapter, or replaces its settings.
func (a *adapterService) PutAdapter(ctx context.Context, request *quoratev1.PutAdapterRequest) (*quoratev1.PutAdapterResponse, error) {
	settings := request.GetSettings()
	for _, u := range []struct{ field, url string }{{"settings.health_url", settings.GetHealthUrl()}, {"settings.audit_url", settings.GetAuditUrl()}} {
		if allow := a.server.config.AllowAdapterURL; u.url != "" && allow != nil {
			if err := allow(u.url); err != nil {
				return nil, invalid(u.field, "%v", err)
			}
		}
	}
	outcome, err := a.server.propose(ctx, request.GetRequestId(), &logv1.Command{Body: &logv1.Command_PutAdapter{
		PutAdapter: &logv1.PutAdapter{Adapter: request.GetAdapter(), Settings: settings},
	}})
	if err != nil {
		return nil, err
	}
	return &quoratev1.PutAdapterResponse{Header: a.server.headerAfter(outcome), Adapter: outcome.GetAdapter()}, nil
}

// RemoveAdapter removes an adapter with all its devices.
func (a *adapterService) RemoveAdapter(ctx context.Context, request *quoratev1.RemoveAdapterRequest) (*quoratev1.RemoveAdapterResponse, error) {
	outcome, err := a.server.propose(ctx, request.GetRequestId(), &logv1.Command{Body: &logv1.Command_RemoveAdapter{
		RemoveAdapter: &logv1.RemoveAdapter{Adapter: request.GetAdapter()},
	}})
	if err != nil {
		return nil, err
	}
	return &quoratev1.RemoveAdapterResponse{Header: a.server.headerAfter(outcome), Adapter: outcome.GetAdapter()}, nil
}

// RequestAudit asks an adapter to assess all its devices.
func (a *adapterService) RequestAudit(ctx context.Context, request *quoratev1.RequestAuditRequest) (*quoratev1.RequestAuditResponse, error) {
	outcome, err := a.server.propose(ctx, request.GetRequestId(), &logv1.Command{Body: &logv1.Command_RequestAudit{
		RequestAudit: &logv1.RequestAudit{Adapter: request.GetAdapter()},
	}})
	if err != nil {
		return nil, err
	}
	return &quoratev1.RequestAuditResponse{Header: a.server.headerAfter(outcome), Adapter: outcome.GetAdapter()}, nil
}

// GetAdapter returns one adapter.
func (a *adapterService) GetAdapter(ctx context.Context, request *quoratev1.GetAdapterRequest) (*quoratev1.GetAdapterResponse, error) {
	view, header, err := a.server.read(ctx, request.GetRead())
	if err != nil {
		return nil, err
	}
	adapter, refusal := view.State.Adapter(request.GetAdapter())
	if refusal != nil {
		return nil, refusal
	}
	return &quoratev1.GetAdapterResponse{Header: header, Adapter: adapter}, nil
}

// ListAdapters returns the summary.
func (a *adapterService) ListAdapters(ctx context.Context, request *quoratev1.ListAdaptersRequest) (*quoratev1.ListAdaptersResponse, error) {
	view, header, err := a.server.read(ctx, request.GetRead())
	if err != nil {
		return nil, err
	}
	return &quoratev1.ListAdaptersResponse{Header: header, Adapters: view.State.Adapters(), Devices: view.State.DeviceCounts(), Sinks: view.State.Sinks()}, nil
}
