package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/types/known/timestamppb"

	"quorate/input"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/story"
)

// defaultEventLimit is how many of the newest events are shown, unless flags ask for others.
const defaultEventLimit = 50

func newEvents(o *options) *cobra.Command {
	var question story.Question
	var limit uint
	var follow bool
	cmd := &cobra.Command{
		Use:   "events",
		Short: "Say what changed, when and by whom",
		Long: `Events says in words what changed: by people, and by the servers themselves. It shows the newest that match all filters, oldest
first, and says from when the answer is complete. Changes by people outlast restarts and busy nights.

For what was tried and refused, from which address, and for export, an administrator has "quorate audit".

A TIME is in this machine's zone: 8h or 2d for so long ago, 22:00 for the last time that it was, yesterday 22:00, 2026-03-01 or
2026-03-01 22:00. A KIND is ` + strings.Join(story.Resources, ", ") + `,
or a single one such as topology_published.`,
		Example: "  quorate events --people --since 22:00\n  quorate events --by ada --set line-a\n  quorate events --kind level --follow",
		Args:    cobra.NoArgs,
	}
	flags := cmd.Flags()
	flags.BoolVar(&question.People, "people", false, "only changes by people")
	flags.StringVar(&question.By, "by", "", "only changes by the person of this `NAME`")
	flags.StringVar(&question.Since, "since", "", "only from this `TIME` on")
	flags.StringVar(&question.Until, "until", "", "only before this `TIME`")
	flags.StringVar(&question.Set, "set", "", "only what concerns this `SET`")
	flags.StringVar(&question.Server, "server", "", "only what concerns this `SERVER`")
	flags.StringVar(&question.Partition, "partition", "", "only what concerns this `PARTITION`")
	flags.StringSliceVar(&question.Kinds, "kind", nil, "only events of this `KIND`; repeat it for several")
	flags.UintVar(&limit, "limit", 0, "the newest `N`, 0 for all (default: 50, and all with --since)")
	flags.BoolVarP(&follow, "follow", "f", false, "go on with each new event, until interrupted; with -o json one line each")
	must(cmd.RegisterFlagCompletionFunc("kind", cobra.FixedCompletions(story.Resources, cobra.ShellCompDirectiveNoFileComp)))
	must(cmd.RegisterFlagCompletionFunc("server", o.completeMembers))
	read := addReadFlags(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		request, wrong := question.Request(time.Now())
		if wrong != nil {
			typed := map[string]string{"since": question.Since, "until": question.Until, "kind": strings.Join(question.Kinds, ",")}[wrong.Field]
			return fmt.Errorf("--%w, got %q", wrong, input.Clip(typed, input.MaxQuoted))
		}
		if follow && request.Until != nil {
			return errors.New("--until: --follow has no end, so leave out one of them")
		}
		if request.Read, err = read.options(); err != nil {
			return err
		}
		if !flags.Changed("limit") && request.Since == nil {
			limit = defaultEventLimit
		}
		group, err := o.connect()
		if err != nil {
			return err
		}
		defer group.Close()
		all, err := listEvents(cmd.Context(), group, request, limit)
		if err != nil {
			return err
		}
		if follow {
			return (&eventFollower{o: o, group: group, request: request}).run(cmd.Context(), all)
		}
		return o.showEvents(request, all)
	}
	return cmd
}

// toldEvent is an event for programs: its words, and the event itself.
type toldEvent struct {
	Time      *time.Time      `json:"time"`
	Kind      string          `json:"kind"`
	Set       string          `json:"set"`
	Server    string          `json:"server"`
	Partition string          `json:"partition"`
	Text      string          `json:"text"`
	By        string          `json:"by"`
	Notes     []string        `json:"notes"`
	Event     json.RawMessage `json:"event"`
}

// eventWords is an event that is printed with its words.
type eventWords struct{ *quoratev1.Event }

// MarshalJSON is called only where JSON or YAML is wanted.
func (e eventWords) MarshalJSON() ([]byte, error) {
	line := story.Tell(e.Event)
	told := toldEvent{
		Kind: line.Kind.Name, Set: line.Set, Server: line.Server, Partition: line.Partition, Text: line.Text, By: line.By, Notes: append([]string{}, line.Notes...),
		Time: timeOrNil(e.GetWallTime()),
	}
	var err error
	if told.Event, err = (protojson.MarshalOptions{EmitDefaultValues: true}).Marshal(e.Event); err != nil {
		return nil, err
	}
	return json.Marshal(told)
}

func timeOrNil(t *timestamppb.Timestamp) *time.Time {
	if t == nil {
		return nil
	}
	at := t.AsTime()
	return &at
}

func (o *options) showEvents(request *quoratev1.ListEventsRequest, all *eventList) error {
	bounds, partial := all.bounds(request)
	document := struct {
		Events []eventWords `json:"events"`
		// More says that --limit left out older ones, and Partial that some of the time asked for is no longer known.
		More     bool   `json:"more"`
		Partial  bool   `json:"partial"`
		Complete string `json:"complete"`
	}{[]eventWords{}, !all.GetComplete(), partial, bounds}
	var rows [][]cell
	for _, e := range slices.Backward(all.GetEvents()) {
		document.Events, rows = append(document.Events, eventWords{e}), append(rows, eventCells(e))
	}
	return o.showPlain(document, func(p *printer) {
		if len(rows) == 0 {
			p.line("no events match")
		} else {
			p.table(eventHeadings, rows)
		}
		if document.More {
			p.line("older events match too: --limit 0 shows all")
		}
		p.line("%s", singleLine(bounds))
	})
}

var eventHeadings = []string{"TIME", "KIND", "WHERE", "WHAT"}

func eventCells(e *quoratev1.Event) []cell {
	line := story.Tell(e)
	where := slices.DeleteFunc([]string{line.Set, line.Server, line.Partition}, func(s string) bool { return s == "" })
	what := cell{line.Sentence(), map[story.Tone]string{story.Bad: bad, story.Warn: warn}[line.Tone]}
	if len(line.Notes) > 0 {
		what.text += " (" + strings.Join(line.Notes, "; ") + ")"
	}
	return text(moment(e.GetWallTime()), line.Kind.Resource, strings.Join(where, "/"), what)
}
