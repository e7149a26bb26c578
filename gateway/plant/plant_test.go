package plant

import (
	"fmt"
	"testing"
	"time"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/session"
)

func start(t *testing.T, cfg Config) *Plant {
	t.Helper()
	cfg.Address, cfg.Still = "127.0.0.1:0", true
	p, err := Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = p.Stop() })
	return p
}

func TestTanksGoThroughTheirBatches(t *testing.T) {
	p := start(t, Config{})
	const steps = 3000
	for range steps {
		p.step(time.Time{})
		if level := p.Get("Tank1.Level").(float64); level < empty || level > full {
			t.Fatalf("the level is %v", level)
		}
	}
	if batches, count := p.Get("Tank1.Batches"), p.Get("Line.Counter"); batches != uint32(3) || count != uint32(steps) {
		t.Errorf("%v batches after %v steps", batches, count)
	}
}

func TestClientsReadAndWrite(t *testing.T) {
	p := start(t, Config{Before: []string{"urn:other"}})
	s, err := session.Open(t.Context(), p.URL(), session.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	setPoint := ua.NewStringNodeID(3, "Tank2.SetPoint")
	written, err := session.Call[*ua.WriteResponse](t.Context(), s, &ua.WriteRequest{NodesToWrite: []*ua.WriteValue{{
		NodeID: setPoint, AttributeID: ua.AttributeIDValue, Value: &ua.DataValue{EncodingMask: ua.DataValueValue, Value: ua.MustVariant(70.0)},
	}}})
	if err != nil || written.Results[0] != ua.StatusOK {
		t.Fatalf("write: %v, %v", written, err)
	}
	if values, err := s.Read(t.Context(), setPoint); err != nil || values[0].Value.Value() != 70.0 {
		t.Errorf("read: %v, %v", values, err)
	}
	if p.Set("Tank2.SetPoint", "hot") == nil || p.Set("Tank9.Level", 1.0) == nil {
		t.Error("a wrong type or name was taken")
	}
}

func TestCountersCountSeconds(t *testing.T) {
	p := start(t, Config{Counters: countersInTable + 1})
	for range 29 {
		p.step(time.Time{})
	}
	if first, last := p.Get("Counters.9"), p.Get(fmt.Sprint("Counters.", countersInTable)); first != uint32(2) || last != uint32(2) {
		t.Errorf("after 2.9 s they are at %v and %v", first, last)
	}
}
