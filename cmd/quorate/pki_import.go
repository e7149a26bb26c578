package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"quorate/fsm"
	"quorate/member"
	"quorate/opcua/login"
	"quorate/opcua/server"
	"quorate/owner"
	quoratev1 "quorate/proto/quorate/v1"
)

// A take-over is sent in parts that a member takes: so many entries at most, and no more once one
// has so many bytes.
const (
	importPartEntries = 256
	importPartBytes   = 256 << 10
)

func newPKIImport(o *options) *cobra.Command {
	var dataDir string
	var keep bool
	cmd := &cobra.Command{
		Use:   "import --data-dir DIR",
		Short: "Take a member's trusted certificates, revocation lists and users over into the group",
		Long: `Import adds what stands in a member's folders to the lists of the group, which all members go by. A user that the group has
already keeps the group's password and role. Then the files are moved to a new folder opcua/imported-… of the data directory, so
that what is removed from the group later is gone at this member too. Run this as the user that the member runs as; it may be repeated.`,
		Example: `  quorate pki import --data-dir /var/lib/quorate`,
		Args:    cobra.NoArgs,
	}
	cmd.Flags().StringVar(&dataDir, "data-dir", "", "data `DIR` of the member: the dataDir of its settings")
	cmd.Flags().BoolVar(&keep, "keep", false, "leave the files where they are, and in force at that member")
	must(cmd.MarkFlagDirname("data-dir"))
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		found, err := readFolders(dataDir)
		if err != nil {
			return err
		}
		result := &imported{Skipped: []string{}}
		if err := o.withTrust(func(c trustClient) error { return found.send(cmd.Context(), c, result) }); err != nil {
			return err
		}
		if !keep && len(found.files) > 0 {
			if result.MovedTo, err = setAside(member.OPCUADir(dataDir), found.files); err != nil {
				return fmt.Errorf("the group has taken all over, but files are still in force at the member: %w", err)
			}
		}
		return o.showPlain(result, result.print)
	}
	return cmd
}

// imported is what a take-over did.
type imported struct {
	Items  int `json:"items"`
	Logins int `json:"logins"`
	// Skipped are the users whose login the group had.
	Skipped []string `json:"skipped"`
	MovedTo string   `json:"movedTo"`
}

func (i *imported) print(p *printer) {
	p.line("new in the group: %d certificates and revocation lists, %d logins", i.Items, i.Logins)
	if len(i.Skipped) > 0 {
		p.line("the group keeps its own login of %s", strings.Join(i.Skipped, ", "))
	}
	if i.MovedTo != "" {
		p.line("the files are now in %s", i.MovedTo)
	}
}

// folderContents is whom a member lets in by its own files.
type folderContents struct {
	items  []*quoratev1.TrustItem
	logins []*quoratev1.Login
	files  []string
}

func readFolders(dataDir string) (*folderContents, error) {
	found := &folderContents{}
	for _, f := range []*folderFlags{{dataDir: dataDir}, {dataDir: dataDir, users: true}} {
		store, err := f.open()
		if err != nil {
			return nil, err
		}
		all, files, err := store.Export()
		if err != nil {
			return nil, err
		}
		found.items, found.files = append(found.items, itemsOf(f.store(), all)...), append(found.files, files...)
	}
	logins, err := login.Export(member.UserFile(dataDir), server.RoleNames())
	if err != nil {
		return nil, err
	}
	slices.SortFunc(logins, func(a, b login.Login) int { return strings.Compare(a.Name+":"+a.Fingerprint, b.Name+":"+b.Fingerprint) })
	for _, l := range logins {
		found.logins = append(found.logins, &quoratev1.Login{Name: l.Name, Role: l.Role, PasswordHash: l.Hash, Fingerprint: l.Fingerprint})
	}
	if len(logins) > 0 {
		found.files = append(found.files, member.UserFile(dataDir))
	}
	return found, nil
}

// send gives the group what it lacks.
func (f *folderContents) send(ctx context.Context, c trustClient, result *imported) error {
	has, err := c.list(ctx)
	if err != nil {
		return err
	}
	id := c.o.newRequestID()
	for i, part := range f.parts(has, result) {
		part.RequestId = fmt.Sprintf("%s-%d", id, i)
		if _, err := c.service.ChangeTrust(ctx, part); err != nil {
			return err
		}
	}
	return nil
}

// parts are the changes that add what the group lacks, which result counts. Logins go first: whose
// certificate is trusted without one is a viewer.
func (f *folderContents) parts(has *quoratev1.ListTrustResponse, result *imported) (parts []*quoratev1.ChangeTrustRequest) {
	next := func() *quoratev1.ChangeTrustRequest {
		if n := len(parts) - 1; n < 0 || len(parts[n].PutItems)+len(parts[n].PutLogins) == importPartEntries || proto.Size(parts[n]) >= importPartBytes {
			parts = append(parts, &quoratev1.ChangeTrustRequest{})
		}
		return parts[len(parts)-1]
	}
	for _, l := range f.logins {
		if slices.ContainsFunc(has.GetLogins(), func(h *quoratev1.ListedLogin) bool {
			return h.GetFingerprint() == l.GetFingerprint() && (l.GetFingerprint() != "" || h.GetName() == l.GetName())
		}) {
			result.Skipped = append(result.Skipped, l.GetName())
			continue
		}
		part := next()
		part.PutLogins = append(part.PutLogins, l)
		result.Logins++
	}
	kinds := map[string]string{}
	for _, item := range has.GetItems() {
		kinds[item.GetStore()+itemFingerprint(item)] = item.GetKind()
	}
	for _, item := range f.items {
		key := item.GetStore() + itemFingerprint(item)
		if kinds[key] == item.GetKind() || kinds[key] == fsm.TrustKindTrusted {
			continue
		}
		kinds[key] = item.GetKind()
		part := next()
		part.PutItems = append(part.PutItems, item)
		result.Items++
	}
	return parts
}

// setAside moves files below dir into a new folder there, and returns that.
func setAside(dir string, files []string) (string, error) {
	aside, err := os.MkdirTemp(dir, "imported-")
	if err != nil {
		return "", err
	}
	theirs, err := owner.Of(dir)
	if err == nil {
		err = theirs.Give(aside)
	}
	if err != nil {
		return "", err
	}
	for _, file := range files {
		below, err := filepath.Rel(dir, file)
		if err != nil {
			return "", err
		}
		to := filepath.Join(aside, below)
		if err := owner.MkdirAll(filepath.Dir(to), 0o700); err != nil {
			return "", err
		}
		if err := os.Rename(file, to); err != nil {
			return "", err
		}
	}
	return aside, nil
}
