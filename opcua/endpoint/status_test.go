package endpoint

import (
	"context"
	"testing"
	"time"

	gopcua "github.com/gopcua/opcua"
	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/testkit"
)

// monitorEvery gives the values of a node, sampled at an interval in milliseconds. It returns when
// the first is there.
func monitorEvery(t *testing.T, c *gopcua.Client, node uint32, interval float64) <-chan *ua.DataValue {
	t.Helper()
	notes, values := make(chan *gopcua.PublishNotificationData, 100), make(chan *ua.DataValue, 100)
	sub, err := c.Subscribe(within(t), &gopcua.SubscriptionParameters{Interval: 50 * time.Millisecond}, notes)
	if err != nil {
		t.Fatal(err)
	}
	hear(t, sub, notes, func(n *ua.DataChangeNotification) {
		for _, item := range n.MonitoredItems {
			values <- item.Value
		}
	})
	item := gopcua.NewMonitoredItemCreateRequestWithDefaults(standard(node).NodeID(), ua.AttributeIDValue, 1)
	item.RequestedParameters.SamplingInterval = interval
	if _, err := sub.Monitor(within(t), ua.TimestampsToReturnBoth, item); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, "the first value", func() bool { return len(values) > 0 })
	return values
}

func TestShutdownReachesWhoSamplesTheWholeServerStatus(t *testing.T) {
	f := &fitness{}
	f.move(healthyPrimary)
	e, cfg := serve(t, listen(t), "m1", newGroup(t, "m1"), f, func(c *Config) { c.ShutdownNotice = MaxShutdownNotice })
	ctx, cutShort := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	t.Run("client", func(t *testing.T) {
		// An hour, so that no sample falls into the notice by luck.
		values := monitorEvery(t, connect(t, cfg.Endpoint), id.Server_ServerStatus, 3_600_000)
		<-values
		go func() { ended <- e.Shutdown(ctx) }()
		testkit.Eventually(t, "the notice", func() bool { return len(values) > 0 })
		s := (<-values).Value.Value().(*ua.ExtensionObject).Value.(*ua.ServerStatusDataType)
		if s.State != ua.ServerStateShutdown || s.SecondsTillShutdown == 0 || s.ShutdownReason.Text != "The member is stopping." {
			t.Errorf("%+v", s)
		}
	})
	if cutShort(); !t.Failed() {
		<-ended
	}
}
