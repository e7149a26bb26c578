// Package register is the plant of the chaos tests: an OPC UA server with one variable, which takes
// whatever anybody writes, and tells of each write over which connection it came.
package register

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/opcua/channel"
	"quorate/opcua/nodeset"
	"quorate/opcua/server"
	"quorate/opcua/space"
)

// Namespace and Name are those of the variable, a UInt64.
const (
	Namespace = "urn:quorate:chaos:plant"
	Name      = "Register"

	applicationURI = "urn:quorate:chaos:plc"
)

// Register is a running server.
type Register struct {
	server *server.Server
	served chan error
}

// Serve serves on a listener. written is called for one write at a time, in the order in which they
// take effect, with the writer's session as HOST:PORT#NUMBER: ports are used again in a long run.
func Serve(l net.Listener, written func(from string, value uint64)) (*Register, error) {
	nodes, err := newSpace(written)
	if err != nil {
		return nil, err
	}
	var sessions atomic.Uint64
	s, err := server.New(server.Config{
		ApplicationURI: applicationURI, Space: nodes,
		Offers: []channel.SecurityOffer{{PolicyURI: ua.SecurityPolicyURINone, Mode: ua.MessageSecurityModeNone}},
		Authenticate: func(c server.Credentials) (server.Identity, ua.StatusCode) {
			return server.Identity{Name: fmt.Sprint(c.RemoteAddr, "#", sessions.Add(1)), Role: server.RoleOperator}, ua.StatusOK
		},
	})
	if err != nil {
		return nil, err
	}
	r := &Register{server: s, served: make(chan error, 1)}
	go func() { r.served <- s.Serve(l) }()
	return r, nil
}

// Close ends the server.
func (r *Register) Close() error {
	return errors.Join(r.server.Shutdown(context.Background()), <-r.served)
}

func newSpace(written func(from string, value uint64)) (*space.Space, error) {
	standard, err := nodeset.New(nodeset.Options{})
	if err != nil {
		return nil, err
	}
	table, namespaces := space.NewTable(), []string{space.NamespaceUA, applicationURI, Namespace}
	nodes, err := space.New(namespaces, table, standard)
	if err != nil {
		return nil, err
	}
	return nodes, table.Edit(func(edit *space.Edit) error {
		for number, v := range map[uint32]any{id.Server_NamespaceArray: namespaces, id.Server_ServerStatus_State: int32(ua.ServerStateRunning)} {
			node, ok := standard.Node(space.NumericKey(0, number))
			if !ok {
				return fmt.Errorf("namespace 0 has no node i=%d", number)
			}
			own := *node
			if own.Value, err = space.Constant(v); err != nil {
				return err
			}
			edit.Put(&own)
		}
		edit.Put(&space.Node{
			Key: space.KeyOf(ua.NewStringNodeID(2, Name)), Class: ua.NodeClassVariable, BrowseName: ua.QualifiedName{NamespaceIndex: 2, Name: Name},
			TypeDefinition: space.NumericKey(0, id.BaseDataVariableType), DataType: space.NumericKey(0, id.UInt64),
			DisplayName: space.Text(Name), ValueRank: space.RankScalar, AccessLevel: space.AccessCurrentWrite,
			Write: func(ctx space.WriteContext, v *ua.Variant) ua.StatusCode {
				who, _ := ctx.User.(server.Identity)
				written(who.Name, v.Uint())
				return ua.StatusOK
			},
		})
		return nil
	})
}
