package server

import (
	"sync"
	"sync/atomic"

	"github.com/gopcua/opcua/ua"
)

// Proof is what a user was recognised by. It means nothing to the server, which keeps it for the Judge.
type Proof struct {
	// Password tells one password of the user from another, and is not the password.
	Password string
	// Certificate is the user's (DER), and Listed says that a list gave its name and role.
	Certificate string
	Listed      bool
}

// Judge says, by the rules of one moment, what is left of the rights of those who were let in. One
// goroutine uses it, and asks each question once.
type Judge interface {
	// Application is as Config.Verify.
	Application(certificate []byte) ua.StatusCode
	// User returns the role of now, or false if the session has to end.
	User(who Identity, applicationURI string) (Role, bool)
	// Absent reports whether a client of another server may keep its shadows here. No more than the
	// names is known of it.
	Absent(user, applicationURI string) bool
}

// Reviewed is what a review has ended or changed.
type Reviewed struct {
	Channels, Sessions, Subscriptions, Roles int
}

// reviews is what the reviews of a server share.
type reviews struct {
	one   sync.Mutex
	begun atomic.Uint64
}

// Review asks Config.Judge about everybody who was let in, and is to be called when that may answer
// otherwise than before. An application that is refused loses its channels and sessions, a user his
// sessions; their subscriptions end, also those that have outlived a session, and their shadows.
// Requests are served meanwhile.
func (s *Server) Review() Reviewed {
	return s.services.review(s.channels.Review)
}

// Occupied reports whether there is anything to review.
func (s *Server) Occupied() bool {
	v := s.services
	return s.channels.Connections() > 0 || v.sessions.count() > 0 || v.engine.subscriptions.Load() > 0
}

func (v *services) review(channels func(verify func([]byte) ua.StatusCode) int) (done Reviewed) {
	v.reviews.one.Lock()
	defer v.reviews.one.Unlock()
	v.reviews.begun.Add(1)
	h := newHearing(v.cfg.Judge())
	done.Channels = channels(h.application)
	for _, s := range v.sessions.all() {
		v.reviewSession(h, s, &done)
	}
	for _, sub := range v.engine.registry.all() {
		if sub.review(h) {
			done.Subscriptions++
		}
	}
	return done
}

// reviewSession does not wait for an ActivateSession that is under way, which may take seconds:
// that sees afterwards that a review has begun, and holds one of its own.
func (v *services) reviewSession(h *hearing, s *session, done *Reviewed) {
	b := s.bound.Load()
	role, stays := h.session(s, b)
	if stays && b != nil && role != b.identity.Role {
		next := *b
		next.identity.Role = role
		if !s.bound.CompareAndSwap(b, &next) {
			v.reviewSession(h, s, done)
			return
		}
		done.Roles++
		v.userChanged(s)
		stays = v.admitsSession(s) == ua.StatusOK
	}
	if !stays {
		s.dismissed.Store(true)
		v.abort(s)
		done.Sessions++
	}
}

// userChanged ends what a session's user has opened, which is not for another user or role.
func (v *services) userChanged(s *session) {
	v.errands.end(s)
	v.trips.end(s)
	s.pub.userChanged()
}

// review ends a subscription whose last owner has lost his right, and reports whether it did.
func (s *subscription) review(h *hearing) bool {
	owner := s.owner.Load()
	b := owner.session.bound.Load()
	if b == nil {
		return false // A shadow that is being made.
	}
	if owner.shadowing {
		owner.mu.Lock()
		application := owner.session.application
		owner.mu.Unlock()
		if h.judge.Absent(b.identity.Name, application) {
			return false
		}
	} else if _, stays := h.session(owner.session, b); stays {
		return false
	}
	p := s.lock()
	defer p.mu.Unlock()
	if p != owner || s.ended {
		return false
	}
	p.session.dismissed.Store(true)
	p.end(s)
	return true
}

// hearing keeps the answers of a Judge: a thousand channels may have one certificate.
type hearing struct {
	judge        Judge
	applications map[string]ua.StatusCode
	users        map[userCase]userVerdict
}

type userCase struct {
	who         Identity
	application string
}

type userVerdict struct {
	role  Role
	stays bool
}

func newHearing(judge Judge) *hearing {
	return &hearing{judge: judge, applications: map[string]ua.StatusCode{}, users: map[userCase]userVerdict{}}
}

func (h *hearing) application(certificate []byte) ua.StatusCode {
	status, known := h.applications[string(certificate)]
	if !known {
		status = h.judge.Application(certificate)
		h.applications[string(certificate)] = status
	}
	return status
}

// session judges the application of a session, and the user of its binding, which may be nil.
func (h *hearing) session(s *session, b *binding) (role Role, stays bool) {
	if len(s.certificate) > 0 && h.application(s.certificate) != ua.StatusOK {
		return RoleViewer, false
	}
	if b == nil {
		return RoleViewer, true
	}
	c := userCase{b.identity, s.application}
	c.who.Proof = b.proof
	verdict, known := h.users[c]
	if !known {
		verdict.role, verdict.stays = h.judge.User(c.who, c.application)
		h.users[c] = verdict
	}
	return verdict.role, verdict.stays
}
