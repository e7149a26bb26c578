package session

import (
	"context"
	"errors"
	"fmt"

	"github.com/gopcua/opcua/ua"
)

// Register tells a discovery server of a server, by RegisterServer2, or by RegisterServer where it
// has only that (Part 4 §5.5.5, §5.5.6). It takes a secured channel and no session: of the
// options, Certificate, Key, Verify and RequestTimeout count.
func Register(ctx context.Context, discoveryURL string, o Options, server *ua.RegisteredServer, mdns *ua.MdnsDiscoveryConfiguration) error {
	o = Options{Certificate: o.Certificate, Key: o.Key, Verify: o.Verify, RequestTimeout: o.RequestTimeout}
	endpoints, err := o.endpoints(ctx, discoveryURL)
	if err != nil {
		return fmt.Errorf("get endpoints: %w", err)
	}
	endpoint, err := o.choose(endpoints)
	if err != nil {
		return err
	}
	if !secured(endpoint) {
		return errors.New("it has no endpoint with security, which a registration needs")
	}
	if err := o.identify(discoveryURL, endpoint); err != nil {
		return err
	}
	cfg, err := o.channel(endpoint)
	if err != nil {
		return err
	}
	s, err := connect(ctx, discoveryURL, cfg, "server")
	if err != nil {
		return err
	}
	defer s.Close()
	// ConfigurationResults are not looked at: one that announces nothing by mDNS has registered too.
	_, err = Call[*ua.RegisterServer2Response](ctx, s, &ua.RegisterServer2Request{
		Server: server, DiscoveryConfiguration: []*ua.ExtensionObject{ua.NewExtensionObject(mdns)},
	})
	if errors.Is(err, ua.StatusBadServiceUnsupported) || errors.Is(err, ua.StatusBadNotImplemented) {
		_, err = Call[*ua.RegisterServerResponse](ctx, s, &ua.RegisterServerRequest{Server: server})
	}
	return err
}
