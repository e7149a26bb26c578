package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"quorate/fsm"
	"quorate/opcua/certstore"
	"quorate/opcua/login"
	quoratev1 "quorate/proto/quorate/v1"
)

// groupUsage describes --group.
const groupUsage = "the lists of the group, which all members go by, instead of one member's folders"

// minFingerprint is the least of a fingerprint that names something.
const minFingerprint = 8

var errGroupOrFolders = errors.New("--group, --data-dir: give one, for the group's lists or for a member's folders")

// trustClient reads and changes the group's lists.
type trustClient struct {
	o       *options
	service quoratev1.TrustServiceClient
}

func (o *options) withTrust(do func(trustClient) error) error {
	group, err := o.connect()
	if err != nil {
		return err
	}
	defer group.Close()
	return do(trustClient{o, quoratev1.NewTrustServiceClient(group)})
}

func (c trustClient) list(ctx context.Context) (*quoratev1.ListTrustResponse, error) {
	return c.service.ListTrust(ctx, &quoratev1.ListTrustRequest{})
}

func (c trustClient) change(ctx context.Context, request *quoratev1.ChangeTrustRequest) error {
	request.RequestId = c.o.newRequestID()
	_, err := c.service.ChangeTrust(ctx, request)
	return err
}

func (o *options) changeTrust(ctx context.Context, request *quoratev1.ChangeTrustRequest) error {
	return o.withTrust(func(c trustClient) error { return c.change(ctx, request) })
}

// store is the group's store that the flags mean.
func (f *folderFlags) store() string {
	if f.users {
		return fsm.StoreUsers
	}
	return fsm.StoreApplications
}

// itemsOf returns what is to be put into a store. Issuers come first, so that one which is trusted
// as well ends up trusted.
func itemsOf(store string, all *certstore.Shared) (items []*quoratev1.TrustItem) {
	add := func(kind string, list [][]byte) {
		for _, der := range list {
			items = append(items, &quoratev1.TrustItem{Store: store, Kind: kind, Der: der})
		}
	}
	// Revocations go before what they restrict, for a change that is sent in parts.
	add(fsm.TrustKindCRL, all.RevocationLists)
	add(fsm.TrustKindIssuer, all.Issuers)
	add(fsm.TrustKindTrusted, all.Trusted)
	return items
}

// showItems shows items in the state of their kind, or in another one.
func showItems(o *options, items []*quoratev1.TrustItem, state string) error {
	certificates := make([]storedCertificate, 0, len(items))
	for _, item := range items {
		e, issuer := certstore.Describe(item.GetDer())
		c := storedCertificate{Name: issuer, Fingerprint: e.Fingerprint}
		if e.Certificate != nil {
			c = describeStored(e)
		}
		if c.State = state; state == "" {
			c.State = item.GetKind()
		}
		certificates = append(certificates, c)
	}
	return showCertificates(o, certificates)
}

func listGroup(ctx context.Context, o *options, f *folderFlags) error {
	if f.dataDir != "" {
		return errGroupOrFolders
	}
	return o.withTrust(func(c trustClient) error {
		all, err := c.list(ctx)
		if err != nil {
			return err
		}
		return showItems(o, slices.DeleteFunc(all.GetItems(), func(i *quoratev1.TrustItem) bool { return i.GetStore() != f.store() }), "")
	})
}

// trustInGroup adds files, and certificates that the member of --data-dir has seen.
func trustInGroup(ctx context.Context, o *options, f *folderFlags, issuer bool, arguments []string) error {
	all := &certstore.Shared{}
	for _, argument := range arguments {
		if _, err := os.Stat(argument); err != nil && fingerprintForm.MatchString(argument) {
			der, err := f.seenCertificate(argument)
			if err != nil {
				return err
			}
			if issuer {
				all.Issuers = append(all.Issuers, der)
			} else {
				all.Trusted = append(all.Trusted, der)
			}
			continue
		}
		if holds, err := all.AddFile(argument, !issuer); err != nil {
			return err
		} else if !holds {
			_, why := certstore.ReadCertificates(argument)
			return errors.Join(fmt.Errorf("%s holds neither certificate nor revocation list", argument), why)
		}
	}
	items := itemsOf(f.store(), all)
	if err := o.changeTrust(ctx, &quoratev1.ChangeTrustRequest{PutItems: items}); err != nil {
		return err
	}
	return showItems(o, items, "")
}

// seenCertificate finds a certificate in a member's folders.
func (f *folderFlags) seenCertificate(fingerprint string) ([]byte, error) {
	if f.dataDir == "" {
		return nil, fmt.Errorf("--data-dir: missing: %s is no file, and a fingerprint is looked up at the member that refused it", fingerprint)
	}
	store, err := f.open()
	if err != nil {
		return nil, err
	}
	entries, err := store.List()
	if err != nil {
		return nil, err
	}
	e, err := byFingerprint(entries, func(e certstore.Entry) string { return e.Fingerprint }, fingerprint, "in "+f.dataDir)
	if err != nil {
		return nil, err
	}
	if e.Problem != "" {
		return nil, fmt.Errorf("fingerprint %s: the certificate can't be read: %s", fingerprint, e.Problem)
	}
	return e.Certificate.Raw, nil
}

// byFingerprint returns the one whose fingerprint begins so.
func byFingerprint[T any](all []T, of func(T) string, given, where string) (found T, err error) {
	prefix, whole := strings.ToLower(strings.ReplaceAll(given, ":", "")), ""
	if len(prefix) < minFingerprint {
		return found, fmt.Errorf("fingerprint: %q has less than %d digits", given, minFingerprint)
	}
	for _, one := range all {
		if fingerprint := of(one); strings.HasPrefix(fingerprint, prefix) {
			if whole != "" && whole != fingerprint {
				return found, fmt.Errorf("fingerprint %s: %w", given, certstore.ErrAmbiguous)
			}
			found, whole = one, fingerprint
		}
	}
	if whole == "" {
		return found, fmt.Errorf("fingerprint %s %s: %w", given, where, certstore.ErrUnknown)
	}
	return found, nil
}

func itemFingerprint(item *quoratev1.TrustItem) string { return certstore.Fingerprint(item.GetDer()) }

func rejectInGroup(ctx context.Context, o *options, f *folderFlags, arguments []string) error {
	if f.dataDir != "" {
		return errGroupOrFolders
	}
	return o.withTrust(func(c trustClient) error {
		all, err := c.list(ctx)
		if err != nil {
			return err
		}
		inStore := slices.DeleteFunc(all.GetItems(), func(i *quoratev1.TrustItem) bool { return i.GetStore() != f.store() })
		var removed []*quoratev1.TrustItem
		request := &quoratev1.ChangeTrustRequest{}
		for _, argument := range arguments {
			item, err := byFingerprint(inStore, itemFingerprint, argument, "among the group's "+f.store())
			if err != nil {
				return err
			}
			removed = append(removed, item)
			request.RemoveItems = append(request.RemoveItems, &quoratev1.TrustItemName{Store: f.store(), Fingerprint: itemFingerprint(item)})
		}
		if err := c.change(ctx, request); err != nil {
			return err
		}
		return showItems(o, removed, "removed")
	})
}

// groupUsers are the users of the group.
type groupUsers struct{ o *options }

func (g groupUsers) addPassword(ctx context.Context, user login.User, password []byte) error {
	hash, err := login.Hash(password)
	if err != nil {
		return err
	}
	return g.o.changeTrust(ctx, &quoratev1.ChangeTrustRequest{PutLogins: []*quoratev1.Login{{Name: user.Name, Role: user.Role, PasswordHash: hash}}})
}

func (g groupUsers) addCertificate(ctx context.Context, user login.User, der []byte) error {
	return g.o.changeTrust(ctx, &quoratev1.ChangeTrustRequest{
		PutItems:  []*quoratev1.TrustItem{{Store: fsm.StoreUsers, Kind: fsm.TrustKindTrusted, Der: der}},
		PutLogins: []*quoratev1.Login{{Name: user.Name, Role: user.Role, Fingerprint: certstore.Fingerprint(der)}},
	})
}

func (g groupUsers) remove(ctx context.Context, name string) error {
	return g.o.changeTrust(ctx, &quoratev1.ChangeTrustRequest{RemoveUsers: []string{name}})
}

func (g groupUsers) list(ctx context.Context) (entries []login.Entry, err error) {
	err = g.o.withTrust(func(c trustClient) error {
		all, err := c.list(ctx)
		for _, l := range all.GetLogins() {
			entries = append(entries, login.Entry{User: login.User{Name: l.GetName(), Role: l.GetRole()}, Fingerprint: l.GetFingerprint()})
		}
		return err
	})
	return entries, err
}
