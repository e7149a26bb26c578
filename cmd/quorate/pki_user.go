package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"quorate/member"
	"quorate/opcua/certstore"
	"quorate/opcua/login"
	"quorate/opcua/server"
)

func newPKIUser(o *options) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "user",
		Short: "The users that the group or a member lets log in over OPC UA",
		Args:  cobra.ArbitraryArgs,
		RunE:  noVerb,
	}
	f := &folderFlags{users: true}
	cmd.PersistentFlags().StringVar(&f.dataDir, "data-dir", "", "data `DIR` of the member: the dataDir of its settings")
	cmd.PersistentFlags().BoolVar(&f.group, "group", false, groupUsage)
	must(cmd.MarkPersistentFlagDirname("data-dir"))
	cmd.AddCommand(newPKIUserAdd(o, f), newPKIUserRemove(o, f), newPKIUserList(o, f))
	return cmd
}

// userList is where users are kept: in the group, or in a member's file.
type userList interface {
	addPassword(ctx context.Context, user login.User, password []byte) error
	// addCertificate trusts the certificate too.
	addCertificate(ctx context.Context, user login.User, der []byte) error
	remove(ctx context.Context, name string) error
	list(ctx context.Context) ([]login.Entry, error)
}

func (f *folderFlags) userList(o *options) (userList, error) {
	switch {
	case !f.group:
		return memberUsers{f.dataDir}, checkDataDir(f.dataDir)
	case f.dataDir != "":
		return nil, errGroupOrFolders
	}
	return groupUsers{o}, nil
}

// memberUsers are the users in a member's file.
type memberUsers struct{ dataDir string }

func (m memberUsers) addPassword(_ context.Context, user login.User, password []byte) error {
	return login.Add(member.UserFile(m.dataDir), server.RoleNames(), user, password)
}

func (m memberUsers) list(context.Context) ([]login.Entry, error) {
	return login.List(member.UserFile(m.dataDir), server.RoleNames())
}

func newPKIUserAdd(o *options, f *folderFlags) *cobra.Command {
	var role, passwordFile, certificateFile string
	cmd := &cobra.Command{
		Use:   "add NAME (--group | --data-dir DIR) --role ROLE (--password-file FILE | --certificate FILE)",
		Short: "Add a user, or change a password or a role",
		Long: `Add lets somebody log in over OPC UA, by a password or by a certificate (RSA, DER or PEM), which is trusted with it. The
password is the first line of a file, or of standard input; only a hash of it is kept. Running members take it at once.
With --data-dir, run this as the user that the member runs as, or as root.`,
		Example: `  quorate pki user add ada --group --role operator --password-file -
  quorate pki user add ada --data-dir /var/lib/quorate --role operator --password-file -
  quorate pki user add press-4 --data-dir /var/lib/quorate --role viewer --certificate press-4.der`,
		Args: cobra.ExactArgs(1),
	}
	flags := cmd.Flags()
	flags.StringVar(&role, "role", "", "what the user may do: viewer, operator or administrator")
	flags.StringVar(&passwordFile, "password-file", "", "`FILE` with the password; - for standard input")
	flags.StringVar(&certificateFile, "certificate", "", "`FILE` with the user's certificate")
	cmd.MarkFlagsMutuallyExclusive("password-file", "certificate")
	must(cmd.RegisterFlagCompletionFunc("role", cobra.FixedCompletions(server.RoleNames(), cobra.ShellCompDirectiveNoFileComp)))
	cmd.RunE = func(cmd *cobra.Command, arguments []string) error {
		kept, err := f.userList(o)
		if err != nil {
			return err
		}
		user := login.User{Name: arguments[0], Role: role}
		switch {
		case passwordFile != "":
			password, err := firstLine(o, passwordFile)
			if err != nil {
				return fmt.Errorf("--password-file: %w", err)
			}
			if err := kept.addPassword(cmd.Context(), user, password); err != nil {
				return err
			}
		case certificateFile != "":
			certificates, err := certstore.ReadCertificates(certificateFile)
			if err != nil {
				return fmt.Errorf("--certificate: %w", err)
			}
			if err := kept.addCertificate(cmd.Context(), user, certificates[0].Raw); err != nil {
				return err
			}
		default:
			return errors.New("--password-file, --certificate: one is needed")
		}
		return o.showPlain(map[string]string{"name": user.Name, "role": user.Role}, func(p *printer) {
			p.line("%s may log in as %s", user.Name, user.Role)
		})
	}
	return cmd
}

func (m memberUsers) addCertificate(_ context.Context, user login.User, leaf []byte) error {
	store, err := (&folderFlags{dataDir: m.dataDir, users: true}).open()
	if err != nil {
		return err
	}
	// The role goes first: who is trusted and not in the list is a viewer.
	if err := login.AddCertificate(member.UserFile(m.dataDir), server.RoleNames(), user, certstore.Fingerprint(leaf)); err != nil {
		return err
	}
	_, err = store.Add(leaf)
	return err
}

// firstLine reads a secret. It never comes from the arguments, which others on the machine can see.
func firstLine(o *options, name string) ([]byte, error) {
	from := o.std.in
	if name != "-" {
		file, err := os.Open(filepath.Clean(name))
		if err != nil {
			return nil, err
		}
		defer closeQuietly(file)
		from = file
	}
	raw, err := io.ReadAll(io.LimitReader(from, maxPasswordBytes+1))
	if err != nil {
		return nil, err
	}
	if len(raw) > maxPasswordBytes {
		return nil, fmt.Errorf("longer than %d bytes", maxPasswordBytes)
	}
	line, _, _ := strings.Cut(string(raw), "\n")
	return []byte(strings.TrimSuffix(line, "\r")), nil
}

func newPKIUserRemove(o *options, f *folderFlags) *cobra.Command {
	return &cobra.Command{
		Use:     "remove NAME (--group | --data-dir DIR)",
		Short:   "Remove a user; sessions that are open stay until they end",
		Example: `  quorate pki user remove ada --data-dir /var/lib/quorate`,
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, arguments []string) error {
			kept, err := f.userList(o)
			if err != nil {
				return err
			}
			if err := kept.remove(cmd.Context(), arguments[0]); err != nil {
				return err
			}
			return o.showPlain(map[string]string{"name": arguments[0]}, func(p *printer) { p.line("%s is removed", arguments[0]) })
		},
	}
}

// remove takes the trust from the user's certificates too, which would make the user a viewer otherwise.
func (m memberUsers) remove(_ context.Context, name string) error {
	entries, err := login.List(member.UserFile(m.dataDir), server.RoleNames())
	if err != nil {
		return err
	}
	store, err := (&folderFlags{dataDir: m.dataDir, users: true}).open()
	if err != nil {
		return err
	}
	for _, e := range entries {
		if e.Name != name || e.Fingerprint == "" {
			continue
		}
		if _, err := store.Reject(e.Fingerprint); err != nil && !errors.Is(err, certstore.ErrUnknown) {
			return err
		}
	}
	return login.Remove(member.UserFile(m.dataDir), server.RoleNames(), name)
}

// listedUser is a user as `pki user list` shows it.
type listedUser struct {
	Name        string `json:"name"`
	Role        string `json:"role"`
	By          string `json:"by"`
	Fingerprint string `json:"fingerprint,omitempty"`
}

func newPKIUserList(o *options, f *folderFlags) *cobra.Command {
	return &cobra.Command{
		Use:   "list (--group | --data-dir DIR)",
		Short: "List the users",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			kept, err := f.userList(o)
			if err != nil {
				return err
			}
			entries, err := kept.list(cmd.Context())
			if err != nil {
				return err
			}
			users := make([]listedUser, 0, len(entries))
			for _, e := range entries {
				u := listedUser{Name: e.Name, Role: e.Role, By: "password", Fingerprint: e.Fingerprint}
				if e.Fingerprint != "" {
					u.By = "certificate"
				}
				users = append(users, u)
			}
			return o.showPlain(map[string]any{"users": users}, func(p *printer) {
				rows := make([][]cell, 0, len(users))
				for _, u := range users {
					rows = append(rows, text(u.Name, u.Role, u.By, u.Fingerprint))
				}
				p.table([]string{"NAME", "ROLE", "BY", "FINGERPRINT"}, rows)
			})
		},
	}
}
