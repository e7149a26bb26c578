package server

import (
	"context"
	"slices"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/space"
)

// readTrip is the trip of a Read, or nil.
func (v *services) readTrip(s *session, r *ua.ReadRequest) *trip {
	remote := v.cfg.Remote
	// Most reads are of this server alone, and are to cost no allocation here.
	if !slices.ContainsFunc(r.NodesToRead, func(n *ua.ReadValueID) bool { return remote.Owns(space.KeyOf(n.NodeID)) }) ||
		v.checkRead(r) != ua.StatusOK {
		return nil
	}
	access := s.access()
	return split[*ua.ReadValueID, *ua.DataValue]{
		ops:  r.NodesToRead,
		node: func(n *ua.ReadValueID) *ua.NodeID { return n.NodeID },
		known: func(n *ua.ReadValueID) (*ua.DataValue, bool) {
			if n.AttributeID != ua.AttributeIDValue {
				return nil, false
			}
			dv := remote.Cached(n, r.MaxAge)
			return dv, dv != nil
		},
		remote: func(ctx context.Context, nodes []*ua.ReadValueID) []*ua.DataValue {
			return v.readRemote(ctx, access, r.MaxAge, nodes)
		},
		own: func(nodes []*ua.ReadValueID) ua.Request {
			part := *r
			part.NodesToRead = nodes
			return &part
		},
		results: func(resp ua.Response) []*ua.DataValue { return resp.(*ua.ReadResponse).Results },
		failed:  func(status ua.StatusCode) *ua.DataValue { return &ua.DataValue{Status: status} },
		respond: func(values []*ua.DataValue) ua.Response {
			block, now := make([]ua.DataValue, len(values)), v.engine.wall()
			for i, dv := range values {
				block[i] = *dv
				space.Stamp(&block[i], now, r.TimestampsToReturn)
				block[i].UpdateMask()
				values[i] = &block[i]
			}
			return &ua.ReadResponse{Results: values}
		},
	}.trip(remote)
}

// readRemote reads remote nodes for a user. What a holder says of permissions is about its own
// roles, so it is asked for the node's class in their place.
func (v *services) readRemote(ctx context.Context, a space.Access, maxAge float64, nodes []*ua.ReadValueID) []*ua.DataValue {
	asked := slices.Clone(nodes)
	for i, n := range nodes {
		if isPermission(n.AttributeID) {
			asked[i] = &ua.ReadValueID{NodeID: n.NodeID, AttributeID: ua.AttributeIDNodeClass, DataEncoding: &ua.QualifiedName{}}
		}
	}
	values := v.cfg.Remote.Read(ctx, maxAge, asked)
	for i, n := range nodes {
		if dv := values[i]; isPermission(n.AttributeID) && !isBad(dv.Status) {
			class, _ := variantOf[int32](dv)
			values[i] = v.space.ReadPermission(n, a, func(a space.Access) ua.PermissionType {
				return remotePermissions(ua.NodeClass(class), a)
			})
		} else {
			values[i] = forRole(dv, n.AttributeID, Role(a.Role))
		}
	}
	return values
}

func isPermission(attr ua.AttributeID) bool {
	return attr >= ua.AttributeIDRolePermissions && attr <= ua.AttributeIDAccessRestrictions
}

// variantOf returns the value, if there is one of that type.
func variantOf[T any](dv *ua.DataValue) (value T, ok bool) {
	if dv.Value != nil {
		value, ok = dv.Value.Value().(T)
	}
	return value, ok
}

// remotePermissions is what a user may do with a remote node: viewers read, operators write and
// call too.
func remotePermissions(class ua.NodeClass, a space.Access) ua.PermissionType {
	var look, change ua.PermissionType
	switch class {
	case ua.NodeClassVariable:
		look, change = ua.PermissionTypeRead|ua.PermissionTypeReadHistory, ua.PermissionTypeWrite
	case ua.NodeClassVariableType:
		look = ua.PermissionTypeRead
	case ua.NodeClassMethod:
		change = ua.PermissionTypeCall
	case ua.NodeClassObject, ua.NodeClassObjectType:
		look, change = ua.PermissionTypeReceiveEvents|ua.PermissionTypeReadHistory, ua.PermissionTypeCall
	}
	switch {
	case a.OnlyRead:
		return ua.PermissionTypeNone
	case Role(a.Role) < RoleOperator:
		return ua.PermissionTypeBrowse | look
	}
	return ua.PermissionTypeBrowse | look | change
}

// forRole lowers what a holder says of its user's rights to what a role has here. History is never
// written through this server.
func forRole(dv *ua.DataValue, attr ua.AttributeID, role Role) *ua.DataValue {
	const looking = ua.AccessLevelTypeCurrentRead | ua.AccessLevelTypeHistoryRead | ua.AccessLevelTypeSemanticChange
	var lowered any
	switch level, isByte := variantOf[byte](dv); {
	case isBad(dv.Status):
		return dv
	case attr == ua.AttributeIDUserAccessLevel && isByte && role >= RoleOperator:
		lowered = level &^ byte(ua.AccessLevelTypeHistoryWrite)
	case attr == ua.AttributeIDUserAccessLevel:
		lowered = level & byte(looking)
	case attr == ua.AttributeIDUserExecutable && role < RoleOperator:
		lowered = false
	case attr == ua.AttributeIDUserWriteMask && role < RoleOperator:
		lowered = uint32(0)
	default:
		return dv
	}
	own := *dv
	own.Value = ua.MustVariant(lowered)
	return &own
}
