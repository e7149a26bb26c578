package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	// renewalPoll is how often `pki renew --wait` asks the group.
	renewalPoll = 200 * time.Millisecond
	// renewalSettles is for how long a member must have shown its new certificates without being
	// refused. It shakes hands with the others within a second of taking them.
	renewalSettles = 2 * time.Second
)

// renewFlags say what to renew.
type renewFlags struct {
	all      bool
	names    map[string]*[]string // by the kind of holder
	validity time.Duration
	wait     time.Duration
}

// holderKinds are in the order in which they are renewed.
var holderKinds = []string{"member", "person", "adapter"}

// holder is a member, person or adapter with its certificates.
type holder struct {
	kind, name   string
	certificates []pki.Listed
}

func newPKIRenew(o *options, dir *string) *cobra.Command {
	f := &renewFlags{names: map[string]*[]string{}}
	cmd := &cobra.Command{
		Use:   "renew (--all | --member ID… | --person NAME… | --adapter NAME…)",
		Short: "Renew certificates in place, one holder after the other",
		Long: `Renew gives each holder new certificates with the same names, hosts and key; a member its TLS and its OPC UA application
certificate. Each file is replaced in one step, and keeps its owner and mode. Running members take it without a restart.
With --wait it asks the group, and goes on only when the member uses its new TLS certificate and nobody refuses it.`,
		Example: `  quorate pki renew --all --wait 1m
  quorate pki renew --member m1 --validity 2160h`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return f.run(cmd.Context(), o, *dir) },
	}
	flags := cmd.Flags()
	flags.BoolVar(&f.all, "all", false, "all members, then all people and adapters")
	for _, kind := range holderKinds {
		f.names[kind] = flags.StringSlice(kind, nil, "`NAME` of one "+kind+"; repeatable")
		cmd.MarkFlagsMutuallyExclusive("all", kind)
	}
	flags.DurationVar(&f.validity, "validity", pki.DefaultValidity, "how long they last, at most")
	flags.DurationVar(&f.wait, "wait", 0, "how long to wait for each member to use its new certificate (default: don't ask the group)")
	return cmd
}

func (f *renewFlags) run(ctx context.Context, o *options, dir string) error {
	if f.wait < 0 {
		return fmt.Errorf("--wait: must not be negative, got %s", f.wait)
	}
	holders, err := f.choose(dir)
	if err != nil {
		return err
	}
	var chosen []pki.Listed
	for _, h := range holders {
		chosen = append(chosen, h.certificates...)
	}
	renewal, err := pki.NewRenewal(dir, chosen, f.validity, time.Now)
	if err != nil {
		return err
	}
	var members quoratev1.MemberServiceClient
	if f.wait > 0 {
		group, err := o.connect()
		if err != nil {
			return err
		}
		defer group.Close()
		members = quoratev1.NewMemberServiceClient(group)
		if _, err := listLocally(ctx, members); err != nil {
			return err
		}
	}
	renewed, err := f.renew(ctx, renewal, holders, members)
	if len(renewed) == 0 {
		return err
	}
	return errors.Join(err, o.showPlain(map[string]any{"certificates": renewed}, func(p *printer) {
		for _, c := range renewed {
			p.line("%s %s: %s lasts until %s", c.Kind, c.Name, c.File, c.NotAfter.Format(time.RFC3339))
		}
	}))
}

// renew returns what it has renewed, also where it stops.
func (f *renewFlags) renew(ctx context.Context, r *pki.Renewal, holders []holder, members quoratev1.MemberServiceClient) (done []certificate, err error) {
	for _, h := range holders {
		if err := ctx.Err(); err != nil {
			return done, err
		}
		var serials []string
		for _, l := range h.certificates {
			if l, err = r.Renew(l); err != nil {
				return done, err
			}
			done = append(done, describeCertificate(l))
			if !l.Application {
				serials = append(serials, l.Serial)
			}
		}
		if members != nil && h.kind == "member" && len(serials) > 0 {
			if err := awaitRenewed(ctx, members, h.name, serials[0], f.wait); err != nil {
				return done, err
			}
		}
	}
	return done, nil
}

// choose returns the holders that the flags name.
func (f *renewFlags) choose(dir string) (holders []holder, err error) {
	listed, err := pki.List(dir)
	if err != nil {
		return nil, err
	}
	for _, kind := range holderKinds {
		at := map[string]int{}
		for _, l := range listed {
			c := describeCertificate(l)
			if c.Kind == "application" {
				c.Kind = "member"
			}
			if c.Kind != kind || !f.all && !slices.Contains(*f.names[kind], c.Name) {
				continue
			}
			if _, known := at[c.Name]; !known {
				at[c.Name], holders = len(holders), append(holders, holder{kind: kind, name: c.Name})
			}
			holders[at[c.Name]].certificates = append(holders[at[c.Name]].certificates, l)
		}
		for _, name := range *f.names[kind] {
			if _, known := at[name]; !known {
				return nil, fmt.Errorf("--%s: %s has no certificate of %q; `quorate pki list` shows whose it has", kind, dir, name)
			}
		}
	}
	switch {
	case len(holders) > 0:
		return holders, nil
	case f.all:
		return nil, fmt.Errorf("--all: the authority in %s has issued nothing", dir)
	}
	return nil, errors.New("--all, --member, --person, --adapter: one is needed")
}

// listLocally needs no leader: certificates are renewed also when their end has cost the group that.
func listLocally(ctx context.Context, members quoratev1.MemberServiceClient) ([]*quoratev1.Member, error) {
	answer, err := members.ListMembers(ctx, &quoratev1.ListMembersRequest{Read: &quoratev1.ReadOptions{Consistency: quoratev1.Consistency_CONSISTENCY_LOCAL}})
	return answer.GetMembers(), err
}

// awaitRenewed waits until a member uses the TLS certificate with that serial number, and nobody is
// refused. One that is not in the group is not waited for.
func awaitRenewed(ctx context.Context, members quoratev1.MemberServiceClient, id, serial string, limit time.Duration) error {
	ticker := time.NewTicker(renewalPoll)
	defer ticker.Stop()
	began := time.Now()
	for well := began; ; {
		all, err := listLocally(ctx, members)
		if err != nil {
			return err
		}
		at := slices.IndexFunc(all, func(m *quoratev1.Member) bool { return m.GetId() == id })
		if at < 0 {
			return nil
		}
		switch lacks := renewalLacks(all, all[at], serial); {
		case lacks == "" && time.Since(well) >= renewalSettles:
			return nil
		case lacks != "" && time.Since(began) >= limit:
			return fmt.Errorf("--wait: after %s %s; those after %s are not renewed", limit, singleLine(lacks), id)
		case lacks != "":
			well = time.Now()
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-ticker.C:
		}
	}
}

func renewalLacks(all []*quoratev1.Member, m *quoratev1.Member, serial string) string {
	for _, other := range all {
		for _, r := range other.GetRefusals() {
			if r.GetMember() == m.GetId() {
				return fmt.Sprintf("%s does not accept the certificate of %s: %s", r.GetBy(), r.GetMember(), r.GetReason())
			}
		}
	}
	switch {
	case !m.GetReachable():
		return m.GetId() + " does not answer"
	case !slices.ContainsFunc(m.GetCertificates(), func(c *quoratev1.MemberCertificate) bool { return c.GetSerial() == serial }):
		return m.GetId() + " does not use its new certificate: copy the files to it, and look at its log"
	}
	return ""
}

func newPKIAuthority(o *options, dir *string) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "authority",
		Short: "Replace the development authorities: add the next, renew all, drop the former",
		Args:  cobra.ArbitraryArgs,
		RunE:  noVerb,
	}
	step := func(use, short, next string, do func() ([]string, error)) {
		cmd.AddCommand(&cobra.Command{Use: use, Short: short, Args: cobra.NoArgs, RunE: func(*cobra.Command, []string) error {
			files, err := do()
			if err != nil {
				return err
			}
			return o.showPlain(map[string]any{"caFiles": files}, func(p *printer) {
				p.line("changed: %s", strings.Join(files, ", "))
				p.line("%s", next)
			})
		}})
	}
	step("add", "Put a new authority beside each present one; it signs from now on",
		"Give them to all members and clients first, then run `quorate pki renew --all`.",
		func() ([]string, error) { return pki.AddAuthority(*dir, time.Now()) })
	step("drop", "Take the former authorities away, once all is renewed",
		"Give them to all members and clients, once these use their renewed certificates.",
		func() ([]string, error) { return pki.DropAuthority(*dir) })
	return cmd
}
