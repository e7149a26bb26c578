package endpoint

import (
	"sync"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/certstore"
	"quorate/opcua/login"
	"quorate/opcua/server"
)

// Rules are the lists of applications and users at one time. While they are equal, whoever was let in
// still would be, unless Config.Revocations say otherwise.
type Rules struct {
	applications, userCertificates *certstore.Edition
	users                          login.Edition
}

// Rules looks at the folders and the group's lists.
func (e *Endpoint) Rules() Rules { return e.cfg.rules() }

func (c *Config) rules() (r Rules) {
	if c.Applications != nil {
		r.applications = c.Applications.Edition()
	}
	if c.UserCertificates != nil {
		r.userCertificates = c.UserCertificates.Edition()
	}
	if c.Users != nil {
		r.users = c.Users.Edition()
	}
	return r
}

// Occupied reports whether any client has a connection, a session or a subscription here.
func (e *Endpoint) Occupied() bool { return e.server.Occupied() }

// Review holds all who were let in to the rules and revocations of now: see [server.Server.Review].
func (e *Endpoint) Review() {
	users := e.cfg.rules().users
	e.reviewed.mu.Lock()
	e.reviewed.users, e.reviewed.lost = users, users.Lost(e.reviewed.users)
	e.reviewed.mu.Unlock()
	if done := e.server.Review(); done != (server.Reviewed{}) {
		e.cfg.Logger.Warn("OPC UA clients have lost their rights, or have others",
			"channels", done.Channels, "sessions", done.Sessions, "subscriptions", done.Subscriptions, "roles", done.Roles)
	}
}

// reviewed is what the last review knew of the users.
type reviewed struct {
	mu    sync.Mutex
	users login.Edition
	lost  map[string]bool // who had lost a login since the review before; replaced, never modified
}

// judge is a server.Judge. It looks at no file but the member's own certificate.
type judge struct {
	cfg   *Config
	rules Rules
	lost  map[string]bool
}

func (e *Endpoint) newJudge() server.Judge {
	j := &judge{cfg: &e.cfg, rules: e.cfg.rules()}
	e.reviewed.mu.Lock()
	defer e.reviewed.mu.Unlock()
	j.lost = e.reviewed.lost
	return j
}

func (j *judge) Application(chain []byte) ua.StatusCode {
	return j.cfg.verifyBy(j.rules.applications.Verify, chain)
}

func (j *judge) User(who server.Identity, applicationURI string) (server.Role, bool) {
	now, status := who, ua.StatusOK
	switch {
	case who.Proof.Certificate != "":
		now, status = j.cfg.certifiedUser(j.rules, []byte(who.Proof.Certificate))
	case who.Proof.Password != "":
		user, stamp := j.rules.users.Password(who.Name)
		now, status = identityOf(user)
		now.Proof.Password = stamp
	}
	// Who is put on the list under the name that he had anyway has lost nothing.
	now.Proof.Listed = now.Proof.Listed && who.Proof.Listed
	return now.Role, status == ua.StatusOK && now.Name == who.Name && now.Proof == who.Proof && !j.cfg.revokes(who.Name, applicationURI)
}

func (j *judge) Absent(user, applicationURI string) bool {
	return !j.lost[user] && !j.cfg.revokes(user, applicationURI)
}
