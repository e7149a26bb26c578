// Package loopback tells the names and addresses that mean this machine alone. It resolves nothing:
// what a name resolves to is up to whoever owns it.
package loopback

import (
	"net"
	"net/netip"
	"strings"
)

// Is says whether HOST or HOST:PORT is localhost, in 127.0.0.0/8, or ::1.
func Is(address string) bool {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		host = address
		if strings.HasPrefix(host, "[") && strings.HasSuffix(host, "]") {
			host = host[1 : len(host)-1]
		}
	}
	if ip, err := netip.ParseAddr(host); err == nil {
		return ip.IsLoopback()
	}
	// By its length too, as EqualFold takes some letters beyond ASCII for these.
	return len(host) == len("localhost") && strings.EqualFold(host, "localhost")
}
