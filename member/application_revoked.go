package member

import (
	"crypto/x509"
	"slices"
	"strings"

	"quorate/fsm"
	"quorate/opcua/appcert"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
)

// applicationRevocations reads the group's revocations for OPC UA: an application is revoked by its
// ApplicationUri, a user as a person, a member with its application, and any of them by a certificate.
type applicationRevocations struct {
	site string
	// feed is set once the node is open, before anybody is served.
	feed *revocationFeed
}

// any reports whether somebody may be revoked.
func (r *applicationRevocations) any() bool { return r.feed != nil && r.feed.current().Revision() != 0 }

// Names implements endpoint.Revocations.
func (r *applicationRevocations) Names(user, applicationURI string) bool {
	return r.any() && (r.feed.check(fsm.SubjectPerson, user, nil) != nil || r.application(applicationURI))
}

// Certificate implements endpoint.Revocations.
func (r *applicationRevocations) Certificate(chain []byte) bool {
	if !r.any() {
		return false
	}
	shown, err := appcert.ParseChain(chain)
	return err == nil && r.ofApplication(shown)
}

// ofApplication judges an application's certificate with its issuers.
func (r *applicationRevocations) ofApplication(chain []*x509.Certificate) bool {
	return r.any() && (r.feed.check("", "", chain) != nil || slices.ContainsFunc(appcert.URIs(chain[0]), r.application))
}

// ofUser judges a user's certificate with its issuers. Its common name counts also where a list
// gives the user another.
func (r *applicationRevocations) ofUser(chain []*x509.Certificate) bool {
	return r.any() && r.feed.check(fsm.SubjectPerson, chain[0].Subject.CommonName, chain) != nil
}

func (r *applicationRevocations) application(uri string) bool {
	list := r.feed.current()
	if list.Find(fsm.SubjectApplication, uri) != nil {
		return true
	}
	if id, ok := strings.CutPrefix(uri, pki.ApplicationURI(r.site, "")); ok && list.Find(fsm.SubjectMember, id) != nil {
		return true
	}
	for _, set := range r.feed.node.Load().Local().State.CurrentGeneration().GetTopology().GetSets() {
		if slices.ContainsFunc(set.GetServers(), func(s *quoratev1.RedundantServer) bool {
			return s.GetApplicationUri() == uri && list.Find(fsm.SubjectMember, s.GetMember()) != nil
		}) {
			return true
		}
	}
	return false
}
