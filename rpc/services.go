package rpc

import (
	"context"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	quoratev1 "quorate/proto/quorate/v1"
)

// service is one service of quorate.v1. Its gRPC server, REST routes, health status, validation and
// access rules all follow from this row and from its proto file.
type service struct {
	desc *grpc.ServiceDesc
	// gateway registers the routes that proto/rest.yaml gives the service.
	gateway func(context.Context, *runtime.ServeMux, *grpc.ClientConn) error
	// implement returns the implementation of the service's server interface.
	implement func(*Server) any
}

// services has one row for each service of quorate.v1.
var services = []service{
	{&quoratev1.TopologyService_ServiceDesc, quoratev1.RegisterTopologyServiceHandler, func(s *Server) any { return &topologyService{server: s} }},
	{&quoratev1.LeaseService_ServiceDesc, quoratev1.RegisterLeaseServiceHandler, func(s *Server) any { return &leaseService{server: s} }},
	{&quoratev1.ApplyService_ServiceDesc, quoratev1.RegisterApplyServiceHandler, func(s *Server) any { return &applyService{server: s} }},
	{&quoratev1.ServingService_ServiceDesc, quoratev1.RegisterServingServiceHandler, func(s *Server) any { return &servingService{server: s} }},
	{&quoratev1.MaintenanceService_ServiceDesc, quoratev1.RegisterMaintenanceServiceHandler, func(s *Server) any { return &maintenanceService{server: s} }},
	{&quoratev1.MemberService_ServiceDesc, quoratev1.RegisterMemberServiceHandler, func(s *Server) any { return &memberService{server: s} }},
	{&quoratev1.EventService_ServiceDesc, quoratev1.RegisterEventServiceHandler, func(s *Server) any { return &eventService{server: s} }},
	{&quoratev1.OverviewService_ServiceDesc, quoratev1.RegisterOverviewServiceHandler, func(s *Server) any { return &overviewService{server: s} }},
	{&quoratev1.PartitionService_ServiceDesc, quoratev1.RegisterPartitionServiceHandler, func(s *Server) any { return &partitionService{server: s} }},
	{&quoratev1.GateService_ServiceDesc, quoratev1.RegisterGateServiceHandler, func(s *Server) any { return &gateService{server: s} }},
	{&quoratev1.SnapshotService_ServiceDesc, quoratev1.RegisterSnapshotServiceHandler, func(s *Server) any { return &snapshotService{server: s} }},
	{&quoratev1.FileService_ServiceDesc, quoratev1.RegisterFileServiceHandler, func(s *Server) any { return &fileService{server: s} }},
	{&quoratev1.AdapterService_ServiceDesc, quoratev1.RegisterAdapterServiceHandler, func(s *Server) any { return &adapterService{server: s} }},
	{&quoratev1.DeviceService_ServiceDesc, quoratev1.RegisterDeviceServiceHandler, func(s *Server) any { return &deviceService{server: s} }},
	{&quoratev1.OriginService_ServiceDesc, quoratev1.RegisterOriginServiceHandler, func(s *Server) any { return &originService{server: s} }},
	{&quoratev1.TrustService_ServiceDesc, quoratev1.RegisterTrustServiceHandler, func(s *Server) any { return &trustService{server: s} }},
	{&quoratev1.AccessService_ServiceDesc, quoratev1.RegisterAccessServiceHandler, func(s *Server) any { return &accessService{server: s} }},
	{&quoratev1.AuditService_ServiceDesc, quoratev1.RegisterAuditServiceHandler, func(s *Server) any { return &auditService{server: s} }},
	{&quoratev1.SourceService_ServiceDesc, quoratev1.RegisterSourceServiceHandler, func(s *Server) any { return &sourceService{server: s} }},
	{&quoratev1.AlarmService_ServiceDesc, quoratev1.RegisterAlarmServiceHandler, func(s *Server) any { return &alarmService{server: s} }},
}

// methodsOf returns the descriptors of all methods of the services.
func methodsOf(services []service) []protoreflect.MethodDescriptor {
	var all []protoreflect.MethodDescriptor
	for _, service := range services {
		// Generated code registers the descriptor. Without one the methods would have no rules,
		// which New reports.
		found, _ := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(service.desc.ServiceName))
		if descriptor, ok := found.(protoreflect.ServiceDescriptor); ok {
			for i := range descriptor.Methods().Len() {
				all = append(all, descriptor.Methods().Get(i))
			}
		}
	}
	return all
}
