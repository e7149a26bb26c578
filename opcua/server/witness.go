package server

import (
	"crypto/sha256"
	"encoding/hex"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/appcert"
	"quorate/opcua/channel"
	"quorate/opcua/space"
)

// The services of a Deed.
const (
	DeedConnect = "Connect"
	DeedLogin   = "Login"
	DeedWrite   = "Write"
	DeedCall    = "Call"
)

// Deed is what Config.Witness is told, whether or not anybody listens to audit events: a refused
// certificate or login, a write, or a call of a method that changes something. Of remote nodes it
// is told only what the caller's role forbids; the rest is for the RemoteWriter to tell.
type Deed struct {
	Service string
	// By has, for DeedConnect and DeedLogin, no role, and the name that the client has claimed.
	By RemoteCaller
	// Object is a NodeId, or the SHA-256 of a refused certificate. Method is the one that was called.
	Object, Method string
	Status         ua.StatusCode
}

// witnessHandshake tells of a client that was refused for its certificate.
func (v *services) witnessHandshake(ch secureChannel, h channel.Handshake) {
	if v.cfg.Witness == nil || h.Verdict == ua.StatusOK || len(h.Certificate) == 0 {
		return
	}
	d := Deed{Service: DeedConnect, By: RemoteCaller{Address: ch.RemoteAddr().String()}, Status: h.Verdict}
	if chain, err := appcert.ParseChain(leafOf(h.Certificate)); err == nil {
		sum := sha256.Sum256(chain[0].Raw)
		d.By.Name, d.Object = clip(chain[0].Subject.CommonName), hex.EncodeToString(sum[:])
	}
	v.cfg.Witness(d)
}

// witnessRequest tells of a request that is about to be answered. s and resp may be nil.
func (v *services) witnessRequest(ch secureChannel, s *session, req ua.Request, resp ua.Response, status ua.StatusCode) {
	switch r := req.(type) {
	case *ua.ActivateSessionRequest:
		// Clients that come back after a fail-over ask for sessions that are gone: that is no login.
		if isBad(status) && status != ua.StatusBadSessionIDInvalid {
			_, user := keptToken(r.UserIdentityToken)
			v.cfg.Witness(Deed{Service: DeedLogin, By: RemoteCaller{Identity{Name: user}, ch.RemoteAddr().String()}, Status: status})
		}
	case *ua.WriteRequest:
		done, _ := resp.(*ua.WriteResponse)
		for i, w := range operationsOf(r.NodesToWrite, done != nil) {
			if done != nil {
				status = done.Results[i]
			}
			v.witnessOperation(s, DeedWrite, w.NodeID, nil, status)
		}
	case *ua.CallRequest:
		done, _ := resp.(*ua.CallResponse)
		for i, m := range operationsOf(r.MethodsToCall, done != nil) {
			if done != nil {
				status = done.Results[i].StatusCode
			}
			if !v.cfg.MethodAudits[keptNode(m.MethodID)].ReadOnly || status == ua.StatusBadUserAccessDenied {
				v.witnessOperation(s, DeedCall, m.ObjectID, m.MethodID, status)
			}
		}
	}
}

// witnessOperation tells of one write or call. What a role below the operator's may do changes
// nothing but its own session, and so do the methods that the runtime has by itself.
func (v *services) witnessOperation(s *session, service string, node, method *ua.NodeID, status ua.StatusCode) {
	if s == nil || s.bound.Load() == nil {
		return
	}
	object, what := keptNode(node), keptNode(method)
	switch acts := s.role() >= RoleOperator; {
	case acts && v.cfg.Remote != nil && v.cfg.Remote.Owns(object):
		return
	case status == ua.StatusBadUserAccessDenied:
	case !acts && !isBad(status), service == DeedCall && v.cfg.Methods[what] == nil:
		return
	}
	d := Deed{Service: service, By: s.remoteCaller(), Object: clip(object.String()), Status: status}
	if service == DeedCall {
		d.Method = v.methodName(what)
	}
	v.cfg.Witness(d)
}

// methodName is the BrowseName of a method of the own space, and the NodeId of any other.
func (v *services) methodName(what space.Key) string {
	if n, ok := v.space.Node(what); ok {
		return n.BrowseName.Name
	}
	return clip(what.String())
}
