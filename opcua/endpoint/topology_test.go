package endpoint

import (
	"testing"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/login"
	"quorate/opcua/server"
	"quorate/opcua/session"
	"quorate/redundancy"
)

func TestWhoPublishedIsKeptFromAnonymousUsers(t *testing.T) {
	s := guard(t, func(c *Config) { c.AllowNone, c.AllowAnonymous = true, true })
	if err := login.Add(s.list, server.RoleNames(), login.User{Name: "bob", Role: "viewer"}, []byte("the builder")); err != nil {
		t.Fatal(err)
	}
	s.group.publish("WARM", serverNamed("m1", redundancy.Primary), serverNamed("m2", redundancy.Backup))
	node := topologyVariableKey("PublishedBy").NodeID()
	// The user comes first, and stays: his value must not be shared with the other's item.
	for _, user := range []string{"bob", ""} {
		o := session.Options{Policy: session.None}
		if user != "" {
			o.User, o.Password = user, "the builder"
		}
		c, err := session.Open(within(t), s.url, o)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(c.Close)
		read, err := c.Read(within(t), node)
		if err != nil {
			t.Fatal(err)
		}
		for how, v := range map[string]*ua.DataValue{"read": read[0], "monitored": firstNotified(t, c, node)} {
			told := v.Value != nil && v.Value.Value() == "ada"
			if told != (user != "") || !told && v.Status != ua.StatusBadUserAccessDenied {
				t.Errorf("%s by %q: %v, %v", how, user, v.Value, v.Status)
			}
		}
	}
}

// firstNotified monitors a node, and returns its first value, or the status of an item that is refused.
func firstNotified(t *testing.T, c *session.Session, node *ua.NodeID) *ua.DataValue {
	t.Helper()
	sub, err := session.Call[*ua.CreateSubscriptionResponse](within(t), c, &ua.CreateSubscriptionRequest{
		RequestedPublishingInterval: 10, RequestedLifetimeCount: 10_000, RequestedMaxKeepAliveCount: 100, PublishingEnabled: true,
	})
	if err != nil {
		t.Fatal(err)
	}
	made, err := session.Call[*ua.CreateMonitoredItemsResponse](within(t), c, &ua.CreateMonitoredItemsRequest{
		SubscriptionID: sub.SubscriptionID, ItemsToCreate: []*ua.MonitoredItemCreateRequest{{
			ItemToMonitor:  &ua.ReadValueID{NodeID: node, AttributeID: ua.AttributeIDValue, DataEncoding: &ua.QualifiedName{}},
			MonitoringMode: ua.MonitoringModeReporting, RequestedParameters: &ua.MonitoringParameters{QueueSize: 1},
		}},
	})
	if err != nil {
		t.Fatal(err)
	}
	if status := made.Results[0].StatusCode; status != ua.StatusOK {
		return &ua.DataValue{Status: status}
	}
	for {
		published, err := session.Call[*ua.PublishResponse](within(t), c, &ua.PublishRequest{})
		if err != nil {
			t.Fatal(err)
		}
		if data := published.NotificationMessage.NotificationData; len(data) > 0 {
			return data[0].Value.(*ua.DataChangeNotification).MonitoredItems[0].Value
		}
	}
}
