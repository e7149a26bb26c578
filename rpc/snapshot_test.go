package rpc

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"testing"

	"google.golang.org/grpc/codes"

	"quorate/fsm"
	"quorate/node"
	quoratev1 "quorate/proto/quorate/v1"
)

func TestSnapshotIsOfOneRevisionAndForAdministrators(t *testing.T) {
	t.Parallel()
	people := newSite(t)
	h := serve(t, Config{Node: openNode(t, node.Limits{}), Credentials: people.member})
	operator := h.dial(t, people.operator)
	create := func(batch int) {
		request := &quoratev1.CreatePartitionsRequest{RequestId: fmt.Sprint(batch), Placement: "a"}
		for i := range 1000 {
			request.Ids = append(request.Ids, fmt.Sprintf("p%d-%060d", batch, i))
		}
		if _, err := quoratev1.NewPartitionServiceClient(operator).CreatePartitions(testContext(t), request); err != nil {
			t.Fatal(err)
		}
	}
	for batch := range 3 {
		create(batch)
	}
	stream, err := quoratev1.NewSnapshotServiceClient(operator).SaveSnapshot(testContext(t), &quoratev1.SaveSnapshotRequest{})
	if err == nil {
		_, err = stream.Recv()
	}
	assertRefused(t, err, codes.PermissionDenied, ReasonPermissionDenied, "")

	stream, err = quoratev1.NewSnapshotServiceClient(h.dial(t, people.administrator)).SaveSnapshot(testContext(t), &quoratev1.SaveSnapshotRequest{})
	if err != nil {
		t.Fatal(err)
	}
	first, err := stream.Recv()
	if err != nil {
		t.Fatal(err)
	}
	create(3)
	var file []byte
	for piece, err := stream.Recv(); !errors.Is(err, io.EOF); piece, err = stream.Recv() {
		if err != nil || len(piece.GetData()) > snapshotPiece {
			t.Fatalf("a piece of %d bytes: %v", len(piece.GetData()), err)
		}
		file = append(file, piece.GetData()...)
	}
	state, err := fsm.Restore(bytes.NewReader(file))
	if err != nil {
		t.Fatal(err)
	}
	if n, _ := state.PartitionCount(); n != 3000 || state.Revision() != first.GetHeader().GetRevision() || uint64(len(file)) != first.GetSize() {
		t.Errorf("%d partitions of revision %d in %d bytes, after %v", n, state.Revision(), len(file), first)
	}
}
