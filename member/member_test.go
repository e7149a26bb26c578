package member

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

// devSettings returns those of the members of a dev group on ports of the test's own.
func devSettings(t *testing.T, members int, set ...string) (all []*Settings) {
	t.Helper()
	base := testkit.Ports(t)
	address := func(member, offset int) string { return fmt.Sprint("127.0.0.1:", base+offset+member) }
	var bootstrap []string
	for i := 1; i <= members; i++ {
		bootstrap = append(bootstrap, fmt.Sprintf("m%d=%s", i, address(i, 30)))
	}
	for i := 1; i <= members; i++ {
		s, err := LoadSettings("", nil, append([]string{
			fmt.Sprint("member=m", i), "site=test", "dev=true", "dataDir=" + t.TempDir(), "bootstrap=" + strings.Join(bootstrap, ","),
			"grpc.address=" + address(i, 0), "http.address=" + address(i, 10), "opcua.address=" + address(i, 20), "raft.address=" + address(i, 30),
		}, set...))
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, s)
	}
	return all
}

func open(t *testing.T, s *Settings) *Member {
	t.Helper()
	m, err := Open(s, "test", NewLogger(s, io.Discard))
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// run runs a member until the test ends.
func run(t *testing.T, s *Settings) *Member {
	t.Helper()
	m := open(t, s)
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- m.RunUntil(ctx) }()
	t.Cleanup(func() {
		http.DefaultClient.CloseIdleConnections()
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	return m
}

// publishSet makes the members one set, with the first as its Primary.
func publishSet(ctx context.Context, t *testing.T, m *Member, members []*Settings) {
	t.Helper()
	set := &quoratev1.RedundantSet{Id: "line-a", Mode: "WARM"}
	for i, s := range members {
		set.Servers = append(set.Servers, &quoratev1.RedundantServer{
			Member: s.Member, Role: []string{"Primary", "Backup"}[min(i, 1)], ApplicationUri: s.OPCUA.ApplicationURI,
			EndpointUrl: s.OPCUA.EndpointURL, HealthUrl: "http://" + s.HTTP.Address + "/healthz",
		})
	}
	testkit.Eventually(t, "all have announced themselves", func() bool { return !m.node.Local().State.Unannounced() })
	outcome, err := m.node.Propose(ctx, &logv1.Command{RequestId: "t1", Actor: &quoratev1.Actor{Name: "test"}, Body: &logv1.Command_PublishTopology{
		PublishTopology: &logv1.PublishTopology{Topology: &quoratev1.Topology{Sets: []*quoratev1.RedundantSet{set}}},
	}})
	if err != nil || outcome.GetRefusal() != nil {
		t.Fatal(outcome, err)
	}
}
