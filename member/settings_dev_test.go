package member

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

const loopbackYAML = `
member: m1
site: test
dataDir: data
raft: {address: "127.0.0.1:1"}
grpc: {address: "localhost:2"}
http: {address: "[::1]:3"}
opcua: {address: "127.0.0.2:4"}
`

func TestDevIsRefusedBeyondLoopback(t *testing.T) {
	file := settingsFile(t, loopbackYAML+"dev: true")
	if _, err := LoadSettings(file, nil, nil); err != nil {
		t.Fatal(err)
	}
	for set, want := range map[string]string{
		"raft.address=192.0.2.1:1":                      "raft.address: 192.0.2.1:1 is not loopback",
		"raft.advertise=m1.example:1":                   "raft.advertise: m1.example:1 is not loopback",
		"grpc.address=:2 grpc.advertise=127.0.0.1:2":    "grpc.address: :2 is not loopback",
		"grpc.advertise=192.0.2.1:2":                    "grpc.advertise: 192.0.2.1:2 is not loopback",
		"http.address=[::]:3 http.advertise=[::1]:3":    "http.address: [::]:3 is not loopback",
		"http.advertise=localhost.example:3":            "http.advertise: localhost.example:3 is not loopback",
		"opcua.address=192.0.2.1:4":                     "opcua.address: 192.0.2.1:4 is not loopback",
		"opcua.endpointUrl=opc.tcp://m1.example:4/path": "opcua.endpointUrl: m1.example:4 is not loopback",
		"bootstrap=m1=127.0.0.1:1,m2=192.0.2.2:1":       "bootstrap[1].raft: 192.0.2.2:1 is not loopback",
		"tls.ca=ca.pem tls.cert=m1.pem tls.key=m1.key":  "dev: is not allowed beside tls.ca",
		"tls.key=m1.key":                                "dev: is not allowed beside tls.key",
	} {
		_, err := LoadSettings(file, nil, strings.Fields(set))
		if got := fmt.Sprint(err); !strings.HasPrefix(got, want) || !strings.Contains(got, "take dev out") || strings.Contains(got, "; ") {
			t.Errorf("%s: %v, want only %q and the way out", set, err, want)
		}
	}
}

func TestTheEnvironmentAloneSwitchesNoProtectionOff(t *testing.T) {
	for _, test := range []struct{ file, set, want string }{
		{"", "", ""},
		{"tls: {ca: a, cert: b, key: c}", "", "dev: is not allowed beside tls.ca: unset QUORATE_DEV"},
		{"", "opcua.ca=a", "with opcua.ca: unset QUORATE_DEV"},
		{"dev: false", "opcua.cert=a opcua.key=b", "with opcua.cert: unset QUORATE_DEV"},
		{"dev: true", "opcua.ca=a", ""},
		{"", "opcua.ca=a dev=true", ""},
		{"tls: {ca: a, cert: b, key: c}", "dev=false", ""},
	} {
		_, err := LoadSettings(settingsFile(t, loopbackYAML+test.file), []string{"QUORATE_DEV=true"}, strings.Fields(test.set))
		if (err == nil) != (test.want == "") || !strings.Contains(fmt.Sprint(err), test.want) {
			t.Errorf("%+v: %v", test, err)
		}
	}
}

func TestDevHasNoRouteForAForeignHost(t *testing.T) {
	t.Parallel()
	s := devSettings(t, 1)[0]
	run(t, s)
	for _, path := range []string{
		"/", "/ui/", "/ui/live/", "/v1/topology", "/v1/events", "/files/", "/ncmp/v1/ch/x", "/metrics", "/healthz", "/readyz", "/openapi.json",
	} {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+s.HTTP.Address+path, nil)
		must(t, err)
		request.Host = "rebound.example"
		response, err := http.DefaultClient.Do(request)
		must(t, err)
		if response.StatusCode != http.StatusForbidden {
			t.Errorf("%s: %s", path, response.Status)
		} else if text, _ := io.ReadAll(response.Body); !strings.Contains(string(text), "answers only to localhost") {
			t.Errorf("%s: %s", path, text)
		}
		must(t, response.Body.Close())
	}
}

func TestDevTakesNoAddressBeyondLoopback(t *testing.T) {
	t.Parallel()
	all := devSettings(t, 1)
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	must(t, err)
	defer closeQuietly(log)
	m, err := Open(all[0], "test", NewLogger(all[0], log))
	must(t, err)
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- m.RunUntil(ctx) }()
	defer func() { stop(); must(t, <-ended) }()
	// There is no such interface, of which the keeper complains as soon as it is given the address.
	publish := func(ip, says string) string {
		topology := withSources(all)
		topology.Sets[0].Policies = &quoratev1.RedundancyPolicies{StandIn: 210}
		topology.Sets[0].Address = &quoratev1.SetAddress{Ip: ip, Interface: "nowhere0"}
		publishAsAdministrator(t, m, topology)
		var text []byte
		testkit.Eventually(t, "the log says "+says, func() bool {
			text, _ = os.ReadFile(log.Name())
			return strings.Contains(string(text), says)
		})
		return string(text)
	}
	const keeper, refusal = "can't hold the set's address", "in dev it takes only loopback"
	if text := publish("192.0.2.50/24", refusal); strings.Contains(text, keeper) {
		t.Errorf("it tried:\n%s", text)
	}
	if text := publish("127.0.0.50/8", keeper); strings.Count(text, refusal) != 1 {
		t.Errorf("want one refusal:\n%s", text)
	}
}
