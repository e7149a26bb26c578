package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	quoratev1 "quorate/proto/quorate/v1"
)

func newDeviceWatch(o *options) *cobra.Command {
	cmd := &cobra.Command{Use: "watch", Short: "Print each change of a device's effective level", Args: cobra.NoArgs}
	w := &deviceWatch{o: o, request: &quoratev1.WatchDevicesRequest{}}
	o.addAdapterFlag(cmd, &w.request.Adapter, "only the devices of the adapter of this `NAME`")
	cmd.Flags().Uint64Var(&w.request.FromRevision, "from", 0, "begin at this `REVISION` (default: now)")
	cmd.Flags().BoolVar(&w.request.MergeStorms, "merge-storms", false, "print one line for many changes of a suspect adapter")
	cmd.Flags().UintVar(&w.count, "count", 0, "end after `N` lines")
	cmd.RunE = o.withDevices(func(ctx context.Context, c deviceClients, _ []string) error {
		return o.keepWatching(ctx, &w.request.FromRevision, func() (bool, error) { return w.stream(ctx, c) }, func(err error) error {
			if status.Code(err) == codes.OutOfRange {
				return &serverError{fmt.Errorf("the changes of revision %d are no longer kept: list the devices, and watch on from there", w.request.FromRevision)}
			}
			return &serverError{errors.New(status.Convert(err).Message())}
		})
	})
	return cmd
}

// deviceWatch prints changes. Its request always says where to go on.
type deviceWatch struct {
	o            *options
	request      *quoratev1.WatchDevicesRequest
	count, lines uint
}

// stream prints what one stream brings. Heard tells whether it brought anything.
func (w *deviceWatch) stream(ctx context.Context, c deviceClients) (heard bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := c.WatchDevices(ctx, w.request)
	if err != nil {
		return false, err
	}
	for ; ; heard = true {
		answer, err := stream.Recv()
		if err != nil {
			return heard, err
		}
		for _, change := range answer.GetChanges() {
			if err := w.print(change); err != nil {
				return true, err
			}
			w.request.FromRevision, w.request.AfterDevice = change.GetRevision(), change.GetId()
			if w.lines++; w.lines == w.count {
				return true, errEnough
			}
		}
		if through := answer.GetHeader().GetRevision(); through >= w.request.FromRevision {
			w.request.FromRevision, w.request.AfterDevice = through+1, ""
		}
	}
}

func (w *deviceWatch) print(c *quoratev1.DeviceChange) error {
	if w.o.output != outputTable {
		return w.o.showEvent(c)
	}
	step := trustCell(c.GetAfter())
	step.text = cmp.Or(trustCell(c.GetBefore()).text, "new") + " → " + cmp.Or(step.text, "removed")
	note := trustReason(c.GetReason())
	if c.GetStandsFor() > 1 {
		note += fmt.Sprintf(" (and %d more)", c.GetStandsFor()-1)
	}
	return w.o.showLine(text(cmp.Or(moment(c.GetAt()), "-"), c.GetRevision(), c.GetId(), c.GetAdapter(), step, cmp.Or(note, "-")), nil)
}
