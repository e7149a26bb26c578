package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"quorate/input"
	quoratev1 "quorate/proto/quorate/v1"
)

// originTypes are also the keys of each type's settings.
var originTypes = []string{"local", "nfs", "smb", "s3", "sftp"}

// Where in an origin the setting of a flag is.
const (
	atTop    = ""
	inHealth = "health"
	inType   = "type"
)

// originFlags are the settings that have a flag. Its name is the setting's key, with - for _.
var originFlags = []struct{ name, within, usage string }{
	{"type", atTop, "`TYPE` of the storage: " + strings.Join(originTypes, ", ")},
	{"place", atTop, "`PATH` in the tree at which its files appear (default /)"},
	{"priority", atTop, "the lowest `N` is preferred (default 100)"},
	{"role", atTop, "least `ROLE` that may read it: viewer, operator (the default) or administrator"},
	{"members", atTop, "`IDS` of the members that reach it, with commas (default: all; a local origin needs one)"},
	{"enabled", atTop, "--enabled=false keeps it out of the tree"},
	{"ignore-case", atTop, "its names compare without case"},
	{"relist-interval", atTop, "how often a watched directory is listed if the origin can't notify (default 1m)"},
	{"health-interval", inHealth, "time between two checks (default: the member's setting)"},
	{"health-timeout", inHealth, "how long a check may take (default: the member's setting)"},
	{"health-failures", inHealth, "`N` failures in a row make it unhealthy (default: the member's setting)"},
	{"path", inType, "local, nfs, sftp, smb: the `DIRECTORY`"},
	{"marker", inType, "nfs: `NAME` of a file that shows that it is mounted (default: it must be a mount point)"},
	{"address", inType, "sftp, smb: `HOST[:PORT]` of the server"},
	{"user", inType, "sftp, smb: `NAME` to log in with"},
	{"password-secret", inType, "sftp, smb: `NAME` of the password in each member's origins.secrets"},
	{"connections", inType, "sftp, smb: at most `N` connections (default 4)"},
	{"key-secret", inType, "sftp: `NAME` of the private key in each member's origins.secrets"},
	{"known-hosts", inType, "sftp: `FILE` like ~/.ssh/known_hosts, from which the server's keys are taken"},
	{"share", inType, "smb: `NAME` of the share"},
	{"domain", inType, "smb: the user's `DOMAIN`"},
	{"endpoint", inType, "s3: `URL` of the server"},
	{"bucket", inType, "s3: `NAME` of the bucket"},
	{"prefix", inType, "s3: `DIRECTORY` within the bucket"},
	{"region", inType, "s3: `REGION` (default us-east-1)"},
	{"access-key", inType, "s3: `ID` of the access key; none for a public bucket"},
	{"secret-key-secret", inType, "s3: `NAME` of the secret key in each member's origins.secrets"},
	{"authority", inType, "s3: PEM `FILE` of the authorities to trust in place of the system's"},
}

// originSettings are what a command line says of an origin: a document, and flags on top of it.
type originSettings struct {
	flags *pflag.FlagSet
	file  string
	// tree and document are the file, as it is written and as a message.
	tree     map[string]any
	document quoratev1.Origin
}

func (o *options) addOriginSettings(cmd *cobra.Command) *originSettings {
	s := &originSettings{flags: cmd.Flags()}
	s.flags.SortFlags = false
	s.flags.StringVarP(&s.file, "file", "f", "", "`FILE` with the settings in YAML or JSON, or - for standard input; flags win")
	for _, f := range originFlags {
		switch f.name {
		case "priority", "connections", "health-failures":
			s.flags.Uint32(f.name, 0, f.usage)
		case "enabled", "ignore-case":
			s.flags.Bool(f.name, false, f.usage)
		case "relist-interval", "health-interval", "health-timeout":
			s.flags.Duration(f.name, 0, f.usage)
		case "members":
			s.flags.StringSlice(f.name, nil, f.usage)
		default:
			s.flags.String(f.name, "", f.usage)
		}
	}
	fixed := func(names ...string) cobra.CompletionFunc {
		return cobra.FixedCompletions(names, cobra.ShellCompDirectiveNoFileComp)
	}
	must(errors.Join(cmd.MarkFlagFilename("file", "yaml", "yml", "json"), cmd.MarkFlagFilename("known-hosts"), cmd.MarkFlagFilename("authority"),
		cmd.RegisterFlagCompletionFunc("type", fixed(originTypes...)),
		cmd.RegisterFlagCompletionFunc("role", fixed("viewer", "operator", "administrator")),
		cmd.RegisterFlagCompletionFunc("members", func(cmd *cobra.Command, _ []string, begun string) ([]string, cobra.ShellCompDirective) {
			return o.completeMembers(cmd, nil, begun)
		})))
	return s
}

// read reads the document, and returns the id that it or the argument gives.
func (s *originSettings) read(stdin io.Reader, arguments []string) (id string, err error) {
	given := s.flags.Changed("file")
	if given {
		raw, err := readDocument(stdin, "--file", s.file)
		if err != nil {
			return "", err
		}
		if s.tree, err = input.ParseMessage(raw, "origin", &s.document); err != nil {
			return "", fmt.Errorf("%s: %w", s.file, err)
		}
	}
	for _, f := range originFlags {
		given = given || s.flags.Changed(f.name)
	}
	id = s.document.GetId()
	switch {
	case !given:
		return "", errors.New("no setting is given: use flags such as --type and --priority, or --file")
	case len(arguments) == 0 && id == "":
		return "", errors.New("ID: missing; give it as the argument, or as id in the file")
	case len(arguments) == 0:
		return id, nil
	case id != "" && id != arguments[0]:
		return "", fmt.Errorf("ID: is %q, but %s has the id %q", arguments[0], s.file, id)
	}
	return arguments[0], nil
}

// apply changes what is given of an origin, and leaves the rest.
func (s *originSettings) apply(stdin io.Reader, origin *quoratev1.Origin) error {
	id, before := origin.GetId(), origin.GetType()
	overlay(origin.ProtoReflect(), s.document.ProtoReflect(), s.tree)
	kind := origin.GetType()
	if s.flags.Changed("type") {
		kind = s.flags.Lookup("type").Value.String()
	}
	if !slices.Contains(originTypes, kind) {
		return fmt.Errorf("type: must be one of %s, got %q", strings.Join(originTypes, ", "), kind)
	}
	fields := origin.ProtoReflect().Descriptor().Fields()
	if old := fields.ByTextName(before); old != nil && kind != before {
		origin.ProtoReflect().Clear(old)
	}
	tree, err := s.flagTree(kind, fields.ByTextName(kind).Message())
	if err != nil {
		return err
	}
	flagged := &quoratev1.Origin{}
	if err := input.Fill(tree, flagged); err != nil {
		return err
	}
	overlay(origin.ProtoReflect(), flagged.ProtoReflect(), tree)
	origin.Id = id
	return s.readNamedFiles(stdin, origin)
}

// flagTree is the document that the flags stand for. Own describes the settings of the origin's type.
func (s *originSettings) flagTree(kind string, own protoreflect.MessageDescriptor) (map[string]any, error) {
	tree := map[string]any{}
	for _, f := range originFlags {
		if !s.flags.Changed(f.name) {
			continue
		}
		key, at := strings.ReplaceAll(strings.TrimPrefix(f.name, inHealth+"-"), "-", "_"), tree
		if f.within == inType && own.Fields().ByTextName(key) == nil {
			return nil, fmt.Errorf("--%s: no setting of the type %s, which has --%s", f.name, kind,
				strings.NewReplacer("_", "-", ", ", ", --").Replace(input.KnownKeys(own)))
		}
		if group := strings.Replace(f.within, inType, kind, 1); group != atTop {
			if tree[group] == nil {
				tree[group] = map[string]any{}
			}
			at = tree[group].(map[string]any)
		}
		var err error
		if at[key], err = s.flagValue(f.name); err != nil {
			return nil, err
		}
	}
	return tree, nil
}

// flagValue is a flag's value as a document has it; nil takes the setting away.
func (s *originSettings) flagValue(name string) (any, error) {
	switch value := s.flags.Lookup(name).Value; {
	case name == "known-hosts" || name == "authority":
		return nil, nil // See readNamedFiles.
	case (name == "path" || name == "place") && len(value.String()) > 1:
		return strings.TrimSuffix(value.String(), "/"), nil // A shell completes a directory with it.
	case value.Type() == "bool":
		return s.flags.GetBool(name)
	case value.Type() == "stringSlice":
		return s.flags.GetStringSlice(name)
	case value.Type() != "duration":
		return value.String(), nil // Protobuf's JSON takes numbers as text too.
	}
	d, err := s.flags.GetDuration(name)
	if d < 0 {
		return nil, fmt.Errorf("--%s: must not be negative, got %s", name, d)
	}
	if d == 0 {
		return nil, err
	}
	return input.InSeconds(d), err
}

// readNamedFiles sets the settings whose flags name a file.
func (s *originSettings) readNamedFiles(stdin io.Reader, origin *quoratev1.Origin) error {
	if name := s.flags.Lookup("known-hosts").Value.String(); name != "" {
		lines, err := readText(stdin, "--known-hosts", name)
		if err != nil {
			return err
		}
		if origin.Sftp.KnownHosts, err = keysOfHost(lines, origin.GetSftp().GetAddress()); err != nil {
			return fmt.Errorf("--known-hosts %s: %w", name, err)
		}
	}
	if name := s.flags.Lookup("authority").Value.String(); name != "" {
		pem, err := readText(stdin, "--authority", name)
		if err != nil {
			return err
		}
		if origin.S3.Authority, err = certificatesOf(pem); err != nil {
			return fmt.Errorf("--authority %s: %w", name, err)
		}
	}
	return nil
}

// overlay copies the fields that a tree names from its message, those too that it sets to nothing.
func overlay(to, from protoreflect.Message, tree map[string]any) {
	for key, value := range tree {
		field := input.FieldOf(to.Descriptor(), key)
		switch below, ok := value.(map[string]any); {
		case ok:
			overlay(to.Mutable(field).Message(), from.Get(field).Message(), below)
		case from.Has(field):
			to.Set(field, from.Get(field))
		default:
			to.Clear(field)
		}
	}
}

func newOriginRegister(o *options) *cobra.Command {
	cmd := &cobra.Command{
		Use: "register [ID] (--type TYPE … | -f FILE)", Short: "Add a storage to the tree", Args: cobra.MaximumNArgs(1),
		Long: `Register adds an origin. Its directory must lie within origins.directories of the members that reach it. Passwords and keys are never
given here: they are named, and each member has them in its own origins.secrets.`,
		Example: `  quorate origin register plant --type local --path /srv/plant --members m1 --priority 10
  quorate origin register nas --type smb --address nas.plant --share recipes --user quorate --password-secret nas --place /recipes
  quorate origin register lake --type s3 --endpoint https://s3.plant --bucket exports --access-key quorate --secret-key-secret lake
  quorate origin register vendor --type sftp --address files.plant --path /out --user quorate --key-secret vendor --known-hosts ~/.ssh/known_hosts
  quorate origin register -f nas.yaml`,
	}
	settings := o.addOriginSettings(cmd)
	cmd.RunE = o.withOrigins(func(ctx context.Context, c originClients, arguments []string) error {
		id, err := settings.read(o.std.in, arguments)
		if err != nil {
			return err
		}
		origin := &quoratev1.Origin{Id: id}
		if err := settings.apply(o.std.in, origin); err != nil {
			return err
		}
		answer, err := c.RegisterOrigin(ctx, &quoratev1.RegisterOriginRequest{RequestId: o.newRequestID(), Origin: origin})
		if err != nil {
			return err
		}
		return o.show(answer, func(p *printer) {
			p.line("registered origin %s; see whether the members reach it: %s origin check %s", id, commandName(), id)
		})
	})
	return cmd
}

func newOriginUpdate(o *options) *cobra.Command {
	cmd := &cobra.Command{
		Use: "update [ID] (FLAG… | -f FILE)", Short: "Change the settings of an origin that are given, and keep the others",
		Long: `Update changes what flags or a file name, and keeps the rest. An empty value takes a setting back to its default: "" or a duration of 0
in a flag, null in a file.`,
		Example: `  quorate origin update nas --priority 5 --health-interval 10s
  quorate origin update vendor --known-hosts new_keys
  quorate origin update -f nas.yaml`,
		Args: cobra.MaximumNArgs(1), ValidArgsFunction: o.completeOrigin,
	}
	settings := o.addOriginSettings(cmd)
	expect := cmd.Flags().Uint64("expect-revision", 0, "fail unless the origin was last changed at this `REVISION` (default: the one just before)")
	cmd.RunE = o.withOrigins(func(ctx context.Context, c originClients, arguments []string) error {
		id, err := settings.read(o.std.in, arguments)
		if err != nil {
			return err
		}
		current, err := c.GetOrigin(ctx, &quoratev1.GetOriginRequest{Id: id})
		if err != nil {
			return err
		}
		origin := proto.CloneOf(current.GetOrigin().GetOrigin())
		if err := settings.apply(o.std.in, origin); err != nil {
			return err
		}
		answer, err := c.UpdateOrigin(ctx, &quoratev1.UpdateOriginRequest{
			RequestId: o.newRequestID(), Origin: origin, ExpectedRevision: cmp.Or(*expect, current.GetOrigin().GetRevision()),
		})
		if err != nil {
			return err
		}
		return o.show(answer, func(p *printer) { p.line("updated origin %s", id) })
	})
	return cmd
}
