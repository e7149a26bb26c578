package redundancy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"quorate/fsm"
)

const (
	// healthPath is where every member answers.
	healthPath = "/healthz"
	// maxHealthBody is how much of a health answer is read: its status is what counts.
	maxHealthBody = 4 << 10
)

// AllowedURLs is the list of a member's settings.
type AllowedURLs interface {
	// Check says why a URL may not be called.
	Check(url string) error
	// Transport returns a new transport that dials listed addresses alone.
	Transport() *http.Transport
}

// HealthRule says which health URLs a member calls. Whoever publishes a topology writes them, and
// must not get members to call what he likes, from where they are and with their certificates.
type HealthRule struct {
	// State has the addresses of the members.
	State func() *fsm.State
	// Listed is where a URL may point besides, with any path and either scheme.
	Listed AllowedURLs
	// Plain is for dev, where members answer by http.
	Plain bool
}

// Check says why the health URL of a server is not called.
func (r HealthRule) Check(server, healthURL string) error {
	_, err := r.judge(server, healthURL)
	return err
}

// judge is Check, and tells whether the URL is the member's own or a listed one.
func (r HealthRule) judge(server, healthURL string) (own bool, err error) {
	u, err := url.Parse(healthURL)
	if err != nil {
		return false, errors.New("it is no URL")
	}
	hosts := r.hostsOf(server)
	if (u.Scheme == "https" || r.Plain && u.Scheme == "http") && u.User == nil && u.RequestURI() == healthPath &&
		slices.Contains(hosts, canonicalHost(u.Hostname())) {
		return true, nil
	}
	if err := r.Listed.Check(healthURL); err != nil {
		return false, fmt.Errorf("it is not https://HOST:PORT%s at a host of %s (%s), and %w", healthPath, server, strings.Join(hosts, ", "), err)
	}
	return false, nil
}

// hostsOf returns the hosts of a member's addresses, of which none comes from a topology.
func (r HealthRule) hostsOf(member string) (hosts []string) {
	record, _ := r.State().Member(member)
	addresses := []string{record.GetHttpAddress(), record.GetGrpcAddress(), record.GetRaftAddress()}
	if u, err := url.Parse(record.GetOpcuaUrl()); err == nil {
		addresses = append(addresses, u.Host)
	}
	for _, address := range addresses {
		if host, _, err := net.SplitHostPort(address); err == nil && host != "" && !slices.Contains(hosts, canonicalHost(host)) {
			hosts = append(hosts, canonicalHost(host))
		}
	}
	return hosts
}

func canonicalHost(host string) string {
	if address, err := netip.ParseAddr(host); err == nil {
		return address.Unmap().String()
	}
	return strings.ToLower(host)
}

// healthClient returns a client that by https takes the certificate of that member alone.
func (p *prober) healthClient(member string, transport *http.Transport) *http.Client {
	transport.MaxResponseHeaderBytes = maxHealthBody
	if p.TLS != nil {
		transport.TLSClientConfig = p.TLS(member)
	}
	return &http.Client{
		Transport: transport,
		// A redirect leads away from the peer that was asked about.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

// health is the fast half: its failure is a failed sample. A URL that may not be called is left
// out, since the other half has the authority. It is judged each time: members move.
func (p *probe) health(ctx context.Context) error {
	if p.target.HealthURL == "" {
		return nil
	}
	own, err := p.prober.Health.judge(p.target.Server, p.target.HealthURL)
	if err != nil {
		if !p.uncalled {
			p.prober.Logger.Warn("a peer's health URL is not called, so it is probed by OPC UA alone", "peer", p.target.Server, "reason", err)
		}
		p.uncalled = true
		return nil
	}
	p.uncalled = false
	client := p.listed
	if own {
		client = p.own
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, p.target.HealthURL, nil)
	if err != nil {
		return fmt.Errorf("health: %w", err)
	}
	response, err := client.Do(request)
	if err != nil {
		return fmt.Errorf("health: %w", err)
	}
	// Reading to the end lets the connection be used again; what comes beyond the limit closes it.
	_, err = io.Copy(io.Discard, io.LimitReader(response.Body, maxHealthBody))
	response.Body.Close()
	if err != nil {
		return fmt.Errorf("health: %w", err)
	}
	// The connection is kept, and its certificate may have been revoked or have expired since.
	if config := client.Transport.(*http.Transport).TLSClientConfig; response.TLS != nil && config != nil && config.VerifyConnection != nil {
		if err := config.VerifyConnection(*response.TLS); err != nil {
			client.CloseIdleConnections()
			return fmt.Errorf("health: %w", err)
		}
	}
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("health: %s answered %s", p.target.HealthURL, response.Status)
	}
	return nil
}
