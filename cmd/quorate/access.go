package main

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"quorate/fsm"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
)

func newAccess(o *options) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "access",
		Short: "Take access away from people, members, adapters, applications and certificates",
		Args:  cobra.ArbitraryArgs,
		RunE:  noVerb,
	}
	cmd.AddCommand(newAccessRevoke(o), newAccessRestore(o), newAccessList(o))
	return cmd
}

// subjectFlags name whom a revocation is about: there is one for each kind.
type subjectFlags struct {
	cmd    *cobra.Command
	issuer string
}

var subjectKinds = []struct{ kind, usage string }{
	{fsm.SubjectPerson, "a person's or OPC UA user's `NAME`, whatever certificate or password he shows"},
	{fsm.SubjectMember, "a member's `ID`"},
	{fsm.SubjectAdapter, "an adapter's `NAME`"},
	{fsm.SubjectApplication, "an OPC UA application's `URI`"},
	{fsm.SubjectSerial, "a certificate's serial number, in `HEX`"},
	{fsm.SubjectFingerprint, "a certificate's SHA-256, in `HEX`"},
}

func addSubjectFlags(cmd *cobra.Command) *subjectFlags {
	f := &subjectFlags{cmd: cmd}
	for _, k := range subjectKinds {
		cmd.Flags().StringArray(k.kind, nil, k.usage) // An array, so that a second value is not dropped in silence.
	}
	cmd.Flags().StringVar(&f.issuer, "issuer", "", "with --serial: the common `NAME` of its issuer; without it, any")
	return f
}

// subject returns the one that the flags name, or the certificate in a file.
func (f *subjectFlags) subject(files []string) (*quoratev1.AccessSubject, error) {
	var named []*quoratev1.AccessSubject
	for _, k := range subjectKinds {
		values, _ := f.cmd.Flags().GetStringArray(k.kind)
		for _, value := range values {
			named = append(named, &quoratev1.AccessSubject{Kind: k.kind, Value: plainValue(k.kind, value), Issuer: f.issuer})
		}
	}
	if len(named)+len(files) != 1 {
		return nil, errors.New("name one of --person, --member, --adapter, --application, --serial, --fingerprint, or a certificate's file")
	}
	if f.issuer != "" && !f.cmd.Flags().Changed(fsm.SubjectSerial) {
		return nil, errors.New("--issuer: goes with --serial alone")
	}
	if len(named) == 1 {
		if refusal := fsm.CheckSubject(named[0]); refusal != nil {
			return nil, fmt.Errorf("--%s: %s", named[0].GetKind(), refusal.GetMessage())
		}
		return named[0], nil
	}
	marks, err := pki.ReadMarks(files[0])
	if err != nil {
		return nil, err
	}
	return &quoratev1.AccessSubject{Kind: fsm.SubjectFingerprint, Value: marks.Fingerprints[0]}, nil
}

// plainValue takes hex digits as tools print them: in either case, with colons or spaces.
func plainValue(kind, value string) string {
	if kind != fsm.SubjectSerial && kind != fsm.SubjectFingerprint {
		return value
	}
	value = strings.TrimPrefix(strings.NewReplacer(":", "", " ", "").Replace(strings.ToLower(value)), "0x")
	if kind == fsm.SubjectSerial && value != "" {
		return cmp.Or(strings.TrimLeft(value, "0"), "0")
	}
	return value
}

func newAccessRevoke(o *options) *cobra.Command {
	request := &quoratev1.RevokeAccessRequest{}
	cmd := &cobra.Command{
		Use:     "revoke [CERTIFICATE]",
		Short:   "Refuse somebody at every port of every member, and end his connections",
		Example: "  quorate access revoke --person eve --reason \"has left\"\n  quorate access revoke pki/eve.pem --reason \"laptop lost\"",
		Args:    cobra.MaximumNArgs(1),
	}
	flags := addSubjectFlags(cmd)
	cmd.Flags().StringVar(&request.Reason, "reason", "", "why, for administrators; up to 256 bytes")
	cmd.Flags().BoolVar(&request.Force, "force", false, "also if it locks you out, or costs the group its quorum")
	cmd.RunE = func(cmd *cobra.Command, files []string) (err error) {
		if request.Subject, err = flags.subject(files); err != nil {
			return err
		}
		request.RequestId = o.newRequestID()
		return o.access(func(client quoratev1.AccessServiceClient) error {
			answer, err := client.RevokeAccess(cmd.Context(), request)
			if err != nil {
				return err
			}
			return o.show(answer, func(p *printer) { p.line("%s is revoked", fsm.DescribeSubject(request.GetSubject())) })
		})
	}
	return cmd
}

func newAccessRestore(o *options) *cobra.Command {
	cmd := &cobra.Command{Use: "restore [CERTIFICATE]", Short: "Undo a revocation", Args: cobra.MaximumNArgs(1)}
	flags := addSubjectFlags(cmd)
	cmd.RunE = func(cmd *cobra.Command, files []string) error {
		subject, err := flags.subject(files)
		if err != nil {
			return err
		}
		return o.access(func(client quoratev1.AccessServiceClient) error {
			answer, err := client.RestoreAccess(cmd.Context(), &quoratev1.RestoreAccessRequest{RequestId: o.newRequestID(), Subject: subject})
			if err != nil {
				return err
			}
			return o.show(answer, func(p *printer) { p.line("%s is no longer revoked", fsm.DescribeSubject(subject)) })
		})
	}
	return cmd
}

func newAccessList(o *options) *cobra.Command {
	cmd := &cobra.Command{Use: "list", Aliases: []string{"ls"}, Short: "List the revocations", Args: cobra.NoArgs}
	read := addReadFlags(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		options, err := read.options()
		if err != nil {
			return err
		}
		return o.access(func(client quoratev1.AccessServiceClient) error {
			answer, err := client.ListRevocations(cmd.Context(), &quoratev1.ListRevocationsRequest{Read: options})
			if err != nil {
				return err
			}
			return o.show(answer, func(p *printer) {
				var rows [][]cell
				for _, r := range answer.GetRevocations() {
					s := r.GetSubject()
					rows = append(rows, text(s.GetKind(), s.GetValue(), s.GetIssuer(), moment(r.GetSince()), r.GetActor().GetName(), r.GetReason()))
				}
				p.table([]string{"KIND", "REVOKED", "ISSUER", "SINCE", "BY", "REASON"}, rows)
			})
		})
	}
	return cmd
}

func (o *options) access(do func(quoratev1.AccessServiceClient) error) error {
	group, err := o.connect()
	if err != nil {
		return err
	}
	defer group.Close()
	return do(quoratev1.NewAccessServiceClient(group))
}
