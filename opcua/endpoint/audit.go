package endpoint

import (
	"github.com/gopcua/opcua/id"

	"quorate/opcua/server"
	"quorate/opcua/space"
)

// methodAudits names the methods that change nothing, and the arguments that are secret. A method of
// a type is listed beside that of its instance, since clients may call by either.
func methodAudits() map[space.Key]server.MethodAudit {
	audits := map[space.Key]server.MethodAudit{}
	set := func(how server.MethodAudit, methods ...uint32) {
		for _, k := range keys(methods...) {
			audits[k] = how
		}
	}
	set(server.MethodAudit{ReadOnly: true},
		id.FileType_Open, id.FileType_Close, id.FileType_Read, id.FileType_GetPosition, id.FileType_SetPosition,
		id.ServerConfiguration_GetRejectedList, id.ServerConfigurationType_GetRejectedList,
		id.ServerConfiguration_CertificateGroups_DefaultApplicationGroup_TrustList_Read,
		id.ServerConfiguration_CertificateGroups_DefaultApplicationGroup_TrustList_GetPosition,
		id.ServerConfiguration_CertificateGroups_DefaultApplicationGroup_TrustList_SetPosition)
	// The PrivateKey, and the Nonce that is entropy for a new one (Part 12 §7.10).
	set(server.MethodAudit{Secret: []int{5}}, id.ServerConfiguration_UpdateCertificate, id.ServerConfigurationType_UpdateCertificate)
	set(server.MethodAudit{Secret: []int{4}}, id.ServerConfiguration_CreateSigningRequest, id.ServerConfigurationType_CreateSigningRequest)
	return audits
}
