package endpoint

import (
	"context"
	"crypto/rsa"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/fsm"
	"quorate/opcua/certstore"
	"quorate/opcua/server"
	"quorate/opcua/space"
	"quorate/opcua/wire"
	quoratev1 "quorate/proto/quorate/v1"
)

// Push is what the ServerConfiguration object (Part 12 §7.10) acts on. All of it is required.
type Push struct {
	// Replace stores a certificate (DER) and its key durably, and has Config.Certificate give them.
	Replace func(certificate []byte, key *rsa.PrivateKey) error
	// Trust is the group's TrustService as a user reaches it.
	Trust func(caller server.Identity, address string) (quoratev1.TrustServiceClient, error)
	// Hosts are those that a new certificate has to name.
	Hosts []string
}

// pusher is the state of ServerConfiguration between calls.
type pusher struct {
	cfg     *Config
	updated atomic.Pointer[trustUpdate]
	files   trustFiles

	mu        sync.Mutex
	requested *rsa.PrivateKey // made for the last signing request that asked for a new key
	pending   *pendingCertificate
}

// trustUpdate is when this member saw the group's trust at a revision first.
type trustUpdate struct {
	revision uint64
	at       time.Time
}

// pushCall is a call by an administrator over an encrypted channel.
type pushCall struct {
	user    server.Identity
	session server.CallingSession
	args    []*ua.Variant
}

type pushMethod func(context.Context, pushCall) (output any, status ua.StatusCode)

// argument is the zero value for a null. The runtime has checked number and types.
func argument[T any](c pushCall, i int) T {
	var v T
	if c.args[i] != nil {
		v, _ = c.args[i].Value().(T)
	}
	return v
}

const (
	applicationGroup = id.ServerConfiguration_CertificateGroups_DefaultApplicationGroup
	certificateType  = id.RsaSha256ApplicationCertificateType
)

// withoutPush is what the standard has of ServerConfiguration and this server doesn't.
func (c *Config) withoutPush() []space.Key {
	if c.Push == nil {
		return keys(id.ServerConfiguration)
	}
	return keys(id.ServerConfiguration_CertificateGroups_DefaultHttpsGroup, id.ServerConfiguration_CertificateGroups_DefaultUserTokenGroup,
		id.ServerConfiguration_ResetToServerDefaults, id.ServerConfiguration_SetAdminPassword)
}

func (p *pusher) table() map[uint32]pushMethod {
	return map[uint32]pushMethod{
		id.ServerConfiguration_CreateSigningRequest: p.createSigningRequest,
		id.ServerConfiguration_UpdateCertificate:    p.updateCertificate,
		id.ServerConfiguration_ApplyChanges:         p.applyChanges,
		id.ServerConfiguration_CancelChanges:        p.cancelChanges,
		id.ServerConfiguration_GetRejectedList:      p.rejectedList,

		id.ServerConfiguration_CertificateGroups_DefaultApplicationGroup_TrustList_Open:              p.open,
		id.ServerConfiguration_CertificateGroups_DefaultApplicationGroup_TrustList_OpenWithMasks:     p.openWithMasks,
		id.ServerConfiguration_CertificateGroups_DefaultApplicationGroup_TrustList_Read:              p.onFile((*trustFile).read),
		id.ServerConfiguration_CertificateGroups_DefaultApplicationGroup_TrustList_Write:             p.onFile((*trustFile).write),
		id.ServerConfiguration_CertificateGroups_DefaultApplicationGroup_TrustList_GetPosition:       p.onFile((*trustFile).getPosition),
		id.ServerConfiguration_CertificateGroups_DefaultApplicationGroup_TrustList_SetPosition:       p.onFile((*trustFile).setPosition),
		id.ServerConfiguration_CertificateGroups_DefaultApplicationGroup_TrustList_Close:             p.close,
		id.ServerConfiguration_CertificateGroups_DefaultApplicationGroup_TrustList_CloseAndUpdate:    p.closeAndUpdate,
		id.ServerConfiguration_CertificateGroups_DefaultApplicationGroup_TrustList_AddCertificate:    p.addCertificate,
		id.ServerConfiguration_CertificateGroups_DefaultApplicationGroup_TrustList_RemoveCertificate: p.removeCertificate,
	}
}

// withPush adds the methods of ServerConfiguration to others. Their nodes say who may call them.
func (e *Endpoint) withPush(all map[space.Key]server.Method) map[space.Key]server.Method {
	if e.cfg.Push == nil {
		return all
	}
	if all == nil {
		all = map[space.Key]server.Method{}
	}
	for nodeID, fn := range e.push.table() {
		all[standard(nodeID)] = func(ctx context.Context, user server.Identity, args []*ua.Variant) ([]*ua.Variant, ua.StatusCode) {
			output, status := fn(ctx, pushCall{user, server.SessionOf(ctx), args})
			if output == nil || status != ua.StatusOK {
				return nil, status
			}
			v, err := variantOf(output)
			if err != nil {
				return nil, ua.StatusBadEncodingError
			}
			return []*ua.Variant{v}, status
		}
	}
	return all
}

func variantOf(output any) (*ua.Variant, error) {
	if list, ok := output.([][]byte); ok {
		return wire.ByteStrings(list)
	}
	return ua.NewVariant(output)
}

// pushNodes give ServerConfiguration its values (Part 12 §7.10.4, §7.8.2.1, §7.8.3.1).
func (e *Endpoint) pushNodes(b *builder) {
	if e.cfg.Push == nil {
		return
	}
	p := &e.push
	p.cfg = &e.cfg
	p.look(e.cfg.Group.Local().State)
	for nodeID := range p.table() {
		b.override(nodeID, nil, func(n *space.Node) { n.Role, n.Encrypted = uint8(server.RoleAdministrator), true })
	}
	b.constant(id.ServerConfiguration_ApplicationURI, e.cfg.ApplicationURI)
	b.constant(id.ServerConfiguration_ProductURI, productURI)
	b.constant(id.ServerConfiguration_ApplicationType, int32(ua.ApplicationTypeServer))
	b.constant(id.ServerConfiguration_SupportedPrivateKeyFormats, []string{keyFormat})
	b.constant(id.ServerConfiguration_MaxTrustListSize, uint32(MaxTrustListSize))
	b.constant(id.ServerConfiguration_MulticastDnsEnabled, false)
	b.constant(id.ServerConfiguration_HasSecureElement, false)
	b.constant(id.ServerConfiguration_CertificateGroups_DefaultApplicationGroup_CertificateTypes, []*ua.NodeID{standard(certificateType).NodeID()})
	b.constant(id.ServerConfiguration_CertificateGroups_DefaultApplicationGroup_TrustList_Writable, true)
	for nodeID, value := range map[uint32]func() any{
		id.ServerConfiguration_ServerCapabilities:                                                 func() any { return e.serverCapabilities() },
		id.ServerConfiguration_CertificateGroups_DefaultApplicationGroup_TrustList_LastUpdateTime: func() any { return p.updated.Load().at },
		id.ServerConfiguration_CertificateGroups_DefaultApplicationGroup_TrustList_OpenCount:      func() any { return uint16(p.files.count()) },
		id.ServerConfiguration_CertificateGroups_DefaultApplicationGroup_TrustList_Size:           func() any { return trustListSize(e.cfg.Group.Local().State.TrustItems()) },
	} {
		b.override(nodeID, func(ctx space.ReadContext) *ua.DataValue { return good(ctx, value()) }, sampled(1000))
	}
	b.override(id.ServerConfiguration_CertificateGroups_DefaultApplicationGroup_TrustList_UserWritable, func(ctx space.ReadContext) *ua.DataValue {
		return good(ctx, ctx.Access.Role >= uint8(server.RoleAdministrator))
	}, func(n *space.Node) { n.Personal = true })
}

// look notes when the group's trust changes. The state has no time of that.
func (p *pusher) look(state *fsm.State) {
	if last := p.updated.Load(); p.cfg != nil && (last == nil || last.revision != state.TrustRevision()) {
		p.updated.Store(&trustUpdate{state.TrustRevision(), p.cfg.Now()})
	}
}

// rejectedList is GetRejectedList (Part 12 §7.10.9): what this member has refused, but for what
// the group has trusted since.
func (p *pusher) rejectedList(context.Context, pushCall) (any, ua.StatusCode) {
	list := [][]byte{}
	if p.cfg.Applications == nil {
		return list, ua.StatusOK
	}
	entries, err := p.cfg.Applications.List()
	if err != nil {
		p.cfg.Logger.Error("the rejected certificates can't be listed", "error", err)
		return nil, ua.StatusBadResourceUnavailable
	}
	trusted := sharedOf(p.cfg.Group.Local().State.TrustItems()).Trusted
	for _, e := range entries {
		if e.State == certstore.Rejected && e.Problem == "" && !slices.ContainsFunc(trusted, sameAs(e.Certificate.Raw)) {
			list = append(list, e.Certificate.Raw)
		}
	}
	return list, ua.StatusOK
}
