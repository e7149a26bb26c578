package devices

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
)

func checkerOf(t *testing.T, entries ...string) *Checker {
	t.Helper()
	allowed, err := Allow("adapters.allowedUrls", entries...)
	if err != nil {
		t.Fatal(err)
	}
	return NewChecker(Config{Allowed: allowed})
}

func wantReason(t *testing.T, what string, err error, want string) {
	t.Helper()
	if got := reason(err); (got == "") != (want == "") || !strings.Contains(got, want) || strings.Contains(got, "secret") {
		t.Errorf("%.60s: the reason is %q, want %q", what, got, want)
	}
}

func TestWhatIsHealthy(t *testing.T) {
	long := strings.Repeat("x", maxAnswerBytes)
	for _, c := range []struct {
		code       int
		body, want string
	}{
		{204, "", ""},
		{200, "fine" + long, ""},
		{200, `{"status":"UP"}`, ""},
		{200, `{"load":1}`, ""},
		{200, `{"status":"DOWN"}`, `"DOWN", not UP`},
		{200, `{"status":7}`, "not UP"},
		{200, `{"a":"` + long + `","status":"DOWN"}`, "longer than"},
		{503, `{"status":"UP"}`, "503"},
		{302, "", "302"},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/moved" {
				t.Error("a redirect was followed")
			}
			w.Header().Set("Location", "/moved")
			w.WriteHeader(c.code)
			_, _ = io.WriteString(w, c.body)
		}))
		wantReason(t, c.body, checkerOf(t, "127.0.0.1").health(t.Context(), server.URL+"/?token=secret"), c.want)
		server.Close()
	}
}

func TestOnlyWhatIsAllowedIsCalled(t *testing.T) {
	var calls atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { calls.Add(1) }))
	defer server.Close()
	for _, c := range []struct{ allowed, host, want string }{
		{"", "127.0.0.1", "the host"},
		{"127.0.0.0/8", "127.0.0.1", ""},
		{"127.0.0.2", "127.0.0.1", "the host"},
		{"127.0.0.1", "localhost", "the host"},
		{"127.0.0.1", "anna:secret@127.0.0.1", "without a user"},
		{"localhost", "localhost", "the address"},
		{"localhost 127.0.0.2", "localhost", "the address"},
		{"LocalHost 127.0.0.1", "localhost", ""},
	} {
		url := strings.Replace(server.URL, "127.0.0.1", c.host, 1) + "/?token=secret"
		wantReason(t, c.allowed+" for "+c.host, checkerOf(t, strings.Fields(c.allowed)...).health(t.Context(), url), c.want)
		if called := calls.Swap(0) > 0; called != (c.want == "") {
			t.Errorf("%+v: called is %t", c, called)
		}
	}
}

func TestTheListIsReadStrictly(t *testing.T) {
	for _, entry := range []string{"", "*", "http://a.test", "a.test:80", "127.0.0.0/33", "127.1"} {
		if _, err := Allow("adapters.allowedUrls", entry); err == nil {
			t.Errorf("%q is taken", entry)
		}
	}
	allowed := checkerOf(t, "*.plant.test").cfg.Allowed
	for url, want := range map[string]string{
		"https://a.Plant.test:8443/x": "", "http://plant.test": "the host", "http://aplant.test": "the host", "ftp://a.plant.test": "must be",
	} {
		wantReason(t, url, allowed.Check(url), want)
	}
}
