package main

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"quorate/fsm"
	quoratev1 "quorate/proto/quorate/v1"
)

// outageFlags say what a command does whose change leaves a set without a Healthy server. Without them a person is asked, and a script is
// warned (docs/decisions/0039).
type outageFlags struct {
	o              *options
	accept, refuse bool
	// strict refuses where nobody can be asked.
	strict bool
	// confirm and change are the question that a command asks whether or not there is an outage; change is empty if it asks none.
	confirm confirmation
	change  string
}

func addOutageFlags(cmd *cobra.Command, o *options) *outageFlags {
	f := &outageFlags{o: o}
	cmd.Flags().BoolVar(&f.accept, "accept-outage", false, "go on, without asking, even if clients will have no Healthy server")
	cmd.Flags().BoolVar(&f.refuse, "refuse-outage", false, "change nothing, and end with exit code 3, if clients would have no Healthy server")
	cmd.MarkFlagsMutuallyExclusive("accept-outage", "refuse-outage")
	return f
}

// alsoAsk has the change confirmed in any case, after its outages were shown.
func (f *outageFlags) alsoAsk(change string) error {
	f.change = change
	return f.confirm.possible(f.o, change)
}

// planner asks what a change would bring.
type planner func(context.Context) (*quoratev1.PlanTopologyResponse, error)

func planOf(client quoratev1.TopologyServiceClient, request *quoratev1.PlanChangeRequest) planner {
	return func(ctx context.Context) (*quoratev1.PlanTopologyResponse, error) {
		answer, err := client.PlanChange(ctx, request)
		return answer.GetPlan(), err
	}
}

// guard makes a change, unless it brings an outage that is not wanted. Where there is no plan the change is tried all the same, and gives its own
// reason if it fails too.
func (f *outageFlags) guard(ctx context.Context, plan planner, change func() error) error {
	outages, unplanned := f.look(ctx, plan)
	f.warn(outages)
	if f.change != "" && !f.confirm.yes {
		if err := f.confirm.ask(f.o, f.change); err != nil {
			return err
		}
		// A person takes time, in which a server may die.
		shown := outages
		if outages, unplanned = f.look(ctx, plan); !slices.EqualFunc(shown, outages, sameOutage) {
			f.warn(outages)
		}
	}
	// A change that is repeated under its request id has a generation that is no longer current, and then does nothing.
	if reasonOf(unplanned) == fsm.ReasonGenerationConflict {
		unplanned = nil
	}
	if unplanned != nil && f.refuse {
		return fmt.Errorf("nothing was changed, because there is no plan: %w", unplanned)
	}
	if err := f.decide(outages); err != nil {
		return err
	}
	if err := change(); err != nil {
		return err
	}
	if unplanned != nil {
		f.o.say("it was not checked whether clients keep a Healthy server: %s", singleLine(unplanned.Error()))
	}
	return nil
}

// publish guards a publish.
func (f *outageFlags) publish(ctx context.Context, client quoratev1.TopologyServiceClient, r *quoratev1.PublishTopologyRequest) (answer published, err error) {
	plan := func(ctx context.Context) (*quoratev1.PlanTopologyResponse, error) {
		return client.PlanTopology(ctx, &quoratev1.PlanTopologyRequest{ExpectedGeneration: r.ExpectedGeneration, Topology: r.GetTopology(), Force: r.GetForce()})
	}
	err = f.guard(ctx, plan, func() (err error) {
		answer, err = client.PublishTopology(ctx, r)
		return err
	})
	return answer, err
}

// look plans, in half of the time that the change itself may take.
func (f *outageFlags) look(ctx context.Context, plan planner) ([]*quoratev1.Outage, error) {
	ctx, cancel := context.WithTimeout(ctx, f.o.timeout/2)
	defer cancel()
	planned, err := plan(ctx)
	return planned.GetOutages(), err
}

func sameOutage(a, b *quoratev1.Outage) bool {
	return a.GetSet() == b.GetSet() && a.GetText() == b.GetText()
}

// warn writes outages to standard error, where they do not disturb what a script reads.
func (f *outageFlags) warn(outages []*quoratev1.Outage) {
	p := newPrinter(f.o.std.err)
	printOutages(p, outages)
	// There is nobody left to tell if this fails.
	_ = p.flush()
}

// decide returns nil if the change is to be made with these outages.
func (f *outageFlags) decide(outages []*quoratev1.Outage) error {
	var sets []string
	for _, outage := range outages {
		sets = append(sets, outage.GetSet())
	}
	without := "clients of " + singleLine(strings.Join(sets, ", ")) + " without a Healthy server"
	switch {
	case len(outages) == 0 || f.accept:
		return nil
	case !f.refuse && !f.confirm.yes && isTerminal(f.o.std.in) && isTerminal(f.o.std.err):
		return f.o.question("Leave " + without + "?")
	case f.refuse || f.strict:
		return &unmetError{"nothing was changed: it would leave " + without + "; --accept-outage does it all the same"}
	}
	return nil
}

func printOutages(p *printer, outages []*quoratev1.Outage) {
	for _, outage := range outages {
		p.coloured(cell{text: singleLine(outage.GetText()), colour: bad})
		p.line("\n  In set %s. %s", singleLine(outage.GetSet()), singleLine(outage.GetDetail()))
		if outage.GetSwapTo() != "" {
			p.line("  To avoid that, first: quorate topology swap %s --to %s", singleLine(outage.GetSet()), singleLine(outage.GetSwapTo()))
		}
	}
}
