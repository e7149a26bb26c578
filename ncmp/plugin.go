package ncmp

import (
	"context"
	"crypto/sha256"
	"fmt"
	"net/url"
	"regexp"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	quoratev1 "quorate/proto/quorate/v1"
)

const (
	// healthPath is where a DMI plug-in tells its health; readinessPath is where older ones do.
	healthPath    = "/actuator/health"
	readinessPath = "/manage/health/readiness"
	// maxHostInName leaves room for the digest in the 64 bytes of an adapter's name.
	maxHostInName = 48
)

var notInNames = regexp.MustCompile(`[^a-z0-9]+`)

// nameFor is the name of the adapter that a plug-in's URL becomes; empty if it is no such URL.
func nameFor(plugin string) string {
	u, err := url.Parse(plugin)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.User != nil || strings.ContainsAny(plugin, "?#") {
		return ""
	}
	host := strings.TrimLeft(notInNames.ReplaceAllString(strings.ToLower(u.Host), "-"), "-")
	digest := sha256.Sum256([]byte(strings.TrimRight(plugin, "/")))
	return fmt.Sprintf("%s-%x", host[:min(len(host), maxHostInName)], digest[:4])
}

// visibleAdapters are all, or for an adapter itself alone.
func (c *call) visibleAdapters(ctx context.Context) ([]*quoratev1.Adapter, error) {
	if c.who.Adapter {
		own, err := c.adapters.GetAdapter(ctx, &quoratev1.GetAdapterRequest{Adapter: c.who.Name})
		return []*quoratev1.Adapter{own.GetAdapter()}, err
	}
	all, err := c.adapters.ListAdapters(ctx, &quoratev1.ListAdaptersRequest{})
	return all.GetAdapters(), err
}

// adapterOf returns the name of the adapter that a plug-in is, by its name or its health URL.
func (c *call) adapterOf(ctx context.Context, field, plugin string) (string, error) {
	if plugin == "" {
		return "", invalid(field, "it is missing: give the plug-in's URL, or the name of its adapter")
	}
	all, err := c.visibleAdapters(ctx)
	if err != nil {
		return "", err
	}
	base, name := strings.TrimRight(plugin, "/"), nameFor(plugin)
	for _, a := range all {
		health := a.GetSettings().GetHealthUrl()
		if a.GetName() == plugin || a.GetName() == name || health == base+healthPath || health == base+readinessPath {
			return a.GetName(), nil
		}
	}
	if c.who.Adapter {
		return "", status.Errorf(codes.PermissionDenied, "%s: this certificate is for adapter %s alone", field, c.who.Name)
	}
	// It isn't quoted: a URL may hold a password.
	return "", status.Errorf(codes.NotFound, "%s: no adapter has this name, or a health URL under it", field)
}
