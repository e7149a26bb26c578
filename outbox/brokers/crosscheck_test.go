package brokers

import (
	"bytes"
	"context"
	"errors"
	"os"
	"os/exec"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"quorate/devgroup"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

// TestOthersReadTheEvents consumes by librdkafka (kcat) and parses by the CloudEvents SDK for
// JavaScript: neither shares code with the outbox.
func TestOthersReadTheEvents(t *testing.T) {
	_, noKcat := exec.LookPath("kcat")
	_, noSDK := os.Stat("node_modules/cloudevents")
	if err := errors.Join(noKcat, noSDK); err != nil && os.Getenv("CI") != "true" {
		t.Skipf("`make test` installs what is missing: %v", err)
	}
	base := testkit.Ports(t)
	cluster, err := kfake.NewCluster(kfake.Ports(base+91), kfake.SeedTopics(1, topic))
	must(t, err)
	t.Cleanup(cluster.Close)
	g := startGroup(t, base, &devgroup.Output{}, []string{"outbox.kafka.brokers=" + cluster.ListenAddrs()[0]})
	delivered := func() bool {
		sinks := ask(g, quoratev1.NewAdapterServiceClient, quoratev1.AdapterServiceClient.ListAdapters, &quoratev1.ListAdaptersRequest{}).GetSinks()
		return len(sinks) == 1 && sinks[0].GetBacklog() == 0
	}
	testkit.Eventually(t, "the sink has a cursor", delivered)
	ask(g, quoratev1.NewAdapterServiceClient, quoratev1.AdapterServiceClient.PutAdapter, &quoratev1.PutAdapterRequest{RequestId: "put", Adapter: "a"})
	ask(g, quoratev1.NewDeviceServiceClient, quoratev1.DeviceServiceClient.RegisterDevices,
		&quoratev1.RegisterDevicesRequest{RequestId: "register", Adapter: "a", Devices: []*quoratev1.DeviceRegistration{{Id: "größe/1"}}})
	ask(g, quoratev1.NewDeviceServiceClient, quoratev1.DeviceServiceClient.RemoveDevices,
		&quoratev1.RemoveDevicesRequest{RequestId: "remove", Adapter: "a", Ids: []string{"größe/1"}})
	testkit.Eventually(t, "both are delivered", delivered)
	ctx, cancel := context.WithTimeout(t.Context(), testkit.Patience)
	defer cancel()
	var problems devgroup.Output
	kcat := exec.CommandContext(ctx, "kcat", "-C", "-b", cluster.ListenAddrs()[0], "-t", topic, "-o", "beginning", "-c", "2", "-J")
	kcat.Stderr = &problems
	records, err := kcat.Output()
	if err != nil {
		t.Fatal(err, problems.String())
	}
	parse := exec.CommandContext(ctx, "node", "parse.mjs")
	parse.Stdin = bytes.NewReader(records)
	const want = "größe/1 größe/1 quorate.device.level true COMPLETE\ngröße/1 größe/1 quorate.device.removed true tombstone\n"
	if got, err := parse.CombinedOutput(); err != nil || string(got) != want {
		t.Errorf("%v: %s\nfrom %s", err, got, records)
	}
}
