package main

import (
	"context"
	"errors"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/status"

	quoratev1 "quorate/proto/quorate/v1"
)

func newOriginWatch(o *options) *cobra.Command {
	cmd := o.pathVerb("watch [PATH]", "Print what changes in and below a directory, until it is interrupted")
	cmd.Long = `Watch prints a line for each change on each origin; with -o json one line of JSON each. The first says "started". If the member is lost, the
watch goes on at another and says "started" again: what changed in between is not told, so list the directory then.`
	cmd.Example = "  quorate origin watch /recipes"
	cmd.Args = cobra.MaximumNArgs(1)
	w := &fileWatch{o: o, request: &quoratev1.WatchFilesRequest{}}
	cmd.Flags().BoolVar(&w.request.Hidden, "hidden", false, "with Thumbs.db, ~$*, .snapshot and the like")
	cmd.Flags().UintVar(&w.count, "count", 0, "end after `N` changes")
	cmd.RunE = o.withPath(func(ctx context.Context, c originClients, path string, _ []string) error {
		w.request.Path = path
		err := c.group.atAnyMember(ctx, w.stream, func(endpoint string, err error) {
			o.say("the watch at %s is lost, and changes are missed until it has started again: %s", endpoint, singleLine(status.Convert(err).Message()))
		})
		if ctx.Err() != nil {
			return nil // That is how a watch ends.
		}
		return err
	})
	return cmd
}

type fileWatch struct {
	o              *options
	request        *quoratev1.WatchFilesRequest
	count, changes uint
}

func (w *fileWatch) stream(ctx context.Context, files quoratev1.FileServiceClient, progress func()) error {
	stream, err := files.WatchFiles(ctx, w.request)
	for err == nil {
		var answer *quoratev1.WatchFilesResponse
		if answer, err = stream.Recv(); answer.GetEvent() == nil {
			continue
		}
		progress()
		err = w.print(answer.GetEvent())
		if answer.GetEvent().GetKind() != quoratev1.FileEventKind_FILE_EVENT_KIND_STARTED {
			if w.changes++; w.changes == w.count {
				return err
			}
		}
	}
	if errors.Is(err, io.EOF) {
		return errEndedEarly
	}
	return err
}

func (w *fileWatch) print(e *quoratev1.FileEvent) error {
	if w.o.output != outputTable {
		return w.o.showEvent(e)
	}
	kind := cell{text: strings.ToLower(strings.ReplaceAll(strings.TrimPrefix(e.GetKind().String(), "FILE_EVENT_KIND_"), "_", "-"))}
	switch e.GetKind() {
	case quoratev1.FileEventKind_FILE_EVENT_KIND_REMOVED, quoratev1.FileEventKind_FILE_EVENT_KIND_ORIGIN_GONE:
		kind.colour = warn
	case quoratev1.FileEventKind_FILE_EVENT_KIND_ALL_ORIGINS_UNHEALTHY:
		kind.colour = bad
	}
	path, note := e.GetPath(), ""
	if e.GetDirectory() {
		path = strings.TrimSuffix(path, "/") + "/"
	}
	if e.GetByListing() {
		note = "found by listing"
	}
	return w.o.showLine(text(time.Now().Format(time.DateTime), kind, shownName(path), e.GetOrigin(), note), nil)
}
