package endpoint

import (
	"context"
	"slices"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/opcua/server"
	"quorate/opcua/space"
)

// remote is the nodes of the plant's servers, nil without a gateway.
func (c *Config) remote() server.Remote {
	if c.Gateway == nil {
		return nil
	}
	return c.Gateway
}

// withFolders adds the folders in which the gateway shows nodes to the parts of the address space.
func (c *Config) withFolders(parts ...space.Source) []space.Source {
	if c.Gateway == nil {
		return parts
	}
	return append(parts, c.Gateway.Folders())
}

// namespaceArray is our own namespaces, and behind them the group's table (Part 5 §6.3.1).
func (e *Endpoint) namespaceArray(ctx space.ReadContext) *ua.DataValue {
	if e.cfg.Gateway == nil {
		return good(ctx, e.space.Namespaces())
	}
	return good(ctx, slices.Concat(e.space.Namespaces(), e.cfg.Gateway.Namespaces()))
}

// followNamespaces pushes the NamespaceArray whenever the table has grown, until ctx ends.
func (e *Endpoint) followNamespaces(ctx context.Context) {
	changed := make(chan struct{}, 1)
	defer e.cfg.Gateway.Subscribe(func() {
		select {
		case changed <- struct{}{}:
		default:
		}
	})()
	for told := 0; ; {
		if n := len(e.cfg.Gateway.Namespaces()); n != told {
			told = n
			e.space.Changed(standard(id.Server_NamespaceArray))
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}
