package member

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"

	"quorate/fsm"
	"quorate/opcua/certstore"
	"quorate/opcua/login"
	"quorate/opcua/server"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/rpc"
)

// trustFile is where a data directory has its copy of the group's trust: a SavedTrust, with a checksum.
func trustFile(dataDir string) string { return filepath.Join(OPCUADir(dataDir), "group.trust") }

// groupTrust gives the endpoint the group's certificates and users. It looks at the state whenever
// somebody is to be let in, so a change counts as soon as this member has applied it.
//
// A member that starts has the state of its last snapshot until it hears from a leader, and that
// may have users who were removed since. So it keeps a copy, as registryFeed does, and goes by the
// newer of the two until its state is known to be the group's.
type groupTrust struct {
	file   string
	logger *slog.Logger
	// source and caughtUp are set once the node is open, before anybody is served.
	source   stateSource
	caughtUp func() bool

	mu    sync.Mutex
	lists *trustLists
}

// trustLists are the group's trust at one revision.
type trustLists struct {
	saved *logv1.SavedTrust
	// confirmed says that they are of a state that had caught up.
	confirmed bool
	stores    map[string]*certstore.Shared
	users     *login.Shared
}

func openGroupTrust(file string, logger *slog.Logger) *groupTrust {
	g, saved := &groupTrust{file: file, logger: logger}, &logv1.SavedTrust{}
	raw, err := os.ReadFile(file)
	if err == nil {
		err = parseSaved(raw, saved)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		logger.Warn("the copy of the group's trust is not used: the last snapshot counts until the group answers", "file", file, "error", err)
		saved = &logv1.SavedTrust{}
	}
	g.lists = g.listsOf(saved, false)
	return g
}

func (g *groupTrust) listsOf(saved *logv1.SavedTrust, confirmed bool) *trustLists {
	l := &trustLists{saved: saved, confirmed: confirmed, stores: map[string]*certstore.Shared{fsm.StoreApplications: {}, fsm.StoreUsers: {}}}
	for _, item := range saved.GetItems() {
		switch store := l.stores[item.GetStore()]; {
		case store == nil: // Of a later version.
		case item.GetKind() == fsm.TrustKindTrusted:
			store.Trusted = append(store.Trusted, item.GetDer())
		case item.GetKind() == fsm.TrustKindIssuer:
			store.Issuers = append(store.Issuers, item.GetDer())
		case item.GetKind() == fsm.TrustKindCRL:
			store.RevocationLists = append(store.RevocationLists, item.GetDer())
		}
	}
	var logins []login.Login
	for _, one := range saved.GetLogins() {
		logins = append(logins, loginOf(one))
	}
	var err error
	if l.users, err = login.NewShared(logins, server.RoleNames()); err != nil {
		g.logger.Error("users of the group can't log in at this member", "error", err)
	}
	return l
}

func loginOf(l *quoratev1.Login) login.Login {
	return login.Login{User: login.User{Name: l.GetName(), Role: l.GetRole()}, Hash: l.GetPasswordHash(), Fingerprint: l.GetFingerprint()}
}

// current returns the lists of now: the same for as long as nothing changed.
func (g *groupTrust) current() *trustLists {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.source == nil {
		return g.lists
	}
	confirmed := g.caughtUp() // First, so that the state is at least as new as this says.
	state := g.source.Local().State
	if state.TrustRevision() > g.lists.saved.GetRevision() || confirmed && !g.lists.confirmed {
		g.lists = g.listsOf(&logv1.SavedTrust{Revision: state.TrustRevision(), Items: state.TrustItems(), Logins: state.Logins()}, confirmed)
	}
	return g.lists
}

func (g *groupTrust) applications() *certstore.Shared {
	return g.current().stores[fsm.StoreApplications]
}

func (g *groupTrust) userCertificates() *certstore.Shared { return g.current().stores[fsm.StoreUsers] }

func (g *groupTrust) users() *login.Shared { return g.current().users }

// keep writes the copy after each change, until ctx ends.
func (g *groupTrust) keep(ctx context.Context) {
	var written *trustLists
	for {
		changed, ended := g.source.Changed(), ctx.Err() != nil
		if l := g.current(); l != written {
			written = l
			if l.saved.GetRevision() == 0 {
				_ = os.Remove(g.file) // There is one only if it is damaged, or of another group.
			} else if err := save(g.file, l.saved); err != nil {
				g.logger.Warn("the group's trust is not saved: after a restart the last snapshot counts until the group answers", "file", g.file, "error", err)
			}
		}
		if ended {
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// trustReaders let the services judge certificates and hashes as the endpoint will.
var trustReaders = &rpc.TrustReaders{
	Item: func(item *quoratev1.TrustItem) error {
		if item.GetKind() == fsm.TrustKindCRL {
			return certstore.CheckRevocationList(item.GetDer())
		}
		return certstore.CheckCertificate(item.GetDer())
	},
	Login: func(l *quoratev1.Login) error { return loginOf(l).Check(server.RoleNames()) },
}
