package member

import (
	"context"
	"net/http"
	"path/filepath"
	"time"

	"quorate/node"
	"quorate/origins"
	"quorate/origins/cache"
	"quorate/origins/relay"
	"quorate/origins/web"
	"quorate/pki"
)

const cacheTrimInterval = 10 * time.Second

// openOrigins makes the tree, and has it follow the registry.
func (p *parts) openOrigins(m *Member) error {
	s := p.settings
	health := map[string]origins.Health{}
	for kind, h := range s.Origins.Health.byType() {
		health[kind] = origins.Health(*h)
	}
	var err error
	m.cache, err = cache.Open(cache.Config{
		Dir: s.cacheDir(), ContentBytes: s.Origins.Cache.ContentBytes, MetadataBytes: s.Origins.Cache.MetadataBytes, Logger: p.logger,
	})
	if err != nil {
		m.cache = cache.None()
		p.logger.Error("files are served without a cache until the member is restarted: mend origins.cache.dir", "error", err)
	}
	m.tree = origins.New(origins.Config{
		Member: s.Member, Open: s.opener().Open, Relay: m.relay.Driver, Cache: m.cache, Health: health, Logger: p.logger,
		Current: func(ctx context.Context) error { return m.registry.current(ctx) },
	})
	m.registry = newRegistryFeed(m.node, m.tree.Apply, filepath.Join(s.DataDir, registryFile), p.logger)
	m.relay.Attach(relay.Config{
		Group: m.node, Tree: m.tree, Current: m.registry.current,
		Admit: func(ctx context.Context) error {
			return m.node.AnswerMember(ctx, "relay", func(node.Caller) error { return nil })
		},
	})
	m.registry.start()
	p.undo = append(p.undo, m.closeOrigins)
	return m.measureOrigins()
}

// trimCache has a cache that nobody uses give way to a disk that fills, until ctx ends.
func (m *Member) trimCache(ctx context.Context) {
	for every := time.Tick(cacheTrimInterval); ; {
		select {
		case <-every:
			m.cache.Trim()
		case <-ctx.Done():
			return
		}
	}
}

// closeOrigins ends what openOrigins began. The outlets have ended before.
func (m *Member) closeOrigins() error {
	m.relay.Close()
	m.registry.stop()
	m.tree.Close()
	return m.cache.Close()
}

// routes are the paths of the HTTP port beside REST and the page.
func (p *parts) routes(m *Member) map[string]func(http.ResponseWriter, *http.Request, pki.Identity) {
	routes := map[string]func(http.ResponseWriter, *http.Request, pki.Identity){"GET /files/": web.New(m.tree)}
	for pattern, serve := range p.ncmpRoutes(m) {
		routes[pattern] = serve
	}
	return routes
}
