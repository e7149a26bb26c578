package member

import (
	"bytes"
	"strings"
	"testing"
)

func TestStartNamesACertificateForAnotherHost(t *testing.T) {
	s := devSettings(t, 1)[0]
	start := func(host string) string {
		var log bytes.Buffer
		s.OPCUA.EndpointURL = "opc.tcp://" + host + ":4840"
		if _, err := (&parts{settings: s, logger: NewLogger(s, &log)}).application(); err != nil {
			t.Fatal(err)
		}
		return log.String()
	}
	for _, host := range []string{"old.plant.example", "OLD.plant.example"} {
		if log := start(host); strings.Contains(log, "host") {
			t.Errorf("as %s: %s", host, log)
		}
	}
	for _, host := range []string{"new.plant.example", "192.0.2.7"} {
		log := start(host)
		for _, want := range []string{host, "old.plant.example", "application.der", "move"} {
			if !strings.Contains(log, want) {
				t.Errorf("as %s, the log lacks %q: %s", host, want, log)
			}
		}
	}
}
