package server

import (
	"cmp"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/gopcua/opcua/ua"
)

// What a client says of itself is kept for the diagnostics up to these sizes.
const (
	maxDescribedBytes   = 256 // of a text
	maxDescribedEntries = 8   // of a list; of the users that a session had, the last ones
)

// sessionRecord is what a session keeps for its diagnostics (Part 5 §12.11, §12.12).
type sessionRecord struct {
	created ua.SessionDiagnosticsDataType // what CreateSession has settled; never modified
	login   atomic.Pointer[loginRecord]   // nil before the first ActivateSession

	requests, errors [serviceCount + unservedCount]atomic.Uint32
	denied           atomic.Uint32
}

// loginRecord is what the last ActivateSession has settled. It is never modified.
type loginRecord struct {
	users     []string // the present one last
	mechanism string
	locales   []string
}

// Services that are counted for a session, and that the server doesn't have.
const (
	unservedAddNodes = serviceCount + iota
	unservedAddReferences
	unservedDeleteNodes
	unservedDeleteReferences
	unservedQueryFirst
	unservedQueryNext
	unservedCount = iota
)

// countedAs is serviceOf, which tells these services apart too.
func countedAs(req ua.Request) service {
	if s := serviceOf(req); s != serviceOther {
		return s
	}
	switch req.(type) {
	case *ua.AddNodesRequest:
		return unservedAddNodes
	case *ua.AddReferencesRequest:
		return unservedAddReferences
	case *ua.DeleteNodesRequest:
		return unservedDeleteNodes
	case *ua.DeleteReferencesRequest:
		return unservedDeleteReferences
	case *ua.QueryFirstRequest:
		return unservedQueryFirst
	case *ua.QueryNextRequest:
		return unservedQueryNext
	}
	return serviceOther
}

// answered counts a request of the session.
func (r *sessionRecord) answered(s service, status ua.StatusCode) {
	r.requests[s].Add(1)
	if isBad(status) {
		r.errors[s].Add(1)
		if classOf(status) == classDenied {
			r.denied.Add(1)
		}
	}
}

func clip(s string) string {
	return strings.Clone(strings.ToValidUTF8(s[:min(len(s), maxDescribedBytes)], ""))
}

func clipAll(list []string) []string {
	clipped := make([]string, min(len(list), maxDescribedEntries))
	for i := range clipped {
		clipped[i] = clip(list[i])
	}
	return clipped
}

// describe keeps what the client said in CreateSession.
func (r *sessionRecord) describe(req *ua.CreateSessionRequest, now time.Time) {
	c := cmp.Or(req.ClientDescription, &ua.ApplicationDescription{})
	name := cmp.Or(c.ApplicationName, &ua.LocalizedText{})
	r.created = ua.SessionDiagnosticsDataType{
		SessionName: clip(req.SessionName), ServerURI: clip(req.ServerURI), EndpointURL: clip(req.EndpointURL),
		MaxResponseMessageSize: req.MaxResponseMessageSize, ClientConnectionTime: now,
		ClientDescription: &ua.ApplicationDescription{
			ApplicationURI: clip(c.ApplicationURI), ProductURI: clip(c.ProductURI), ApplicationType: c.ApplicationType,
			ApplicationName:  ua.NewLocalizedTextWithLocale(clip(name.Text), clip(name.Locale)),
			GatewayServerURI: clip(c.GatewayServerURI), DiscoveryProfileURI: clip(c.DiscoveryProfileURI),
			DiscoveryURLs: clipAll(c.DiscoveryURLs),
		},
	}
}

// activated keeps who has logged in, and how. session.mu is held.
func (r *sessionRecord) activated(req *ua.ActivateSessionRequest, who Identity) {
	old := cmp.Or(r.login.Load(), &loginRecord{})
	next := &loginRecord{users: old.users, locales: old.locales, mechanism: "Anonymous"}
	if len(req.LocaleIDs) > 0 { // None leaves them as they are (Part 4 §5.7.3.2).
		next.locales = clipAll(req.LocaleIDs)
	}
	if n := len(old.users); n == 0 || old.users[n-1] != who.Name {
		next.users = append(slices.Clone(old.users[max(n+1-maxDescribedEntries, 0):]), who.Name)
	}
	if token := req.UserIdentityToken; token != nil {
		switch token.Value.(type) {
		case *ua.UserNameIdentityToken:
			next.mechanism = "UserName"
		case *ua.X509IdentityToken:
			next.mechanism = "Certificate"
		}
	}
	r.login.Store(next)
}

// survey has the arrays of ServerDiagnostics as they were at one time. It is never modified.
type survey struct {
	at     time.Time
	arrays map[uint32]*ua.Variant
}

// takeSurvey looks at each session and subscription, with one of them locked at a time.
func (v *services) takeSurvey() *survey {
	e := v.engine
	sessions := v.sessions.all()
	slices.SortFunc(sessions, func(a, b *session) int { return cmp.Compare(a.pub.number, b.pub.number) })
	general, security := make([]*ua.ExtensionObject, len(sessions)), make([]*ua.ExtensionObject, len(sessions))
	for i, s := range sessions {
		general[i], security[i] = ua.NewExtensionObject(s.diagnose()), ua.NewExtensionObject(s.diagnoseSecurity())
	}
	subscriptions := []*ua.ExtensionObject{}
	for _, s := range e.registry.all() {
		if d := s.diagnose(); d != nil {
			subscriptions = append(subscriptions, ua.NewExtensionObject(d))
		}
	}
	return &survey{at: e.wall(), arrays: map[uint32]*ua.Variant{
		sessionArray: ua.MustVariant(general), securityArray: ua.MustVariant(security), subscriptionArray: ua.MustVariant(subscriptions),
	}}
}

// diagnose describes the session (Part 5 §12.11).
func (s *session) diagnose() *ua.SessionDiagnosticsDataType {
	r, p := &s.record, s.pub
	d := r.created
	d.SessionID, d.ActualSessionTimeout = s.id, milliseconds(s.timeout)
	d.ClientLastContactTime = p.engine.wall().Add(time.Duration(s.seen.Load()) - p.engine.schedule.now())
	if login := r.login.Load(); login != nil {
		d.LocaleIDs = login.locales
	}
	p.mu.Lock()
	d.CurrentSubscriptionsCount, d.CurrentPublishRequestsInQueue = uint32(len(p.subs)), uint32(len(p.parked))
	for _, sub := range p.subs {
		d.CurrentMonitoredItemsCount += uint32(len(sub.items))
	}
	p.mu.Unlock()

	c, total := make([]ua.ServiceCounterDataType, len(r.requests)), &ua.ServiceCounterDataType{}
	for i := range c {
		c[i] = ua.ServiceCounterDataType{ErrorCount: r.errors[i].Load(), TotalCount: r.requests[i].Load()}
		total.TotalCount += c[i].TotalCount
		total.ErrorCount += c[i].ErrorCount
	}
	d.TotalRequestCount, d.UnauthorizedRequestCount = total, r.denied.Load()
	d.ReadCount, d.HistoryReadCount = &c[serviceRead], &c[serviceHistoryRead]
	d.WriteCount, d.HistoryUpdateCount, d.CallCount = &c[serviceWrite], &c[serviceHistoryUpdate], &c[serviceCall]
	d.CreateMonitoredItemsCount, d.ModifyMonitoredItemsCount = &c[serviceCreateItems], &c[serviceModifyItems]
	d.SetMonitoringModeCount, d.SetTriggeringCount = &c[serviceSetMode], &c[serviceSetTriggering]
	d.DeleteMonitoredItemsCount, d.SetPublishingModeCount = &c[serviceDeleteItems], &c[serviceSetPublishing]
	d.CreateSubscriptionCount, d.ModifySubscriptionCount = &c[serviceCreateSubscription], &c[serviceModifySubscription]
	d.PublishCount, d.RepublishCount = &c[servicePublish], &c[serviceRepublish]
	d.TransferSubscriptionsCount, d.DeleteSubscriptionsCount = &c[serviceTransfer], &c[serviceDeleteSubscriptions]
	d.AddNodesCount, d.AddReferencesCount = &c[unservedAddNodes], &c[unservedAddReferences]
	d.DeleteNodesCount, d.DeleteReferencesCount = &c[unservedDeleteNodes], &c[unservedDeleteReferences]
	d.BrowseCount, d.BrowseNextCount = &c[serviceBrowse], &c[serviceBrowseNext]
	d.TranslateBrowsePathsToNodeIDsCount = &c[serviceTranslate]
	d.QueryFirstCount, d.QueryNextCount = &c[unservedQueryFirst], &c[unservedQueryNext]
	d.RegisterNodesCount, d.UnregisterNodesCount = &c[serviceRegisterNodes], &c[serviceUnregisterNodes]
	return &d
}

// diagnoseSecurity says who has the session, and how it is protected (Part 5 §12.12).
func (s *session) diagnoseSecurity() *ua.SessionSecurityDiagnosticsDataType {
	d := &ua.SessionSecurityDiagnosticsDataType{
		SessionID: s.id, Encoding: "UA Binary", TransportProtocol: "opc.tcp",
		SecurityMode: s.mode, SecurityPolicyURI: s.policy, ClientCertificate: s.certificate,
	}
	if login := s.record.login.Load(); login != nil {
		d.ClientUserIDOfSession, d.ClientUserIDHistory = login.users[len(login.users)-1], login.users
		d.AuthenticationMechanism = login.mechanism
	}
	return d
}
