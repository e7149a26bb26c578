package rpc

import (
	"fmt"
	"maps"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
)

// rule states who may call a method. It is the option (quorate.v1.access) of the method.
type rule struct {
	// role is the least that may.
	role pki.Role
	// audited is set if the method changes something, so that each call goes into the audit trail.
	audited bool
	// kind selects the limit that its calls count against.
	kind quoratev1.CallKind
	// adapters may call it too, each for itself.
	adapters bool
	// proxies may call it too.
	proxies bool
}

const (
	kindWatch         = quoratev1.CallKind_CALL_KIND_WATCH
	kindRenewal       = quoratev1.CallKind_CALL_KIND_RENEWAL
	kindRequestStream = quoratev1.CallKind_CALL_KIND_REQUEST_STREAM
)

// roles maps the roles of the protocol to those of certificates. Any other is pki.RoleNone.
var roles = map[quoratev1.Role]pki.Role{
	quoratev1.Role_ROLE_VIEWER:        pki.RoleViewer,
	quoratev1.Role_ROLE_OPERATOR:      pki.RoleOperator,
	quoratev1.Role_ROLE_ADMINISTRATOR: pki.RoleAdministrator,
}

// thirdPartyRules are the rules of the services whose proto files are not Quorate's.
var thirdPartyRules = map[string]rule{
	"/grpc.health.v1.Health/Check": {role: pki.RoleViewer, proxies: true},
	"/grpc.health.v1.Health/List":  {role: pki.RoleViewer},
	"/grpc.health.v1.Health/Watch": {role: pki.RoleViewer, kind: kindWatch},

	"/grpc.reflection.v1.ServerReflection/ServerReflectionInfo":      {role: pki.RoleViewer, kind: kindWatch},
	"/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo": {role: pki.RoleViewer, kind: kindWatch},

	// What channelz shows of other callers' connections is for administrators.
	"/grpc.channelz.v1.Channelz/GetTopChannels":   {role: pki.RoleAdministrator},
	"/grpc.channelz.v1.Channelz/GetServers":       {role: pki.RoleAdministrator},
	"/grpc.channelz.v1.Channelz/GetServer":        {role: pki.RoleAdministrator},
	"/grpc.channelz.v1.Channelz/GetServerSockets": {role: pki.RoleAdministrator},
	"/grpc.channelz.v1.Channelz/GetChannel":       {role: pki.RoleAdministrator},
	"/grpc.channelz.v1.Channelz/GetSubchannel":    {role: pki.RoleAdministrator},
	"/grpc.channelz.v1.Channelz/GetSocket":        {role: pki.RoleAdministrator},
}

// rules holds the rule of every method that has one, by the method's full name.
var rules = rulesOf(methodsOf(services))

// rulesOf reads the option of each method, and adds the third-party rules. A method whose option is
// missing or names no role gets no rule.
func rulesOf(methods []protoreflect.MethodDescriptor) map[string]rule {
	all := maps.Clone(thirdPartyRules)
	for _, method := range methods {
		access := proto.GetExtension(method.Options(), quoratev1.E_Access).(*quoratev1.Access)
		if role, ok := roles[access.GetRole()]; ok {
			all[fullName(method)] = rule{
				role: role, audited: access.GetAudited(), kind: access.GetKind(), adapters: access.GetAdapters(), proxies: access.GetProxies(),
			}
		}
	}
	return all
}

// fullName is the name by which gRPC calls a method.
func fullName(method protoreflect.MethodDescriptor) string {
	return fmt.Sprintf("/%s/%s", method.Parent().FullName(), method.Name())
}

// checkRules fails if a method of the server has no rule or one that does not fit it, or if a rule
// has no method, so that the mistake is found at the start and not by a caller.
func checkRules(rules map[string]rule, services map[string]grpc.ServiceInfo) error {
	offered := make(map[string]bool)
	for service, info := range services {
		for _, method := range info.Methods {
			name := "/" + service + "/" + method.Name
			r, ok := rules[name]
			switch streams := r.kind == kindWatch || r.kind == kindRequestStream; {
			case !ok:
				return fmt.Errorf("rpc: method %s has no role: it needs the option (quorate.v1.access)", name)
			case streams != method.IsServerStream:
				return fmt.Errorf("rpc: method %s is bounded like one of another kind", name)
			case r.audited && (method.IsServerStream || method.IsClientStream):
				return fmt.Errorf("rpc: method %s streams, and only unary calls are audited", name)
			}
			offered[name] = true
		}
	}
	for name := range rules {
		if !offered[name] {
			return fmt.Errorf("rpc: there is a rule for %s, which is not offered", name)
		}
	}
	return nil
}

// May reports whether a role may call a method, by its full name, so that the web page offers
// exactly what is allowed.
func May(role pki.Role, method string) bool {
	return rules[method].admits(role)
}

// admits reports whether a role may call the method. The zero rule admits none.
func (r rule) admits(role pki.Role) bool {
	return r.role != pki.RoleNone && role >= r.role || r.proxies && role == pki.RoleProxy
}

// authorize refuses a caller whose role is too low. A method without a rule is refused to all.
func (c *call) authorize() error {
	if c.rule.admits(c.caller.role) || c.rule.adapters && c.caller.adapter {
		return nil
	}
	return permissionDenied(c.caller, c.method, c.rule.role)
}

// authorizeRequest refuses an adapter whose request names another one, or none.
func authorizeRequest(who caller, request any) error {
	if !who.adapter {
		return nil
	}
	if chunk, ok := request.(*quoratev1.StreamRegistrationRequest); ok {
		request = chunk.GetRequest()
	}
	if named, ok := request.(interface{ GetAdapter() string }); ok && named.GetAdapter() == who.name {
		return nil
	}
	return permissionDenied(who, "a request that does not name this adapter", pki.RoleOperator)
}
