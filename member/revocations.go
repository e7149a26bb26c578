package member

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quorate/fsm"
	"quorate/node"
	"quorate/pki"
	logv1 "quorate/proto/quorate/log/v1"
	peerv1 "quorate/proto/quorate/peer/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// revocationsPause lies between two attempts of a member to learn whether its revocations are the
// group's, and bounds each question.
const revocationsPause = time.Second

// revocationsFile is where a data directory has its copy of the revocations: a SavedRevocations,
// with a checksum. It lies beside the log, and goes with it.
func revocationsFile(dataDir string) string { return filepath.Join(dataDir, "raft", "revocations") }

// revocationFeed tells every port of a member who is revoked.
//
// A member that starts has the state of its last snapshot until it hears from a leader. So it keeps
// a copy, as groupTrust does, and goes by the newer of the two. That copy may have it refuse the
// very leader from whom it would learn of a restoration, so it also asks the others for theirs.
type revocationFeed struct {
	peerv1.UnimplementedRevocationServiceServer
	file   string
	logger *slog.Logger
	// tls is nil in dev.
	tls *pki.Credentials

	// node is set once it is open, which is after the first handshakes of the raft port.
	node atomic.Pointer[node.Node]
	// ahead is the copy, or another member's list; nil once the state is known to be the group's.
	ahead      atomic.Pointer[fsm.Revocations]
	aheadMoved chan struct{}
	next       atomic.Pointer[chan struct{}]
}

var noRevocations = fsm.NewRevocations(0, nil)

func openRevocations(file string, logger *slog.Logger) *revocationFeed {
	f := &revocationFeed{file: file, logger: logger, aheadMoved: make(chan struct{}, 1)}
	next, saved := make(chan struct{}), &logv1.SavedRevocations{}
	f.next.Store(&next)
	raw, err := os.ReadFile(file)
	if err == nil {
		err = parseSaved(raw, saved)
	}
	if err == nil {
		f.setAhead(fsm.NewRevocations(saved.GetRevision(), saved.GetRevocations()))
	} else if !errors.Is(err, fs.ErrNotExist) {
		logger.Warn("the copy of the revocations is not used: the last snapshot counts until the group answers", "file", file, "error", err)
	}
	return f
}

// current returns the revocations of now: a change counts as soon as this member has applied it.
func (f *revocationFeed) current() *fsm.Revocations {
	list, ahead := noRevocations, f.ahead.Load()
	if n := f.node.Load(); n != nil {
		list = n.Local().State.Revocations()
	}
	if ahead != nil && ahead.Revision() > list.Revision() {
		return ahead
	}
	return list
}

// changed returns a channel that is closed after the next change of the revocations.
func (f *revocationFeed) changed() <-chan struct{} { return *f.next.Load() }

// check says why the holder of a name, with the certificates that he shows, is refused. The kind is
// one of fsm's subjects, or empty. The error is fit for him to read.
func (f *revocationFeed) check(kind, name string, chain []*x509.Certificate) error {
	list := f.current()
	if list.Revision() == 0 {
		return nil
	}
	marks := make([]fsm.CertificateMarks, len(chain))
	for i, certificate := range chain {
		marks[i] = fsm.CertificateMarks(pki.MarksOf(certificate))
	}
	return revoked(list.Find(kind, name, marks...))
}

// revoked is the error of a revocation, nil for none. It keeps the reason to administrators.
func revoked(r *quoratev1.Revocation) error {
	if r == nil {
		return nil
	}
	return fmt.Errorf("the access of %s is revoked", fsm.DescribeSubject(r.GetSubject()))
}

// guard has the TLS of all ports go by the revocations.
func (f *revocationFeed) guard(credentials *pki.Credentials) {
	if f.tls = credentials; credentials == nil {
		return
	}
	credentials.SetRevoked(func(who pki.Identity, chain []*x509.Certificate) error {
		kind := fsm.SubjectPerson
		if who.Member {
			kind = fsm.SubjectMember
		} else if who.Adapter {
			kind = fsm.SubjectAdapter
		}
		return f.check(kind, who.Name, chain)
	})
}

// endConnections closes the TLS connections that are no longer acceptable, until ctx ends.
func (f *revocationFeed) endConnections(ctx context.Context) {
	if f.tls != nil {
		f.tls.Watch(ctx, f.changed)
	}
}

// follow tells of each change and writes the copy, until ctx ends.
func (f *revocationFeed) follow(ctx context.Context) {
	var revision uint64
	for {
		applied, ended := f.node.Load().Changed(), ctx.Err() != nil
		if list := f.current(); list.Revision() != revision {
			revision = list.Revision()
			next := make(chan struct{})
			close(*f.next.Swap(&next))
			if err := save(f.file, savedRevocations(list)); err != nil {
				f.logger.Warn("the revocations are not saved: after a restart the last snapshot counts until the group answers", "file", f.file, "error", err)
			}
		}
		if ended {
			return
		}
		select {
		case <-applied:
		case <-f.aheadMoved:
		case <-ctx.Done():
		}
	}
}

func savedRevocations(list *fsm.Revocations) *logv1.SavedRevocations {
	return &logv1.SavedRevocations{Revision: list.Revision(), Revocations: list.All()}
}

func (f *revocationFeed) setAhead(list *fsm.Revocations) {
	f.ahead.Store(list)
	select {
	case f.aheadMoved <- struct{}{}:
	default:
	}
}

// catchUp drops what is ahead of the state once that is the group's, and asks the other members
// while no leader is heard, until ctx ends.
func (f *revocationFeed) catchUp(ctx context.Context) {
	n := f.node.Load()
	for {
		if f.ahead.Load() != nil {
			reading, cancel := context.WithTimeout(ctx, revocationsPause)
			if _, err := n.Read(reading, nil); err == nil {
				f.setAhead(nil)
			}
			cancel()
		}
		if f.current().Revision() != 0 && n.Local().LeaderContactAge > revocationsPause {
			for _, id := range n.MemberIDs() {
				f.ask(ctx, n, id)
			}
		}
		select {
		case <-time.After(revocationsPause):
		case <-ctx.Done():
			return
		}
	}
}

// ask takes another member's revocations if they are newer. One that fails is asked again later.
func (f *revocationFeed) ask(ctx context.Context, n *node.Node, id string) {
	if id == n.ID() {
		return
	}
	conn, err := n.Bulk(id)
	if err != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, revocationsPause)
	defer cancel()
	answer, _ := peerv1.NewRevocationServiceClient(conn).GetRevocations(ctx, &peerv1.GetRevocationsRequest{KnownRevision: f.current().Revision()})
	if newer := answer.GetNewer(); newer != nil {
		f.setAhead(fsm.NewRevocations(newer.GetRevision(), newer.GetRevocations()))
	}
}

// GetRevocations implements peerv1.RevocationServiceServer.
func (f *revocationFeed) GetRevocations(ctx context.Context, r *peerv1.GetRevocationsRequest) (*peerv1.GetRevocationsResponse, error) {
	n, answer := f.node.Load(), &peerv1.GetRevocationsResponse{}
	if n == nil {
		return nil, status.Error(codes.Unavailable, "this member is starting")
	}
	err := n.AnswerMember(ctx, "revocations", func(node.Caller) error {
		if list := f.current(); list.Revision() > r.GetKnownRevision() {
			answer.Newer = savedRevocations(list)
		}
		return nil
	})
	return answer, err
}
