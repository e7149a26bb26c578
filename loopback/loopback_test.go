package loopback

import (
	"net"
	"strings"
	"testing"
)

var (
	near = []string{"localhost", "LocalHost:80", "127.0.0.1", "127.9.9.9:1", "::1", "[::1]", "[::1]:7201", "[::ffff:127.0.0.1]:1"}
	far  = []string{
		"", ":7201", "0.0.0.0:7201", "[::]:7201", "192.0.2.1", "localhost.example", "localhost.:80", "a.localhost", "localhoſt",
		"127.0.0.1.example:80", "127.1", "2130706433", "localhost@rebound.example", "[::1", "rebound.example:127.0.0.1",
	}
)

func TestIs(t *testing.T) {
	for want, addresses := range map[bool][]string{true: near, false: far} {
		for _, address := range addresses {
			if Is(address) != want {
				t.Errorf("Is(%q) is not %v", address, want)
			}
		}
	}
}

func FuzzIs(f *testing.F) {
	for _, address := range append(near, far...) {
		f.Add(address)
	}
	f.Fuzz(func(t *testing.T, host string) {
		if strings.ContainsAny(host, "[]%") {
			return
		}
		want := strings.ToUpper(host) == "LOCALHOST" && len(host) == 9 || net.ParseIP(host).IsLoopback()
		if Is(net.JoinHostPort(host, "1")) != want {
			t.Errorf("%q is not %v", host, want)
		}
	})
}
