package main

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"time"

	"github.com/spf13/cobra"

	"quorate/member"
	"quorate/opcua/appcert"
	"quorate/opcua/certstore"
)

// folderFlags say whose trust is meant: the group's or a member's, in applications or in users.
type folderFlags struct {
	dataDir string
	users   bool
	group   bool
}

func addFolderFlags(cmd *cobra.Command) *folderFlags {
	f := &folderFlags{}
	cmd.Flags().StringVar(&f.dataDir, "data-dir", "", "data `DIR` of the member: the dataDir of its settings")
	cmd.Flags().BoolVar(&f.users, "users", false, "the certificates of users instead of those of applications")
	cmd.Flags().BoolVar(&f.group, "group", false, groupUsage)
	must(cmd.MarkFlagDirname("data-dir"))
	return f
}

// open opens the folders. The data directory must be there, since a misspelt one would be made.
func (f *folderFlags) open() (*certstore.Store, error) {
	if err := checkDataDir(f.dataDir); err != nil {
		return nil, err
	}
	if f.users {
		return certstore.Open(member.UsersDir(f.dataDir), certstore.Options{Use: certstore.User})
	}
	return certstore.Open(member.OPCUADir(f.dataDir), certstore.Options{})
}

func checkDataDir(dir string) error {
	if dir == "" {
		return errors.New("--data-dir: missing")
	}
	switch info, err := os.Stat(dir); {
	case err != nil:
		return fmt.Errorf("--data-dir: %w", err)
	case !info.IsDir():
		return fmt.Errorf("--data-dir: %s is no directory", dir)
	}
	return nil
}

// storedCertificate is a certificate of the folders as commands show it.
type storedCertificate struct {
	State          string    `json:"state"`
	Name           string    `json:"name"`
	ApplicationURI string    `json:"applicationUri"`
	Fingerprint    string    `json:"fingerprint"`
	NotBefore      time.Time `json:"notBefore,omitzero"`
	NotAfter       time.Time `json:"notAfter,omitzero"`
	File           string    `json:"file"`
	Problem        string    `json:"problem,omitempty"`
}

func describeStored(e certstore.Entry) storedCertificate {
	c := storedCertificate{
		State: string(e.State), Name: e.Certificate.Subject.CommonName, Fingerprint: e.Fingerprint, File: e.File,
		NotBefore: e.Certificate.NotBefore.UTC(), NotAfter: e.Certificate.NotAfter.UTC(),
	}
	c.ApplicationURI, c.Problem = appcert.URI(e.Certificate), e.Problem
	return c
}

func listFolders(o *options, f *folderFlags) error {
	store, err := f.open()
	if err != nil {
		return err
	}
	entries, err := store.List()
	if err != nil {
		return err
	}
	return showStored(o, entries)
}

func showStored(o *options, entries []certstore.Entry) error {
	certificates := make([]storedCertificate, 0, len(entries))
	for _, e := range entries {
		certificates = append(certificates, describeStored(e))
	}
	return showCertificates(o, certificates)
}

func showCertificates(o *options, certificates []storedCertificate) error {
	return o.showPlain(map[string]any{"certificates": certificates}, func(p *printer) {
		rows := make([][]cell, 0, len(certificates))
		for _, c := range certificates {
			if c.Problem != "" {
				rows = append(rows, text(c.State, "can't be read: "+c.Problem, "", "", c.Fingerprint))
				continue
			}
			expires := ""
			if !c.NotAfter.IsZero() { // A revocation list counts also when it is out of date.
				expires = c.NotAfter.Format(time.DateOnly)
			}
			rows = append(rows, text(c.State, c.Name, c.ApplicationURI, expires, c.Fingerprint))
		}
		p.table([]string{"STATE", "NAME", "APPLICATION URI", "EXPIRES", "FINGERPRINT"}, rows)
	})
}

// fingerprintForm is what is taken for the beginning of a fingerprint.
var fingerprintForm = regexp.MustCompile(`^[0-9A-Fa-f:]{8,}$`)

func newPKITrust(o *options) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "trust (--group | --data-dir DIR) (FINGERPRINT | FILE)…",
		Short: "Let the group or a member trust certificates over OPC UA, at once",
		Long: `Trust moves certificates that the member has refused from rejected to trusted, by the first 8 or more digits of their
SHA-256, which "quorate pki list --data-dir DIR" shows. Compare them with what the client says of itself.

It also takes files, DER or PEM: certificates of applications that have not come yet, or of an authority whose applications shall
all be trusted. The member need not be restarted, nor run. Run this as the user that the member runs as.

With --group all members trust them, and files may hold revocation lists too. A fingerprint is then looked up in the folders of
--data-dir, which stay as they are.`,
		Example: `  quorate pki trust --group plant-ca.pem plant-ca.crl
  quorate pki trust --group --data-dir /var/lib/quorate 5f0a93c2
  quorate pki list --data-dir /var/lib/quorate
  quorate pki trust --data-dir /var/lib/quorate 5f0a93c2
  quorate pki trust --data-dir /var/lib/quorate pki/opcua-ca.pem`,
		Args: cobra.MinimumNArgs(1),
	}
	f := addFolderFlags(cmd)
	issuer := cmd.Flags().Bool("issuer", false, "with --group: the certificates complete chains, and are not trusted for themselves")
	cmd.ValidArgsFunction = func(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
		return nil, cobra.ShellCompDirectiveDefault
	}
	cmd.RunE = func(cmd *cobra.Command, arguments []string) error {
		if f.group {
			return trustInGroup(cmd.Context(), o, f, *issuer, arguments)
		}
		if *issuer {
			return errors.New("--issuer: only with --group; a member has them in its folder issuers/certs")
		}
		return moveStored(o, f, arguments, func(store *certstore.Store, argument string) ([]certstore.Entry, error) {
			if _, err := os.Stat(argument); err != nil && fingerprintForm.MatchString(argument) {
				e, err := store.Trust(argument)
				return []certstore.Entry{e}, err
			}
			certificates, err := certstore.ReadCertificates(argument)
			if err != nil {
				return nil, err
			}
			var added []certstore.Entry
			for _, c := range certificates {
				e, err := store.Add(c.Raw)
				if err != nil {
					return added, err
				}
				added = append(added, e)
			}
			return added, nil
		})
	}
	return cmd
}

func newPKIReject(o *options) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "reject (--group | --data-dir DIR) FINGERPRINT…",
		Short: "Take the trust over OPC UA from certificates",
		Long: `Reject moves certificates from trusted to rejected. New connections are refused at once; those that are open end when
their security token is due for renewal, within an hour. What an authority has signed stays trusted as long as the authority is.

With --group it removes certificates or revocation lists from the group's lists. Each of the two leaves the other as it is.`,
		Example: `  quorate pki reject --data-dir /var/lib/quorate 5f0a93c2`,
		Args:    cobra.MinimumNArgs(1),
	}
	f := addFolderFlags(cmd)
	cmd.RunE = func(cmd *cobra.Command, arguments []string) error {
		if f.group {
			return rejectInGroup(cmd.Context(), o, f, arguments)
		}
		return moveStored(o, f, arguments, func(store *certstore.Store, argument string) ([]certstore.Entry, error) {
			e, err := store.Reject(argument)
			return []certstore.Entry{e}, err
		})
	}
	return cmd
}

// moveStored does one thing for each argument and shows what came of it, up to the first that failed.
func moveStored(o *options, f *folderFlags, arguments []string, do func(*certstore.Store, string) ([]certstore.Entry, error)) error {
	store, err := f.open()
	if err != nil {
		return err
	}
	var done []certstore.Entry
	for _, argument := range arguments {
		moved, err := do(store, argument)
		if err != nil {
			if len(done) > 0 {
				err = errors.Join(err, showStored(o, done))
			}
			return err
		}
		done = append(done, moved...)
	}
	return showStored(o, done)
}
