package main

import (
	"net"
	"net/http"

	"quorate/loopback"
)

// local keeps a proxy on loopback from the pages that a browser on this machine shows: they may send
// it forms, or have a name of theirs point at it. At other addresses it is up to the backends.
func local(listening net.Addr, next http.Handler) http.Handler {
	if !loopback.Is(listening.String()) {
		return next
	}
	next = http.NewCrossOriginProtection().Handler(next)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Host != "" && !loopback.Is(r.Host) {
			http.Error(w, "Host: on loopback this proxy answers only to localhost, 127.0.0.1 and [::1]", http.StatusForbidden)
			return
		}
		next.ServeHTTP(w, r)
	})
}
