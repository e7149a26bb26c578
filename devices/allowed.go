package devices

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"syscall"
)

// maxAnswerHeaderBytes bounds the headers of an adapter's answer.
const maxAnswerHeaderBytes = 16 << 10

// hostForm is that of a name. Its last label begins with a letter, so it is no spelling of an address.
var hostForm = regexp.MustCompile(`^(\*\.)?([a-z0-9_-]+\.)*[a-z][a-z0-9_-]*$`)

// Allowed is where a member may call the URLs that others have typed. Its zero value allows nothing.
type Allowed struct {
	setting  string
	hosts    []string
	networks []netip.Prefix
}

// Allow reads a list of host names, *.DOMAIN for all names in a domain, addresses and networks.
// Refusals name the setting that has it.
func Allow(setting string, entries ...string) (*Allowed, error) {
	a := &Allowed{setting: setting}
	for i, entry := range entries {
		if network, err := netip.ParsePrefix(entry); err == nil {
			a.networks = append(a.networks, network)
		} else if address, err := netip.ParseAddr(entry); err == nil && address.Zone() == "" {
			a.networks = append(a.networks, netip.PrefixFrom(address.Unmap(), address.Unmap().BitLen()))
		} else if host := strings.ToLower(entry); hostForm.MatchString(host) {
			a.hosts = append(a.hosts, host)
		} else {
			// It isn't quoted: a URL may hold a password.
			return nil, fmt.Errorf("entry %d must be a host name, *.DOMAIN, an address or a network such as 10.1.0.0/16, without scheme, port or path", i+1)
		}
	}
	return a, nil
}

// Check says why a URL may not be called. It resolves no name: that is checked at each call.
func (a *Allowed) Check(text string) error {
	u, err := url.Parse(text)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" || u.User != nil {
		return errors.New("it must be http://HOST[:PORT][/PATH] or the same with https, without a user")
	}
	host := strings.ToLower(u.Hostname())
	if address, err := netip.ParseAddr(host); err == nil {
		if a.lists(address) {
			return nil
		}
	} else if slices.ContainsFunc(a.hosts, func(h string) bool { return h == host || h[0] == '*' && strings.HasSuffix(host, h[1:]) }) {
		return nil
	}
	return fmt.Errorf("the host %.100q is not allowed: add it to %s of every member", host, a.setting)
}

func (a *Allowed) lists(address netip.Addr) bool {
	return slices.ContainsFunc(a.networks, func(n netip.Prefix) bool { return n.Contains(address.Unmap()) })
}

// checkDialled judges the address that an allowed host turned out to have. Whoever answers for a
// name must not be able to point it at this machine or its link, nor out of the listed networks.
func (a *Allowed) checkDialled(_ context.Context, _, dialled string, _ syscall.RawConn) error {
	to, err := netip.ParseAddrPort(dialled)
	if err != nil {
		return err
	}
	if a.lists(to.Addr()) || len(a.networks) == 0 && to.Addr().Unmap().IsGlobalUnicast() {
		return nil
	}
	return fmt.Errorf("the address %s is not allowed: add it to %s of every member", to.Addr(), a.setting)
}

// Transport uses no proxy and keeps no connection, so that each call's address is judged.
func (a *Allowed) Transport() *http.Transport {
	return &http.Transport{
		DialContext:       (&net.Dialer{Timeout: callTimeout, ControlContext: a.checkDialled}).DialContext,
		DisableKeepAlives: true, DisableCompression: true,
		TLSHandshakeTimeout: callTimeout, MaxResponseHeaderBytes: maxAnswerHeaderBytes,
	}
}
