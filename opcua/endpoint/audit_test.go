package endpoint

import (
	"context"
	"crypto/sha1"
	"crypto/x509"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	gopcua "github.com/gopcua/opcua"
	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/opcua/login"
	"quorate/opcua/nodeset"
	"quorate/opcua/server"
	"quorate/opcua/space"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

var auditFields = strings.Fields(`EventId EventType SourceNode SourceName Message ActionTimeStamp Status ServerId
	ClientAuditEntryId ClientUserId StatusCodeId SecureChannelId ClientCertificate ClientCertificateThumbprint RequestType
	SecurityPolicyUri SecurityMode RequestedLifetime CertificateErrorEventId Certificate InvalidUri SessionId
	RevisedSessionTimeout ClientSoftwareCertificates UserIdentityToken AttributeId NewValue MethodId InputArguments`)

// record is the fields of an audit event.
type record map[string]any

// trail is the audit events that an administrator gets with the gopcua client.
type trail struct {
	*guarded
	t      *testing.T
	app    certificate
	admin  *gopcua.Client
	events chan record
}

func newTrail(t *testing.T, change ...func(*Config)) *trail {
	t.Helper()
	s := &trail{guarded: guard(t, change...), t: t, app: certificateOf(t, "urn:demo:client"), events: make(chan record, 1000)}
	trust(t, s.applications, s.app)
	if err := login.Add(s.list, server.RoleNames(), login.User{Name: "root", Role: "administrator"}, []byte("lovelace")); err != nil {
		t.Fatal(err)
	}
	endpoints, err := gopcua.GetEndpoints(within(t), s.url)
	if err != nil {
		t.Fatal(err)
	}
	s.admin, err = gopcua.NewClient(s.url, gopcua.AutoReconnect(false), gopcua.RequestTimeout(testkit.Patience), gopcua.Certificate(s.app.der),
		gopcua.PrivateKey(s.app.key), gopcua.AuthUsername("root", "lovelace"), gopcua.SecurityFromEndpoint(endpoints[0], ua.UserTokenTypeUserName))
	if err != nil {
		t.Fatal(err)
	}
	if err := s.admin.Connect(within(t)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.admin.Close(context.Background()) })
	notes := make(chan *gopcua.PublishNotificationData, 100)
	sub, err := s.admin.Subscribe(within(t), &gopcua.SubscriptionParameters{Interval: 50 * time.Millisecond}, notes)
	if err != nil {
		t.Fatal(err)
	}
	filter := &ua.EventFilter{WhereClause: &ua.ContentFilter{Elements: []*ua.ContentFilterElement{ofType(&eventType{key: standard(id.AuditEventType)})}}}
	for _, name := range auditFields {
		filter.SelectClauses = append(filter.SelectClauses, &ua.SimpleAttributeOperand{
			TypeDefinitionID: standard(id.BaseEventType).NodeID(), AttributeID: ua.AttributeIDValue, BrowsePath: []*ua.QualifiedName{{Name: name}},
		})
	}
	item := gopcua.NewMonitoredItemCreateRequestWithDefaults(standard(id.Server).NodeID(), ua.AttributeIDEventNotifier, 1)
	item.RequestedParameters.QueueSize, item.RequestedParameters.Filter = 100, ua.NewExtensionObject(filter)
	if res, err := sub.Monitor(within(t), ua.TimestampsToReturnBoth, item); err != nil || res.Results[0].StatusCode != ua.StatusOK {
		t.Fatalf("%+v, %v", res, err)
	}
	hear(t, sub, notes, func(list *ua.EventNotificationList) {
		for _, ev := range list.Events {
			r := record{}
			for i, name := range auditFields {
				r[name] = ev.EventFields[i].Value()
			}
			s.events <- r
		}
	})
	return s
}

// next skips events until one is of that type and has those fields, and checks those that all have.
func (s *trail) next(typ uint32, source string, want record) record {
	s.t.Helper()
	deadline := within(s.t)
	var skipped []record
	for {
		select {
		case got := <-s.events:
			fits := got["EventType"].(*ua.NodeID).IntID() == typ && got["SourceName"] == source
			for name, value := range want {
				fits = fits && reflect.DeepEqual(got[name], value)
			}
			if !fits {
				skipped = append(skipped, got)
				continue
			}
			if at, _ := got["ActionTimeStamp"].(time.Time); at.IsZero() || got["ServerId"] != uriOf("m1") || got["Status"] == nil {
				s.t.Errorf("a mandatory field is wrong: %v", got)
			}
			return got
		case <-deadline.Done():
			s.t.Fatalf("no event i=%d of %s with %v among %v", typ, source, want, skipped)
		}
	}
}

func TestAuditOfAVisit(t *testing.T) {
	s := newTrail(t)
	if v, err := s.admin.Node(standard(id.Server_Auditing).NodeID()).Value(within(t)); err != nil || !v.Bool() {
		t.Errorf("Auditing: %v, %v", v, err)
	}
	for _, password := range []string{"lovelace", "byron"} {
		good := password == "lovelace"
		if err := s.connect(t, s.app, basic, encrypt, ua.UserTokenTypeUserName, gopcua.AuthUsername("root", password)); (err == nil) != good {
			t.Fatal(err)
		}
		channel := s.next(id.AuditOpenSecureChannelEventType, "SecureChannel/OpenSecureChannel", record{
			"Status": true, "ClientUserId": "System/OpenSecureChannel", "SecurityPolicyUri": basic, "SecurityMode": int32(encrypt),
			"RequestType": int32(0), "ClientCertificate": s.app.der, "ClientCertificateThumbprint": fmt.Sprintf("%X", sha1.Sum(s.app.der)),
		})["SecureChannelId"]
		session := s.next(id.AuditCreateSessionEventType, "Session/CreateSession", record{
			"Status": true, "ClientUserId": "System/CreateSession", "SecureChannelId": channel, "ClientCertificate": s.app.der,
		})["SessionId"]
		token := s.next(id.AuditActivateSessionEventType, "Session/ActivateSession", record{
			"Status": good, "ClientUserId": "root", "SecureChannelId": channel, "SessionId": session,
		})["UserIdentityToken"].(*ua.ExtensionObject).Value.(*ua.UserNameIdentityToken)
		if token.UserName != "root" || len(token.Password) > 0 {
			t.Errorf("%+v", token)
		}
		if good {
			s.next(id.AuditSessionEventType, "Session/CloseSession", record{"Status": true, "ClientUserId": "root", "SessionId": session})
		}
		s.next(id.AuditChannelEventType, "SecureChannel/CloseSecureChannel", record{"Status": true, "SecureChannelId": channel})
	}
	ada := certificateOf(t, "urn:demo:ada")
	trust(t, s.users, ada)
	if err := s.connect(t, s.app, basic, encrypt, ua.UserTokenTypeCertificate, gopcua.AuthCertificate(ada.der), gopcua.AuthPrivateKey(ada.key)); err != nil {
		t.Fatal(err)
	}
	parsed, err := x509.ParseCertificate(ada.der)
	if err != nil {
		t.Fatal(err)
	}
	s.next(id.AuditActivateSessionEventType, "Session/ActivateSession", record{"ClientUserId": parsed.Subject.String()})
	s.next(id.AuditSessionEventType, "Session/CloseSession", record{"ClientUserId": parsed.Subject.String()})
}

func TestAuditOfRefusedCertificates(t *testing.T) {
	s := newTrail(t)
	stranger := variant(t, s.app, func(c *x509.Certificate) { c.Subject.CommonName = "stranger" })
	expired := variant(t, s.app, func(c *x509.Certificate) {
		c.NotBefore, c.NotAfter = time.Now().AddDate(-2, 0, 0), time.Now().AddDate(-1, 0, 0)
	})
	trust(t, s.applications, expired)
	for _, x := range []struct {
		app           certificate
		typ           uint32
		told, verdict ua.StatusCode
	}{
		{stranger, id.AuditCertificateUntrustedEventType, ua.StatusBadSecurityChecksFailed, ua.StatusBadCertificateUntrusted},
		{expired, id.AuditCertificateExpiredEventType, ua.StatusBadCertificateTimeInvalid, ua.StatusBadCertificateTimeInvalid},
	} {
		if err := s.connect(t, x.app, basic, encrypt, ua.UserTokenTypeAnonymous); !errors.Is(err, x.told) {
			t.Errorf("the client is told %v, want %v", err, x.told)
		}
		cause := s.next(x.typ, "Security/Certificate", record{"Status": false, "StatusCodeId": x.verdict, "Certificate": x.app.der})
		s.next(id.AuditOpenSecureChannelEventType, "SecureChannel/OpenSecureChannel", record{
			"Status": false, "StatusCodeId": x.told, "ClientCertificate": x.app.der, "CertificateErrorEventId": cause["EventId"],
		})
	}
	err := s.connect(t, s.app, basic, encrypt, ua.UserTokenTypeAnonymous, gopcua.ApplicationURI("urn:other"))
	if !errors.Is(err, ua.StatusBadCertificateURIInvalid) {
		t.Fatal(err)
	}
	s.next(id.AuditCertificateDataMismatchEventType, "Security/Certificate", record{"InvalidUri": "urn:other"})
	s.next(id.AuditCreateSessionEventType, "Session/CreateSession", record{"Status": false})
}

func TestAuditOfWriteAndCall(t *testing.T) {
	s := newTrail(t, func(c *Config) {
		c.SetMaintenance = func(context.Context, server.Identity, *quoratev1.SetMaintenanceRequest) error { return nil }
	})
	level := standard(id.Server_ServiceLevel)
	if _, err := s.admin.Write(within(t), &ua.WriteRequest{NodesToWrite: []*ua.WriteValue{{
		NodeID: level.NodeID(), AttributeID: ua.AttributeIDValue, Value: &ua.DataValue{EncodingMask: ua.DataValueValue, Value: ua.MustVariant(byte(7))},
	}}}); err != nil {
		t.Fatal(err)
	}
	got := s.next(id.AuditWriteUpdateEventType, "Attribute/Write", record{"Status": false, "ClientUserId": "root", "AttributeId": uint32(13), "NewValue": byte(7)})
	if space.KeyOf(got["SourceNode"].(*ua.NodeID)) != level {
		t.Errorf("%v", got)
	}
	call := &ua.CallMethodRequest{ObjectID: standard(id.Server).NodeID(), MethodID: standard(id.Server_RequestServerStateChange).NodeID()}
	for _, arg := range []any{int32(ua.ServerStateSuspended), time.Now(), uint32(0), ua.NewLocalizedText("repair"), false} {
		call.InputArguments = append(call.InputArguments, ua.MustVariant(arg))
	}
	if _, err := s.admin.Call(within(t), call); err != nil {
		t.Fatal(err)
	}
	got = s.next(id.AuditUpdateMethodEventType, "Attribute/Call", record{"Status": true, "ClientUserId": "root"})
	if args := got["InputArguments"].([]*ua.Variant); len(args) != 5 || args[3].LocalizedText().Text != "repair" {
		t.Errorf("%v", got)
	}
}

// The places that methodAudits calls secret are those at which the standard has the secrets.
func TestSecretArgumentsAreThoseOfTheStandard(t *testing.T) {
	set, err := nodeset.New(nodeset.Options{})
	if err != nil {
		t.Fatal(err)
	}
	sp, err := space.New([]string{space.NamespaceUA, uriOf("m1")}, set)
	if err != nil {
		t.Fatal(err)
	}
	for _, x := range []struct {
		method, arguments uint32
		name              string
	}{
		{id.ServerConfiguration_UpdateCertificate, id.ServerConfiguration_UpdateCertificate_InputArguments, "PrivateKey"},
		{id.ServerConfigurationType_UpdateCertificate, id.ServerConfigurationType_UpdateCertificate_InputArguments, "PrivateKey"},
		{id.ServerConfiguration_CreateSigningRequest, id.ServerConfiguration_CreateSigningRequest_InputArguments, "Nonce"},
		{id.ServerConfigurationType_CreateSigningRequest, id.ServerConfigurationType_CreateSigningRequest_InputArguments, "Nonce"},
	} {
		var dv ua.DataValue
		sp.Read(space.ReadContext{}, &dv, standard(x.arguments), ua.AttributeIDValue, "", nil, ua.TimestampsToReturnNeither)
		place := slices.IndexFunc(dv.Value.Value().([]*ua.ExtensionObject), func(a *ua.ExtensionObject) bool { return a.Value.(*ua.Argument).Name == x.name })
		if got := methodAudits()[standard(x.method)].Secret; !slices.Equal(got, []int{place}) {
			t.Errorf("i=%d: %v are secret, and %s is at %d", x.method, got, x.name, place)
		}
	}
}
