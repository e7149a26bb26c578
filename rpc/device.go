package rpc

import (
	"cmp"
	"context"
	"errors"
	"io"

	"quorate/fsm"
	"quorate/pki"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// defaultDevices is the size of a page for which none is asked.
const defaultDevices = 100

type deviceService struct {
	quoratev1.UnimplementedDeviceServiceServer
	server *Server
}

// RegisterDevices adds devices or changes them.
func (d *deviceService) RegisterDevices(ctx context.Context, request *quoratev1.RegisterDevicesRequest) (*quoratev1.RegisterDevicesResponse, error) {
	if who := callerFrom(ctx); request.GetTakeOver() && who.role < pki.RoleOperator {
		return nil, permissionDenied(who, "take_over", pki.RoleOperator)
	}
	outcome, err := d.server.propose(ctx, request.GetRequestId(), &logv1.Command{Body: &logv1.Command_RegisterDevices{RegisterDevices: &logv1.RegisterDevices{
		Adapter: request.GetAdapter(), Devices: request.GetDevices(), Registration: request.GetRegistration(), TakeOver: request.GetTakeOver(),
	}}})
	if err != nil {
		return nil, err
	}
	// Births are read and not remembered with the answer, which would take 8 KiB for each call.
	view, _, err := d.server.read(ctx, &quoratev1.ReadOptions{Consistency: quoratev1.Consistency_CONSISTENCY_LOCAL, MinRevision: outcome.GetRevision()})
	if err != nil {
		return nil, unknownOutcome("register devices", err)
	}
	response := &quoratev1.RegisterDevicesResponse{Header: d.server.headerAfter(outcome), Registration: outcome.GetRegistration()}
	for _, device := range request.GetDevices() {
		response.Births = append(response.Births, view.State.Birth(device.GetId()))
	}
	return response, nil
}

// StreamRegistration takes chunks in order.
func (d *deviceService) StreamRegistration(stream quoratev1.DeviceService_StreamRegistrationServer) error {
	requests, broken := make(chan *quoratev1.RegisterDevicesRequest), make(chan error, 1)
	// Recv ends only with the handler, which has to end with the member.
	go func() {
		for {
			next, err := stream.Recv()
			if err != nil {
				broken <- err
				return
			}
			select {
			case requests <- next.GetRequest():
			case <-stream.Context().Done():
				return
			}
		}
	}()
	for number := uint32(0); ; {
		select {
		case request := <-requests:
			if request.Registration == nil {
				return invalid("request.registration", "each chunk of a stream needs it")
			}
			request.Registration.Number = cmp.Or(request.Registration.Number, number)
			response, err := d.RegisterDevices(stream.Context(), request)
			if err != nil {
				return err
			}
			number = response.GetRegistration().GetNumber()
			if err := stream.Send(&quoratev1.StreamRegistrationResponse{Response: response}); err != nil {
				return err
			}
		case err := <-broken:
			if errors.Is(err, io.EOF) {
				return nil
			}
			return err
		case <-stream.Context().Done():
			return stream.Context().Err()
		}
	}
}

// RemoveDevices deregisters devices.
func (d *deviceService) RemoveDevices(ctx context.Context, request *quoratev1.RemoveDevicesRequest) (*quoratev1.RemoveDevicesResponse, error) {
	outcome, err := d.server.propose(ctx, request.GetRequestId(), &logv1.Command{Body: &logv1.Command_RemoveDevices{
		RemoveDevices: &logv1.RemoveDevices{Adapter: request.GetAdapter(), Ids: request.GetIds()},
	}})
	if err != nil {
		return nil, err
	}
	return &quoratev1.RemoveDevicesResponse{Header: d.server.headerAfter(outcome)}, nil
}

// PlanAbsence declares an absence, or withdraws it.
func (d *deviceService) PlanAbsence(ctx context.Context, request *quoratev1.PlanAbsenceRequest) (*quoratev1.PlanAbsenceResponse, error) {
	outcome, err := d.server.propose(ctx, request.GetRequestId(), &logv1.Command{Body: &logv1.Command_PlanAbsence{PlanAbsence: &logv1.PlanAbsence{
		Adapter: request.GetAdapter(), Ids: request.GetIds(), Duration: request.GetDuration(), Reason: request.GetReason(),
	}}})
	if err != nil {
		return nil, err
	}
	return &quoratev1.PlanAbsenceResponse{Header: d.server.headerAfter(outcome)}, nil
}

// hidePrivate takes the private properties from devices, unless an operator or their adapter asks.
func hidePrivate(ctx context.Context, devices []*quoratev1.Device) []*quoratev1.Device {
	if who := callerFrom(ctx); who.role < pki.RoleOperator && !who.adapter {
		for _, device := range devices {
			device.PrivateProperties = nil
		}
	}
	return devices
}

// GetDevices returns devices by their ids.
func (d *deviceService) GetDevices(ctx context.Context, request *quoratev1.GetDevicesRequest) (*quoratev1.GetDevicesResponse, error) {
	view, header, err := d.server.read(ctx, request.GetRead())
	if err != nil {
		return nil, err
	}
	devices, refusal := view.State.DevicesByID(request.GetIds())
	if refusal != nil {
		return nil, refusal
	}
	return &quoratev1.GetDevicesResponse{Header: header, Devices: hidePrivate(ctx, devices)}, nil
}

// ListDevices returns a page of a search.
func (d *deviceService) ListDevices(ctx context.Context, request *quoratev1.ListDevicesRequest) (*quoratev1.ListDevicesResponse, error) {
	view, header, err := d.server.read(ctx, request.GetRead())
	if err != nil {
		return nil, err
	}
	if _, refusal := view.State.Adapter(request.GetAdapter()); refusal != nil && request.GetAdapter() != "" {
		return nil, refusal
	}
	response, size := &quoratev1.ListDevicesResponse{Header: header}, int(cmp.Or(request.GetPageSize(), defaultDevices))
	for device := range view.State.Devices(fsm.DeviceFilter{
		After: request.GetPageToken(), Adapter: request.GetAdapter(), Contains: request.GetContains(), Level: request.GetLevel(), Reason: request.GetReason(),
	}) {
		if len(response.Devices) == size {
			response.NextPageToken = response.Devices[size-1].GetId()
			break
		}
		response.Devices = append(response.Devices, device)
	}
	hidePrivate(ctx, response.Devices)
	return response, nil
}
