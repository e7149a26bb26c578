package main

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quorate/fsm"
	quoratev1 "quorate/proto/quorate/v1"
)

// aborter is a group that answers each abort as it is told.
type aborter struct {
	quoratev1.PartitionServiceClient
	answer func(*quoratev1.AbortMigrationRequest) error
}

func (a aborter) AbortMigration(_ context.Context, r *quoratev1.AbortMigrationRequest, _ ...grpc.CallOption) (*quoratev1.AbortMigrationResponse, error) {
	return &quoratev1.AbortMigrationResponse{}, a.answer(r)
}

func TestAbortsAreBoundToTheListedEpochs(t *testing.T) {
	var listed []*quoratev1.Partition
	for i := range 1000 {
		listed = append(listed, &quoratev1.Partition{Id: fmt.Sprint("p", i), Epoch: 2})
	}
	stale, _ := status.New(codes.Aborted, "at epoch 3").WithDetails(&errdetails.ErrorInfo{Reason: fsm.ReasonStaleEpoch, Domain: "quorate"})
	result := abortAll(t.Context(), aborter{answer: func(r *quoratev1.AbortMigrationRequest) error {
		if r.GetPartition() == "p7" && r.GetExpectedEpoch() == 2 {
			return stale.Err()
		}
		return nil
	}}, listed, "r", "")
	if len(result.aborted) != 999 || !slices.Equal(result.movedOn, []string{"p7"}) || result.failure != nil || status.Code(result.stale) != codes.Aborted {
		t.Errorf("%d aborted, moved on %v: %v, %v", len(result.aborted), result.movedOn, result.stale, result.failure)
	}

	asked := make(chan struct{}, len(listed))
	result = abortAll(t.Context(), aborter{answer: func(*quoratev1.AbortMigrationRequest) error {
		asked <- struct{}{}
		return status.Error(codes.Unavailable, "no leader")
	}}, listed, "r", "")
	if len(asked) > abortParallel || status.Code(result.failure) != codes.Unavailable {
		t.Errorf("without a leader %d were tried: %v", len(asked), result.failure)
	}
}
