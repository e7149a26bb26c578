package server

import (
	"crypto/x509"
	"net/url"
	"slices"
	"strings"

	"github.com/gopcua/opcua/ua"
	"github.com/gopcua/opcua/uapolicy"

	"quorate/opcua/channel"
)

// The Discovery service set (Part 4 §5.5). It needs no session and no security.

// transportProfile is UA TCP with UA binary encoding and UA secure conversation (Part 7).
const transportProfile = "http://opcfoundation.org/UA-Profile/Transport/uatcp-uasc-uabinary"

// findServers lists the servers that clients can choose from, this one first among equals: by the URL that the client used.
func (v *services) findServers(ch secureChannel, r *ua.FindServersRequest) (ua.Response, ua.StatusCode) {
	if len(r.ServerURIs) > v.limits.MaxOperations {
		return nil, ua.StatusBadTooManyOperations
	}
	own := v.description(v.urlFor(ch, r.EndpointURL))
	servers := []*ua.ApplicationDescription{own}
	if v.cfg.Discovery != nil {
		for _, d := range v.cfg.Discovery() {
			if d.ApplicationURI != own.ApplicationURI {
				servers = append(servers, d)
			}
		}
	}
	if len(r.ServerURIs) > 0 {
		servers = slices.DeleteFunc(servers, func(d *ua.ApplicationDescription) bool {
			return !slices.Contains(r.ServerURIs, d.ApplicationURI)
		})
	}
	return &ua.FindServersResponse{Servers: servers}, ua.StatusOK
}

func (v *services) getEndpoints(ch secureChannel, r *ua.GetEndpointsRequest) (ua.Response, ua.StatusCode) {
	if len(r.ProfileURIs) > v.limits.MaxOperations {
		return nil, ua.StatusBadTooManyOperations
	}
	resp := &ua.GetEndpointsResponse{}
	if len(r.ProfileURIs) == 0 || slices.Contains(r.ProfileURIs, transportProfile) {
		resp.Endpoints = v.endpoints(ch, r.EndpointURL)
	}
	return resp, ua.StatusOK
}

// endpoints describes what is offered, by the URL that the client used.
func (v *services) endpoints(ch secureChannel, requested string) []*ua.EndpointDescription {
	endpointURL := v.urlFor(ch, requested)
	server := v.description(endpointURL)
	chain, _ := ch.ServerCertificate()
	list := make([]*ua.EndpointDescription, len(v.cfg.Offers))
	for i, o := range v.cfg.Offers {
		list[i] = &ua.EndpointDescription{
			EndpointURL:         endpointURL,
			Server:              server,
			ServerCertificate:   leafOf(chain),
			SecurityMode:        o.Mode,
			SecurityPolicyURI:   o.PolicyURI,
			UserIdentityTokens:  v.endpointTokens(o.PolicyURI, o.Mode),
			TransportProfileURI: transportProfile,
			SecurityLevel:       securityLevel(o),
		}
	}
	return list
}

// securityLevel ranks an offer for clients that choose by it; no security is 0, which says not to (Part 4 §7.14).
func securityLevel(o channel.SecurityOffer) uint8 {
	if o.PolicyURI == ua.SecurityPolicyURINone {
		return 0
	}
	return uapolicy.SecurityLevel(o.PolicyURI, o.Mode)
}

func (v *services) description(discoveryURL string) *ua.ApplicationDescription {
	return &ua.ApplicationDescription{
		ApplicationURI:  v.cfg.ApplicationURI,
		ProductURI:      v.cfg.ProductURI,
		ApplicationName: &ua.LocalizedText{EncodingMask: ua.LocalizedTextText, Text: v.cfg.ApplicationName},
		ApplicationType: ua.ApplicationTypeServer,
		DiscoveryURLs:   []string{discoveryURL},
	}
}

// urlFor returns the URL that a request names, if its host is known to be this server. Otherwise it
// is the default (Part 4 §5.5.2.2): that by which the connection came, since it leads to us through
// the client's names and port forwards, or else the address that was connected to.
func (v *services) urlFor(ch secureChannel, requested string) string {
	came := ch.EndpointURL()
	if v.hostOf(came) == "" {
		came = "opc.tcp://" + ch.LocalAddr().String()
	}
	if host := v.hostOf(requested); host != "" && (host == v.hostOf(came) || v.isCalled(ch, host)) {
		return requested
	}
	return came
}

// hostOf returns the host of an opc.tcp URL in lower case, or nothing if it is no such URL.
func (v *services) hostOf(s string) string {
	if len(s) > v.limits.MaxEndpointURLLength {
		return ""
	}
	u, err := url.Parse(s)
	if err != nil || u.Scheme != "opc.tcp" {
		return ""
	}
	return strings.ToLower(u.Hostname())
}

// isCalled reports whether a host is the server's: by its address, its discovery URLs or its
// certificate.
func (v *services) isCalled(ch secureChannel, host string) bool {
	urls := []string{"opc.tcp://" + ch.LocalAddr().String()}
	if v.cfg.Discovery != nil {
		for _, d := range v.cfg.Discovery() {
			if d.ApplicationURI == v.cfg.ApplicationURI {
				urls = append(urls, d.DiscoveryURLs...)
			}
		}
	}
	if slices.ContainsFunc(urls, func(u string) bool { return v.hostOf(u) == host }) {
		return true
	}
	chain, _ := ch.ServerCertificate()
	cert, err := x509.ParseCertificate(leafOf(chain))
	return err == nil && cert.VerifyHostname(host) == nil
}
