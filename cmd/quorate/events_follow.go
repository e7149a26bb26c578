package main

import (
	"context"
	"fmt"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	quoratev1 "quorate/proto/quorate/v1"
)

// eventFollower prints events as they come. A watch only tells it when to list, so that filters and words are those of a list, and what a watch that
// fell behind has lost is recalled.
type eventFollower struct {
	o       *options
	group   grpc.ClientConnInterface
	request *quoratev1.ListEventsRequest
	// from is the first revision that was not listed yet.
	from    uint64
	columns columns
}

func (f *eventFollower) run(ctx context.Context, past *eventList) error {
	bounds, _ := past.bounds(f.request)
	if !past.GetComplete() {
		bounds = fmt.Sprintf("the newest %d, and what follows", len(past.GetEvents()))
	}
	f.o.say("%s", singleLine(bounds))
	if err := f.print(past); err != nil {
		return err
	}
	return f.o.keepWatching(ctx, &f.from, func() (bool, error) { return f.stream(ctx) }, func(err error) error { return err })
}

// stream lists whenever one watch tells of a new revision. Heard tells whether it did.
func (f *eventFollower) stream(ctx context.Context) (heard bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := quoratev1.NewEventServiceClient(f.group).WatchEvents(ctx, &quoratev1.WatchEventsRequest{FromRevision: f.from})
	for err == nil {
		var news *quoratev1.WatchEventsResponse
		if news, err = stream.Recv(); err == nil {
			if heard = true; news.GetHeader().GetRevision() >= f.from {
				err = f.catchUp(ctx, news.GetHeader().GetRevision())
			}
		}
	}
	if status.Code(err) == codes.OutOfRange {
		if err = f.catchUp(ctx, f.from); err == nil {
			return true, status.Error(codes.Unavailable, "the member no longer had the events")
		}
	}
	return heard, err
}

// catchUp prints what is new, up to a revision at least.
func (f *eventFollower) catchUp(ctx context.Context, least uint64) error {
	f.request.FromRevision = f.from
	f.request.Read = &quoratev1.ReadOptions{Consistency: quoratev1.Consistency_CONSISTENCY_LOCAL, MinRevision: least}
	news, err := listEvents(ctx, f.group, f.request, 0)
	if err != nil {
		return err
	}
	if news.GetKnownFrom() > f.from {
		f.o.say("%s no longer has all events of revisions %d to %d", news.GetHeader().GetMember(), f.from, news.GetKnownFrom()-1)
	}
	return f.print(news)
}

func (f *eventFollower) print(list *eventList) error {
	f.from = list.GetHeader().GetRevision() + 1
	var rows [][]cell
	if f.columns == nil {
		rows = append(rows, headingRow(eventHeadings))
	}
	for _, e := range slices.Backward(list.GetEvents()) {
		if f.o.output == outputTable {
			rows = append(rows, eventCells(e))
		} else if err := f.o.showLine(text("an event"), eventWords{e}); err != nil {
			return err
		}
	}
	if f.o.output != outputTable {
		return nil
	}
	p := newPrinter(f.o.std.out)
	f.columns.write(p, rows)
	return p.flush()
}
