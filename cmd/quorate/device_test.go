package main

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	quoratev1 "quorate/proto/quorate/v1"
)

// shakyDevices fails its first report, and breaks its first watch in the middle of a revision.
type shakyDevices struct {
	quoratev1.UnimplementedDeviceServiceServer
	reports atomic.Int32
}

func (s *shakyDevices) ReportLevels(context.Context, *quoratev1.ReportLevelsRequest) (*quoratev1.ReportLevelsResponse, error) {
	if s.reports.Add(1) == 1 {
		return nil, status.Error(codes.Unavailable, "connection reset")
	}
	return &quoratev1.ReportLevelsResponse{}, nil
}

func (*shakyDevices) WatchDevices(r *quoratev1.WatchDevicesRequest, stream quoratev1.DeviceService_WatchDevicesServer) error {
	id := "first"
	if r.GetFromRevision() == 7 && r.GetAfterDevice() == id {
		id = "second"
	}
	if err := stream.Send(&quoratev1.WatchDevicesResponse{
		Header: &quoratev1.ResponseHeader{Revision: 6}, Changes: []*quoratev1.DeviceChange{{Revision: 7, Id: id}},
	}); err != nil {
		return err
	}
	return status.Error(codes.Unavailable, "connection reset")
}

// typeAt runs a command against one member, and returns what it printed.
func typeAt(t *testing.T, address string, arguments ...string) string {
	t.Helper()
	var out, said bytes.Buffer
	root := newRoot(streams{out: &out, err: &said})
	root.SetArgs(slices.Concat(arguments, []string{"--addr", address, "--timeout", time.Minute.String()}))
	if err := root.ExecuteContext(t.Context()); err != nil {
		t.Fatalf("%v\n%s", err, &said)
	}
	return out.String()
}

func TestDeviceCommandsOutlastABrokenConnection(t *testing.T) {
	member := &shakyDevices{}
	address := serveFor(t, func(s *grpc.Server) { quoratev1.RegisterDeviceServiceServer(s, member) })
	if typeAt(t, address, "device", "report", "p1", "--adapter", "north", "--level", "poor"); member.reports.Load() != 2 {
		t.Errorf("the report was sent %d times", member.reports.Load())
	}
	if out := typeAt(t, address, "device", "watch", "--count", "2"); strings.Count(out, "first") != 1 || strings.Count(out, "second") != 1 {
		t.Errorf("the watch printed\n%s", out)
	}
}

func TestDeviceStatusOfAnOlderMemberIsEmpty(t *testing.T) {
	// It has empty answers to all but the adapters.
	member := grpc.StreamHandler(func(_ any, stream grpc.ServerStream) error {
		if method, _ := grpc.MethodFromServerStream(stream); strings.Contains(method, "AdapterService") {
			return status.Error(codes.Unimplemented, "unknown service")
		}
		return stream.SendMsg(&quoratev1.GetOverviewResponse{})
	})
	address := serveFor(t, func(*grpc.Server) {}, grpc.UnknownServiceHandler(member))
	if out := typeAt(t, address, "status"); strings.Contains(out, "devices") {
		t.Errorf("status printed\n%s", out)
	}
	if out := typeAt(t, address, "status", "-o", "json"); !strings.Contains(out, `"adapters": []`) {
		t.Errorf("status printed\n%s", out)
	}
}

func TestDeviceStatusNamesWhatIsWrong(t *testing.T) {
	var out bytes.Buffer
	p := newPrinter(&out)
	printDeviceStatus(p, &quoratev1.ListAdaptersResponse{
		Adapters: []*quoratev1.Adapter{{Name: "north", State: quoratev1.AdapterState_ADAPTER_STATE_UNAVAILABLE, Silent: true}, {Name: "south"}},
		Sinks:    []*quoratev1.Sink{{Name: "kafka", Backlog: 12}, {Name: "mqtt", NeedsResync: true}},
	})
	if err := p.flush(); err != nil {
		t.Fatal(err)
	}
	for part, want := range map[string]bool{
		"adapter north is unavailable": true, "silent": true, "south": false, "sink kafka has a backlog of 12": true, "sink mqtt is too far behind": true,
	} {
		if strings.Contains(out.String(), part) != want {
			t.Errorf("%q is wanted: %t, in\n%s", part, want, &out)
		}
	}
}
