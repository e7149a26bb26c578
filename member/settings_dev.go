package member

import (
	"fmt"
	"net/url"
	"strings"

	"quorate/loopback"
)

// checkDev keeps dev, in which every caller is administrator, on loopback and away from
// configurations that were meant to be protected.
func (s *Settings) checkDev(f *findings) {
	if !s.Dev {
		return
	}
	off := "take dev out"
	if s.devByEnvironment {
		off = "unset " + VariableName("dev")
	}
	if key := firstGiven("tls.ca", s.TLS.CA, "tls.cert", s.TLS.Cert, "tls.key", s.TLS.Key, "tls.crl", strings.Join(s.TLS.CRL, "")); key != "" {
		f.add("dev", "is not allowed beside %s: %s, or remove tls to try things out on loopback", key, off)
		return // The addresses are right once dev is gone.
	}
	if key := firstGiven("opcua.ca", s.OPCUA.CA, "opcua.cert", s.OPCUA.Cert); key != "" && s.devByEnvironment {
		f.add("dev", "the environment alone doesn't switch protection off for a configuration with %s: %s, or write dev: true into the file", key, off)
	}
	// What is no address at all has its finding already, and one that follows from another needs none.
	seen := map[string]bool{}
	near := func(key, address string) {
		if !seen[address] && CheckHostPort(address) == nil && !loopback.Is(address) {
			f.add(key, "%s is not loopback, and in dev every caller is administrator: use 127.0.0.1, or %s and give tls.ca, tls.cert and tls.key", address, off)
		}
		seen[address] = true
	}
	near("raft.address", s.Raft.Address)
	near("raft.advertise", s.Raft.Advertise)
	near("grpc.address", s.GRPC.Address)
	near("grpc.advertise", s.GRPC.Advertise)
	near("http.address", s.HTTP.Address)
	near("http.advertise", s.HTTP.Advertise)
	near("opcua.address", s.OPCUA.Address)
	if endpoint, err := url.Parse(s.OPCUA.EndpointURL); err == nil {
		near("opcua.endpointUrl", endpoint.Host)
	}
	for i, m := range s.Bootstrap {
		near(fmt.Sprintf("bootstrap[%d].raft", i), m.Raft)
	}
}

// firstGiven returns the first key, of pairs of key and value, that has a value.
func firstGiven(pairs ...string) string {
	for i := 0; i < len(pairs); i += 2 {
		if pairs[i+1] != "" {
			return pairs[i]
		}
	}
	return ""
}
