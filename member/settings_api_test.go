package member

import (
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"quorate/rpc"
	"quorate/testkit"
)

func TestAPILimitsAreSettings(t *testing.T) {
	file := settingsFile(t, memberYAML)
	var set []string
	for _, value := range strings.Fields(`connections=11 connectionsPerAddress=12 connectionsPerCertificate=13 unidentified=14 unidentifiedPerAddress=15
		handshakeTimeout=16s requestBytes=17000000 requestBytesPerCertificate=18000000 incompleteRequests=190 messageTimeout=20s`) {
		set = append(set, apiLimitsKey+value)
	}
	s, err := LoadSettings(file, nil, set)
	if err != nil {
		t.Fatal(err)
	}
	want := rpc.Limits{
		MaxConnections: 11, MaxConnectionsPerAddress: 12, MaxConnectionsPerCertificate: 13, MaxStrangers: 14, MaxStrangersPerAddress: 15,
		HandshakeTimeout: 16 * time.Second, MaxBytes: 17e6, MaxBytesPerCertificate: 18e6, MaxIncomplete: 190, MessageTimeout: 20 * time.Second,
	}
	if got := s.API.Limits.runtime(); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if _, err := LoadSettings(file, nil, []string{"api.limits.requestBytes=1000"}); err == nil || !strings.Contains(err.Error(), "api.limits.requestBytes") {
		t.Errorf("with no room for one request: %v", err)
	}
}

func TestAPILimitsTakeEffect(t *testing.T) {
	s := limitedMember(t, "api.limits.unidentifiedPerAddress=2", "api.limits.handshakeTimeout=5m")
	var conns []net.Conn
	for range 3 {
		conn, err := net.Dial("tcp", s.GRPC.Address)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		conns = append(conns, conn)
	}
	conns[0].SetReadDeadline(time.Now().Add(testkit.Patience))
	if _, err := io.Copy(io.Discard, conns[0]); err != nil {
		t.Errorf("the oldest of three silent connections stays: %v", err)
	}
}
