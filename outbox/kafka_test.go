package outbox

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"quorate/fsm"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

func startKafka(t *testing.T) (*Kafka, *kfake.Cluster) {
	cluster, err := kfake.NewCluster(kfake.Ports(testkit.Ports(t)+1), kfake.SeedTopics(1, "events", ncmpEventsTopic, ncmpReportsTopic))
	must(t, err)
	t.Cleanup(cluster.Close)
	return &Kafka{Brokers: cluster.ListenAddrs(), Topic: "events", NCMP: true}, cluster
}

func (g *group) leadTo(k *Kafka) (o *Outbox, end func()) {
	o, err := New(Config{Site: "plant", Kafka: k})
	must(g.t, err)
	end = g.lead(o, always)
	testkit.Eventually(g.t, "both sinks have a cursor", func() bool { return len(g.now().Sinks()) == 2 })
	return o, end
}

// record has the headers, and the key and value under those names. A tombstone has no value.
type record map[string]string

func expect(t *testing.T, k *Kafka, topic string, want ...record) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testkit.Patience)
	defer cancel()
	client, err := k.client(ctx, kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	must(t, err)
	defer client.Close()
	var got []record
	for len(got) < len(want) && ctx.Err() == nil {
		for _, r := range client.PollFetches(ctx).Records() {
			one := record{"key": string(r.Key)}
			if r.Value != nil {
				one["value"] = string(r.Value)
			}
			for _, h := range r.Headers {
				one[h.Key] = string(h.Value)
			}
			got = append(got, one)
		}
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("%s (-want +got):\n%s", topic, diff)
	}
}

func TestMessages(t *testing.T) {
	k, _ := startKafka(t)
	g := newGroup(t)
	old := g.register(complete, "old")
	g.leadTo(k)
	at := map[string]uint64{}
	for _, s := range g.now().Sinks() {
		if at[s.GetName()] = s.GetRevision(); s.GetRevision() < old {
			t.Fatalf("%v is before the registration", s)
		}
	}
	a, b, down, gone, up := g.register(complete, "a"), g.register(none, "b"), g.register(none, "a"), g.remove("a"), g.register(complete, "b")
	base := func(revision uint64, device, source, kind string) record {
		r := record{
			"key": device, "ce_specversion": "1.0", "ce_id": fmt.Sprint(revision, "/", device), "ce_source": source, "ce_type": kind,
			"ce_time": "2026-01-02T03:04:05Z", "content-type": "application/json",
		}
		if device == "old" {
			r["ce_resync"] = "true"
		}
		return r
	}
	ncmp := func(revision uint64, device, values string) record {
		r := base(revision, device, "NCMP", "org.onap.cps.ncmp.events.avc.ncmp_to_client.AvcEvent")
		r["ce_correlationid"], r["ce_dataschema"] = device, "urn:cps:org.onap.cps.ncmp.events:inventory-event:1.0.0"
		r["value"] = `{"data":{"attributeValueChange":[{"attributeName":"trustLevel",` + values + `}]}}`
		return r
	}
	expect(t, k, "ncmp-inventory-events",
		ncmp(at["ncmp"], "old", `"newAttributeValue":"COMPLETE"`),
		ncmp(b, "b", `"newAttributeValue":"NONE"`),
		ncmp(down, "a", `"oldAttributeValue":"COMPLETE","newAttributeValue":"NONE"`),
		ncmp(up, "b", `"oldAttributeValue":"NONE","newAttributeValue":"COMPLETE"`))
	own := func(revision uint64, device, values string) record {
		r := base(revision, device, "urn:quorate:plant", "quorate.device.level")
		r["ce_subject"], r["value"] = device, fmt.Sprintf(`{"device":%q,"adapter":"dmi","revision":%d,%s}`, device, revision, values)
		return r
	}
	tombstone := base(gone, "a", "urn:quorate:plant", "quorate.device.removed")
	tombstone["ce_subject"] = "a"
	delete(tombstone, "content-type")
	expect(t, k, "events",
		own(at["kafka"], "old", `"level":"COMPLETE","resync":true`), own(a, "a", `"level":"COMPLETE"`), own(b, "b", `"level":"NONE","reason":"report"`),
		own(down, "a", `"before":"COMPLETE","level":"NONE","reason":"report"`), tombstone, own(up, "b", `"before":"NONE","level":"COMPLETE"`))
}

var oneEvent = []event{{DeviceChange: &quoratev1.DeviceChange{Id: "a", After: none}}}

func connect(t *testing.T, k *Kafka) connection {
	conn, err := k.sink("kafka", "id", k.Topic, nativeFormat("test")).connect(t.Context())
	must(t, err)
	t.Cleanup(conn.close)
	must(t, conn.send(t.Context(), oneEvent))
	return conn
}

func TestFormerProducerIsFenced(t *testing.T) {
	k, _ := startKafka(t)
	former, next := connect(t, k), connect(t, k)
	if err := former.send(t.Context(), oneEvent); !errors.Is(err, kerr.ProducerFenced) && !errors.Is(err, kerr.InvalidProducerEpoch) {
		t.Errorf("the former producer got %v", err)
	}
	must(t, next.send(t.Context(), oneEvent))
}

func TestSendEndsWhenTheBrokerIsGone(t *testing.T) {
	k, cluster := startKafka(t)
	conn := connect(t, k)
	cluster.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	if conn.send(ctx, oneEvent) == nil {
		t.Error("it was acknowledged by nobody")
	}
}

func TestNCMPReportsActAndTheNextLeaderGoesOn(t *testing.T) {
	k, _ := startKafka(t)
	g := newGroup(t)
	registered := g.register(complete, "a", "b")
	client, err := k.client(t.Context())
	must(t, err)
	defer client.Close()
	send := func(id, value string) {
		must(t, client.ProduceSync(t.Context(), &kgo.Record{Topic: "dmi-device-heartbeat", Value: []byte(value), Headers: []kgo.RecordHeader{{Key: "ce_id", Value: []byte(id)}}}).FirstErr())
	}
	const lost, back = `{"data":{"trustLevel":"NONE"}}`, `{"data":{"trustLevel":"COMPLETE"}}`
	for _, r := range [][2]string{
		{"a", lost}, {"b", "{"}, {"b", `{"data":{"trustLevel":"UNSPECIFIED"}}`}, {"b", `{"data":{}}`}, {"", lost}, {"stranger", lost}, {"a", back}, {"a", back},
	} {
		send(r[0], r[1])
	}
	o, end := g.leadTo(k)
	testkit.Eventually(t, "the reports are taken", func() bool { return o.intake.taken.Load() == 3 })
	if malformed, unknown := o.intake.malformed.Load(), o.intake.unknown.Load(); malformed != 4 || unknown != 1 {
		t.Errorf("%d malformed and %d unknown, want 4 and 1", malformed, unknown)
	}
	// The offsets of a poll are committed before the next.
	send("stranger", lost)
	testkit.Eventually(t, "the next poll", func() bool { return o.intake.unknown.Load() == 2 })
	end()
	send("b", lost)
	o, _ = g.leadTo(k)
	testkit.Eventually(t, "the next leader takes a report", func() bool { return o.intake.taken.Load() > 0 })
	var got []string
	changes, _ := g.now().DeviceChanges(fsm.DeviceCursor{Revision: registered})
	for c := range changes {
		got = append(got, c.GetId()+" "+levelName(c.GetAfter()))
	}
	if diff := cmp.Diff([]string{"a NONE", "a COMPLETE", "b NONE"}, got); diff != "" {
		t.Error(diff)
	}
}
