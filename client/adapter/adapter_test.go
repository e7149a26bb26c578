package adapter

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

// recorder notes what it is told, and fails reports as long as it has failures.
type recorder struct {
	quoratev1.DeviceServiceClient
	failures  []error
	ages      []time.Duration
	confirmed []*quoratev1.ConfirmDevicesRequest
}

func (r *recorder) ReportHeartbeats(_ context.Context, in *quoratev1.ReportHeartbeatsRequest, _ ...grpc.CallOption) (_ *quoratev1.ReportHeartbeatsResponse, err error) {
	r.ages = append(r.ages, in.GetReports()[0].GetAge().AsDuration())
	if len(r.failures) > 0 {
		err, r.failures = r.failures[0], r.failures[1:]
	}
	return &quoratev1.ReportHeartbeatsResponse{}, err
}

func (r *recorder) ConfirmDevices(_ context.Context, in *quoratev1.ConfirmDevicesRequest, _ ...grpc.CallOption) (*quoratev1.ConfirmDevicesResponse, error) {
	r.confirmed = append(r.confirmed, in)
	return &quoratev1.ConfirmDevicesResponse{}, nil
}

func adapterOn(r *recorder) *Adapter {
	return &Adapter{
		name: "north", group: r, options: Options{Logger: slog.New(slog.DiscardHandler), Now: time.Now},
		devices: map[string]*device{"abc": {level: Complete}, "well": {level: Complete}},
	}
}

func TestLossIsRepeatedWithItsAgeAndConfirmedEachMinute(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		r := &recorder{failures: []error{status.Error(codes.Unavailable, "gone")}}
		a := adapterOn(r)
		if err := a.Lost(t.Context(), time.Second, "abc"); err != nil || !slices.Equal(r.ages, []time.Duration{time.Second, time.Second + retryPause}) {
			t.Errorf("error %v, ages %v", err, r.ages)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 150*time.Second)
		defer cancel()
		// The SHA-256 of "abc" begins so.
		want := &quoratev1.ConfirmDevicesRequest{Adapter: "north", Untrusted: 1, Digest: 0xba7816bf8f01cfea}
		if err := a.keepConfirming(ctx); err != nil || len(r.confirmed) != 3 || !proto.Equal(r.confirmed[2], want) {
			t.Errorf("error %v, confirmed %v", err, r.confirmed)
		}
	})
}

func TestWhatIsRefusedIsNotRepeated(t *testing.T) {
	r := &recorder{failures: []error{status.Error(codes.PermissionDenied, "not yours")}}
	a := adapterOn(r)
	if err := a.Lost(t.Context(), 0, "well", "other"); !errors.Is(err, ErrNotRegistered) || !a.devices["well"].lostAt.IsZero() {
		t.Errorf("an unknown device: %v", err)
	}
	if a.Lost(t.Context(), -1, "abc") == nil || a.Report(t.Context(), 0, "abc") == nil {
		t.Error("a negative age or no level was taken")
	}
	if err := a.Restored(t.Context(), "abc"); status.Code(err) != codes.PermissionDenied || len(r.ages) != 1 {
		t.Errorf("error %v after %d calls", err, len(r.ages))
	}
}

func TestChunksOfLargeDevicesStayBelowTheLimit(t *testing.T) {
	large := &quoratev1.DeviceRegistration{Id: strings.Repeat("i", 128), Class: strings.Repeat("c", 512)}
	for _, n := range []int{0, 1000} {
		chunks, sent := adapterOn(nil).chunks(slices.Repeat([]*quoratev1.DeviceRegistration{large}, n)), 0
		for i, chunk := range chunks {
			if sent += len(chunk.GetDevices()); proto.Size(chunk) > 512<<10 || chunk.GetRegistration().GetLast() != (i == len(chunks)-1) {
				t.Errorf("chunk %d has %d bytes: %v", i, proto.Size(chunk), chunk.GetRegistration())
			}
		}
		if len(chunks) == 0 || sent != n {
			t.Errorf("%d of %d devices in %d chunks", sent, n, len(chunks))
		}
	}
}
