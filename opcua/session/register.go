package session

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/gopcua/opcua"
	"github.com/gopcua/opcua/ua"
)

// Register tells a discovery server of a server, by RegisterServer2, or by RegisterServer where it
// has only that (Part 4 §5.5.5, §5.5.6). It takes a secured channel and no session: of the
// options, Certificate, Key, Verify and RequestTimeout count.
func Register(ctx context.Context, discoveryURL string, o Options, server *ua.RegisteredServer, mdns *ua.MdnsDiscoveryConfiguration) (err error) {
	defer guard(&err)
	o = Options{Certificate: o.Certificate, Key: o.Key, Verify: o.Verify, RequestTimeout: cmp.Or(o.RequestTimeout, DefaultRequestTimeout)}
	endpoints, err := opcua.GetEndpoints(ctx, discoveryURL, opcua.RequestTimeout(o.RequestTimeout))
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
	options, err := o.channel(endpoint)
	if err != nil {
		return err
	}
	client, err := opcua.NewClient(discoveryURL, options...)
	if err != nil {
		return err
	}
	s := newSession(client, endpoint.SecurityPolicyURI)
	defer s.Close()
	if err := client.Dial(ctx); errors.Is(err, io.EOF) {
		return fmt.Errorf("it hung up on the secure channel; most likely it does not trust this server's certificate: %w", err)
	} else if err != nil {
		return err
	}
	// ConfigurationResults are not looked at: one that announces nothing by mDNS has registered too.
	_, err = Call[*ua.RegisterServer2Response](ctx, s, &ua.RegisterServer2Request{
		Server: server, DiscoveryConfiguration: []*ua.ExtensionObject{ua.NewExtensionObject(mdns)},
	})
	if errors.Is(err, ua.StatusBadServiceUnsupported) || errors.Is(err, ua.StatusBadNotImplemented) {
		_, err = Call[*ua.RegisterServerResponse](ctx, s, &ua.RegisterServerRequest{Server: server})
	}
	return err
}
