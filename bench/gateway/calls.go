package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/session"
)

const (
	// callTurns is how often each kind of call is timed, in turns with the others.
	callTurns, callsInTurn = 20, 200
	// monitoredAge, in milliseconds, is a maxAge under which what is monitored is fresh enough.
	monitoredAge = 10_000
)

// call is a kind of call, and how long each took.
type call struct {
	name string
	make func() error
	took []time.Duration
}

// measureCalls times one call after the other: reads and writes at the source, the Primary and the Backup.
func measureCalls(ctx context.Context, o options) error {
	return atSite(ctx, o, 0, func(s *site) error {
		var at [3]client
		for i, url := range []string{s.sourceURL, s.group.Members[0].OPCUA, s.group.Members[1].OPCUA} {
			c, err := s.open(ctx, url, url != s.sourceURL)
			if err != nil {
				return err
			}
			defer c.Close()
			at[i] = c
		}
		source, primary, backup := at[0], at[1], at[2]
		if _, err := primary.subscribe(ctx, []string{"Line.Counter"}); err != nil {
			return err
		}
		calls := []*call{
			{name: "direct_read", make: func() error { return source.read(ctx, monitoredAge) }},
			{name: "read_monitored", make: func() error { return primary.read(ctx, monitoredAge) }},
			{name: "read_forwarded", make: func() error { return primary.read(ctx, 0) }},
			{name: "direct_write", make: func() error { return source.write(ctx) }},
			{name: "write_at_primary", make: func() error { return primary.write(ctx) }},
			{name: "write_at_backup", make: func() error { return backup.write(ctx) }},
		}
		return timeCalls(calls)
	})
}

func timeCalls(calls []*call) error {
	for range callTurns {
		for _, c := range calls {
			for range callsInTurn {
				began := time.Now()
				if err := c.make(); err != nil {
					return fmt.Errorf("%s: %w", c.name, err)
				}
				c.took = append(c.took, time.Since(began))
			}
		}
	}
	for _, c := range calls {
		slices.Sort(c.took)
		result(c.name+"_p50", float64(c.took[len(c.took)/2])/1e3, "us")
		result(c.name+"_p99", float64(c.took[len(c.took)*99/100])/1e3, "us")
	}
	return nil
}

func (c client) read(ctx context.Context, maxAge float64) error {
	response, err := session.Call[*ua.ReadResponse](ctx, c.Session, &ua.ReadRequest{
		MaxAge: maxAge, NodesToRead: []*ua.ReadValueID{{NodeID: c.node("Line.Counter"), AttributeID: ua.AttributeIDValue}},
	})
	if err == nil && response.Results[0].Status != ua.StatusOK {
		return response.Results[0].Status
	}
	return err
}

func (c client) write(ctx context.Context) error {
	response, err := session.Call[*ua.WriteResponse](ctx, c.Session, &ua.WriteRequest{NodesToWrite: []*ua.WriteValue{{
		NodeID: c.node("Line.Register"), AttributeID: ua.AttributeIDValue,
		Value: &ua.DataValue{EncodingMask: ua.DataValueValue, Value: ua.MustVariant(int64(1))},
	}}})
	if err == nil && response.Results[0] != ua.StatusOK {
		return response.Results[0]
	}
	return err
}
