package endpoint

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/session"
	"quorate/opcua/wire"
)

const (
	// registerInterval is how often a registration is renewed; Part 4 §5.5.5.1 allows 10 minutes.
	registerInterval = 30 * time.Second
	// registerRetry is the pause after a first failure. It doubles, up to the interval.
	registerRetry = time.Second
	// registerTimeout bounds a registration, and withdrawTimeout the last one, for which a stop waits.
	registerTimeout = 10 * time.Second
	withdrawTimeout = 2 * time.Second
	// maxMDNSName is the length of a DNS label in bytes (Part 4 §7.13.2).
	maxMDNSName = 63
)

// Registration says at which discovery server the endpoint registers (Part 12 §4.2.2).
type Registration struct {
	// DiscoveryURL is that of the discovery server. Empty is none.
	DiscoveryURL string
	// EndpointURL is where clients reach this server.
	EndpointURL string
	// Interval is how often the registration is renewed; 0 is 30 s.
	Interval time.Duration
}

// keepRegistered registers now and again, until ctx ends. A failure is logged when it is news.
func (e *Endpoint) keepRegistered(ctx context.Context) {
	interval := cmp.Or(e.cfg.Registration.Interval, registerInterval)
	logger := e.cfg.Logger.With("url", e.cfg.Registration.DiscoveryURL)
	next := time.NewTimer(0)
	defer next.Stop()
	for retry, good := registerRetry, false; ; {
		select {
		case <-ctx.Done():
			return
		case <-next.C:
		}
		err := e.register(ctx, true, registerTimeout)
		switch {
		case ctx.Err() != nil:
			e.registered.Store(true) // It may have arrived.
			return
		case err == nil:
			if !good {
				logger.Info("registered with the discovery server")
			}
			e.registered.Store(true)
			retry, good = registerRetry, true
			next.Reset(interval)
		default:
			if retry == registerRetry {
				logger.Warn("not registered with the discovery server; trying again", "error", err)
			}
			next.Reset(min(retry, interval))
			retry, good = min(2*retry, time.Hour), false
		}
	}
}

// withdraw tells the discovery server that this one goes offline, if it may know of it.
func (e *Endpoint) withdraw(ctx context.Context) {
	if !e.registered.Swap(false) {
		return
	}
	if err := e.register(ctx, false, withdrawTimeout); err != nil {
		e.cfg.Logger.Warn("the discovery server was not told of the stop, and lists this server until that expires",
			"url", e.cfg.Registration.DiscoveryURL, "error", err)
	}
}

// serverCapabilities are those of Part 12 annex D.
func (e *Endpoint) serverCapabilities() []string {
	capabilities := []string{"DA"}
	if set, _ := e.set(); support(set) != ua.RedundancySupportNone {
		capabilities = append(capabilities, "NTRS")
	}
	return capabilities
}

func (e *Endpoint) register(ctx context.Context, online bool, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	capabilities := e.serverCapabilities()
	name := applicationName(e.cfg.Member)
	chain, key := e.cfg.Certificate()
	options := session.Options{Certificate: chain, Key: key, RequestTimeout: timeout, Verify: e.cfg.verifyDiscoveryServer}
	return session.Register(ctx, e.cfg.Registration.DiscoveryURL, options, &ua.RegisteredServer{
		ServerURI: e.cfg.ApplicationURI, ProductURI: productURI, ServerNames: []*ua.LocalizedText{ua.NewLocalizedTextWithLocale(name, "en")},
		ServerType: ua.ApplicationTypeServer, DiscoveryURLs: []string{e.cfg.Registration.EndpointURL}, IsOnline: online,
	}, &ua.MdnsDiscoveryConfiguration{
		MdnsServerName: strings.ToValidUTF8(name[:min(len(name), maxMDNSName)], ""), ServerCapabilities: capabilities,
	})
}

// verifyDiscoveryServer judges its certificate as that of any other application.
func (c *Config) verifyDiscoveryServer(_ string, chain []byte) error {
	if status := c.verify(chain); status != ua.StatusOK {
		return fmt.Errorf("its certificate is refused (%s); `quorate pki trust` takes one that was rejected", wire.StatusName(status))
	}
	return nil
}
