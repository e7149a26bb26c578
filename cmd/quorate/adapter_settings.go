package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"quorate/fsm"
	quoratev1 "quorate/proto/quorate/v1"
)

// adapterFlags are the settings of an adapter.
type adapterFlags struct {
	given                            func(name string) bool
	healthURL, auditURL              string
	partial, poor, none, stormWindow time.Duration
	classes                          map[string]string
	ncmp                             bool
	stormPercent                     uint32
}

func addAdapterSettings(cmd *cobra.Command) *adapterFlags {
	flags := cmd.Flags()
	f := &adapterFlags{given: flags.Changed}
	flags.StringVar(&f.healthURL, "health-url", "", "`URL` that the leader checks; empty means no checks")
	flags.StringVar(&f.auditURL, "audit-url", "", "`URL` at which the leader asks for audits, for an adapter that speaks REST only")
	flags.DurationVar(&f.none, "heartbeat-limit", 0, "a device whose heartbeat is lost for so long is NONE; 0 means 10m")
	flags.DurationVar(&f.poor, "poor-after", 0, "a shorter limit after which it is POOR; 0 means none")
	flags.DurationVar(&f.partial, "partial-after", 0, "a shorter limit after which it is PARTIAL; 0 means none")
	flags.StringToStringVar(&f.classes, "class", nil, "`CLASS=LIMIT`: the heartbeat limit of a class of devices; 0 removes the class; repeatable")
	flags.BoolVar(&f.ncmp, "ncmp", false, "as in NCMP: one failed check is an outage, and levels are back at once after it")
	flags.Uint32Var(&f.stormPercent, "storm-percent", 0, "audit the adapter when more than this `PERCENT` of its devices fail within --storm-window; 0 means never")
	flags.DurationVar(&f.stormWindow, "storm-window", 0, "see --storm-percent; 1s to 1h")
	return f
}

// setGiven sets a field if its flag was given.
func setGiven[T any](f *adapterFlags, flag string, field *T, value T) {
	if f.given(flag) {
		*field = value
	}
}

// unlessZero makes an absent field of 0.
func unlessZero(d time.Duration) *durationpb.Duration {
	if d == 0 {
		return nil
	}
	return durationpb.New(d)
}

// over returns the settings with what the flags name in their place.
func (f *adapterFlags) over(old *quoratev1.AdapterSettings) (*quoratev1.AdapterSettings, error) {
	s := cmp.Or(proto.CloneOf(old), &quoratev1.AdapterSettings{})
	s.HeartbeatLimits = cmp.Or(s.HeartbeatLimits, &quoratev1.HeartbeatLimits{})
	setGiven(f, "health-url", &s.HealthUrl, f.healthURL)
	setGiven(f, "audit-url", &s.AuditUrl, f.auditURL)
	setGiven(f, "heartbeat-limit", &s.HeartbeatLimits.None, unlessZero(f.none))
	setGiven(f, "poor-after", &s.HeartbeatLimits.Poor, unlessZero(f.poor))
	setGiven(f, "partial-after", &s.HeartbeatLimits.Partial, unlessZero(f.partial))
	setGiven(f, "ncmp", &s.Ncmp, f.ncmp)
	setGiven(f, "storm-percent", &s.StormPercent, f.stormPercent)
	setGiven(f, "storm-window", &s.StormWindow, unlessZero(f.stormWindow))
	for _, name := range sortedKeys(f.classes) {
		limit, err := time.ParseDuration(f.classes[name])
		if err != nil {
			return nil, fmt.Errorf("--class %s: %q is no duration, such as 5m", name, f.classes[name])
		}
		s.Classes = slices.DeleteFunc(s.Classes, func(c *quoratev1.DeviceClass) bool { return c.GetName() == name })
		if limit != 0 {
			s.Classes = append(s.Classes, &quoratev1.DeviceClass{Name: name, HeartbeatLimits: &quoratev1.HeartbeatLimits{None: durationpb.New(limit)}})
		}
	}
	return s, nil
}

// put stores an adapter with the flags laid over old settings.
func (f *adapterFlags) put(ctx context.Context, o *options, c deviceClients, name string, old *quoratev1.AdapterSettings) error {
	settings, err := f.over(old)
	if err != nil {
		return err
	}
	answer, err := c.PutAdapter(ctx, &quoratev1.PutAdapterRequest{RequestId: o.newRequestID(), Adapter: name, Settings: settings})
	if err != nil {
		return err
	}
	return o.show(answer, func(p *printer) { printAdapter(p, answer.GetAdapter()) })
}

func newAdapterAdd(o *options) *cobra.Command {
	cmd := &cobra.Command{
		Use: "add NAME", Short: "Add an adapter", Args: cobra.ExactArgs(1),
		Example: "  quorate adapter add north --health-url http://10.0.0.7:8080/health --heartbeat-limit 5m",
	}
	f := addAdapterSettings(cmd)
	cmd.RunE = o.withDevices(func(ctx context.Context, c deviceClients, arguments []string) error {
		_, err := c.GetAdapter(ctx, &quoratev1.GetAdapterRequest{Adapter: arguments[0]})
		switch {
		case err == nil && o.requestID == "": // With an id it may be the repetition of what added it.
			return &serverError{fmt.Errorf(`there is an adapter %s already: change it with "quorate adapter set"`, arguments[0])}
		case err != nil && reasonOf(err) != fsm.ReasonUnknownAdapter:
			return err
		}
		return f.put(ctx, o, c, arguments[0], nil)
	})
	return cmd
}

func newAdapterSet(o *options) *cobra.Command {
	cmd := o.adapterVerb("set", "Change settings of an adapter; those that are not named stay")
	f := addAdapterSettings(cmd)
	cmd.RunE = o.withDevices(func(ctx context.Context, c deviceClients, arguments []string) error {
		old, err := c.GetAdapter(ctx, &quoratev1.GetAdapterRequest{Adapter: arguments[0]})
		if err != nil {
			return err
		}
		return f.put(ctx, o, c, arguments[0], old.GetAdapter().GetSettings())
	})
	return cmd
}
