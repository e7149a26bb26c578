package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"quorate/client"
	"quorate/client/adapter"
	"quorate/devgroup"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

func TestMain(m *testing.M) { os.Exit(devgroup.RunTests(m)) }

func TestLevelFollowsTheFile(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	binary, err := devgroup.Built()
	must(err)
	g, err := devgroup.Start(t.Context(), devgroup.Options{Binary: binary, Data: filepath.Join(t.TempDir(), "group"), BasePort: testkit.Ports(t)})
	must(err)
	defer func() { must(g.Stop()) }()
	group, err := client.Open(t.Context(), client.Options{Endpoints: []string{g.Members[0].GRPC}})
	must(err)
	defer group.Close()
	_, err = group.Adapters().PutAdapter(t.Context(), &quoratev1.PutAdapterRequest{Adapter: "files"})
	must(err)

	t.Chdir(t.TempDir())
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	ended := make(chan error, 1)
	go func() { ended <- run(ctx, g.Members[0].GRPC, "files", []string{"pump"}) }()
	becomes := func(level quoratev1.TrustLevel, reason quoratev1.TrustReason) {
		t.Helper()
		testkit.Eventually(t, level.String()+" "+reason.String(), func() bool {
			answer, err := group.Devices().GetDevices(ctx, &quoratev1.GetDevicesRequest{Ids: []string{"pump"}})
			return err == nil && answer.GetDevices()[0].GetLevel() == level && answer.GetDevices()[0].GetReason() == reason
		})
	}
	becomes(adapter.None, quoratev1.TrustReason_TRUST_REASON_REPORT)
	must(os.WriteFile("pump", nil, 0o600))
	becomes(adapter.Complete, 0)
	must(os.Chtimes("pump", time.Time{}, time.Now().Add(-time.Hour)))
	becomes(adapter.None, quoratev1.TrustReason_TRUST_REASON_HEARTBEAT)
	must(os.Chtimes("pump", time.Time{}, time.Now().Add(time.Hour)))
	becomes(adapter.Complete, 0)
	cancel()
	if err := <-ended; !errors.Is(err, context.Canceled) {
		t.Errorf("it ended with %v", err)
	}
}
