package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/gopcua/opcua/ua"

	"quorate/bench/process"
	"quorate/clock"
	"quorate/opcua/session"
)

const (
	// itemsInCall and itemsInSubscription are as SCADA clients commonly have them.
	itemsInCall, itemsInSubscription = 1000, 10_000
	// settling is how long a subscription runs before it is measured.
	settling = 5 * time.Second
)

// measureTags subscribes to all counters at 1 s: at the source, through a member, and through a
// member that keeps the subscriptions at its peer. Each has a site of its own, for its memory's sake.
func measureTags(ctx context.Context, o options) error {
	for _, way := range []string{"direct_tags", "tags", "mirrored_tags"} {
		if err := atSite(ctx, o, o.tags, func(s *site) error { return s.measureTags(ctx, o, way) }); err != nil {
			return fmt.Errorf("%s: %w", way, err)
		}
	}
	return nil
}

func (s *site) measureTags(ctx context.Context, o options, way string) error {
	url := s.group.Members[0].OPCUA
	names, processes := []string{"source"}, []process.ID{process.ID(s.source.Process.Pid)}
	if way == "direct_tags" {
		url = s.sourceURL
	} else {
		names = append(names, "member", "peer")
		processes = append(processes, process.ID(s.group.PID("m1")), process.ID(s.group.PID("m2")))
	}
	c, err := s.open(ctx, url, way == "mirrored_tags")
	if err != nil {
		return err
	}
	defer c.Close()
	tags := make([]string, o.tags)
	for i := range tags {
		tags[i] = "Counters." + strconv.Itoa(i)
	}
	good, err := c.subscribe(ctx, tags)
	if err != nil {
		return err
	}
	if err := clock.Sleep(ctx, settling); err != nil {
		return err
	}
	before, err := cpuOf(processes)
	if err != nil {
		return err
	}
	began, first := time.Now(), good.Load()
	if err := clock.Sleep(ctx, o.duration); err != nil {
		return err
	}
	after, err := cpuOf(processes)
	if err = errors.Join(err, c.Err()); err != nil {
		return err
	}
	took := time.Since(began)
	result(way+"_values", float64(good.Load()-first)/took.Seconds(), "1/s")
	for i, id := range processes {
		rss, err := id.RSS()
		if err != nil {
			return err
		}
		result(way+"_"+names[i]+"_cpu", (after[i]-before[i]).Seconds()/took.Seconds(), "cores")
		result(way+"_"+names[i]+"_rss", rss, "MB")
	}
	return nil
}

func cpuOf(processes []process.ID) (all []time.Duration, err error) {
	for _, id := range processes {
		used, err := id.CPU()
		if err != nil {
			return nil, err
		}
		all = append(all, used)
	}
	return all, nil
}

// subscribe monitors tags at 1 s until the session ends, and counts their Good values.
func (c client) subscribe(ctx context.Context, tags []string) (good *atomic.Int64, err error) {
	good = new(atomic.Int64)
	for part := range slices.Chunk(tags, itemsInSubscription) {
		made, err := session.Call[*ua.CreateSubscriptionResponse](ctx, c.Session, &ua.CreateSubscriptionRequest{
			RequestedPublishingInterval: 1000, RequestedLifetimeCount: 600, RequestedMaxKeepAliveCount: 10, PublishingEnabled: true,
		})
		if err != nil {
			return nil, err
		}
		go c.publish(ctx, good)
		for some := range slices.Chunk(part, itemsInCall) {
			if err := c.monitor(ctx, made.SubscriptionID, some); err != nil {
				return nil, err
			}
		}
	}
	return good, nil
}

func (c client) monitor(ctx context.Context, subscription uint32, tags []string) error {
	request := &ua.CreateMonitoredItemsRequest{SubscriptionID: subscription, TimestampsToReturn: ua.TimestampsToReturnBoth}
	for i, tag := range tags {
		request.ItemsToCreate = append(request.ItemsToCreate, &ua.MonitoredItemCreateRequest{
			ItemToMonitor: &ua.ReadValueID{NodeID: c.node(tag), AttributeID: ua.AttributeIDValue}, MonitoringMode: ua.MonitoringModeReporting,
			RequestedParameters: &ua.MonitoringParameters{ClientHandle: uint32(i), SamplingInterval: 1000, QueueSize: 2, DiscardOldest: true},
		})
	}
	response, err := session.Call[*ua.CreateMonitoredItemsResponse](ctx, c.Session, request)
	if err != nil {
		return err
	}
	for i, r := range response.Results {
		if r.StatusCode != ua.StatusOK {
			return fmt.Errorf("monitor %s: %w", tags[i], r.StatusCode)
		}
	}
	return nil
}

func (c client) publish(ctx context.Context, good *atomic.Int64) {
	for request := (&ua.PublishRequest{}); ; {
		response, err := session.Call[*ua.PublishResponse](ctx, c.Session, request)
		if err != nil {
			return // The rate of values shows it.
		}
		request = &ua.PublishRequest{}
		for _, part := range response.NotificationMessage.NotificationData {
			request.SubscriptionAcknowledgements = []*ua.SubscriptionAcknowledgement{{
				SubscriptionID: response.SubscriptionID, SequenceNumber: response.NotificationMessage.SequenceNumber,
			}}
			if changes, ok := part.Value.(*ua.DataChangeNotification); ok {
				changes.MonitoredItems = slices.DeleteFunc(changes.MonitoredItems, func(n *ua.MonitoredItemNotification) bool { return n.Value.Status>>30 != 0 })
				good.Add(int64(len(changes.MonitoredItems)))
			}
		}
	}
}
