package main

import (
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestOnLoopbackOtherSitesAreRefused(t *testing.T) {
	for _, test := range []struct {
		listening, host, site string
		want                  int
	}{
		{"127.0.0.1", "localhost:8080", "", http.StatusNotFound},
		{"127.0.0.1", "rebound.example:8080", "same-origin", http.StatusForbidden},
		{"127.0.0.1", "localhost:8080", "cross-site", http.StatusForbidden},
		{"192.0.2.1", "proxy.example", "", http.StatusNotFound},
	} {
		answer, request := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "http://"+test.host+"/p7", nil)
		request.Header.Set("Sec-Fetch-Site", test.site)
		local(&net.TCPAddr{IP: net.ParseIP(test.listening), Port: 8080}, http.NotFoundHandler()).ServeHTTP(answer, request)
		if answer.Code != test.want {
			t.Errorf("%+v: %d", test, answer.Code)
		}
	}
}
