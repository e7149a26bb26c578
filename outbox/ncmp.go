package outbox

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kgo"

	"quorate/fsm"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	ncmpEventsTopic  = "ncmp-inventory-events"
	ncmpReportsTopic = "dmi-device-heartbeat"
	ncmpEventType    = "org.onap.cps.ncmp.events.avc.ncmp_to_client.AvcEvent"
	ncmpSchema       = "urn:cps:org.onap.cps.ncmp.events:inventory-event:1.0.0"
)

// ncmpFormat tells nothing of a removal, or of a registration as COMPLETE.
func ncmpFormat(e event) (*message, error) {
	registered := e.GetBefore() == noLevel && !e.resync
	if e.GetAfter() == noLevel || registered && e.GetAfter() == quoratev1.TrustLevel_TRUST_LEVEL_COMPLETE {
		return nil, nil //nolint:nilnil // See format.
	}
	old := ""
	if e.GetBefore() != noLevel {
		old = `"oldAttributeValue":"` + levelName(e.GetBefore()) + `",`
	}
	return &message{
		e.attributes("NCMP", ncmpEventType, attribute{"correlationid", e.GetId()}, attribute{"dataschema", ncmpSchema}),
		[]byte(`{"data":{"attributeValueChange":[{"attributeName":"trustLevel",` + old + `"newAttributeValue":"` + levelName(e.GetAfter()) + `"}]}}`),
	}, nil
}

// intake takes the reports of NCMP's adapters from Kafka.
type intake struct {
	kafka                               *Kafka
	group                               string
	taken, malformed, unknown, failures atomic.Uint64
}

// consume reads until something fails. Offsets are committed after the reports are in the log.
func (in *intake) consume(l leadership) error {
	if _, err := confirmed(l); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(l.Context())
	defer cancel()
	// With one instance id a new leader takes the place of the former at once, and fences it.
	client, err := in.kafka.client(ctx, kgo.ConsumeTopics(ncmpReportsTopic), kgo.ConsumerGroup(in.group), kgo.InstanceID(in.group),
		kgo.DisableAutoCommit(), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	if err != nil {
		return err
	}
	defer func() {
		cancel()
		client.Close()
	}()
	if err := client.Ping(ctx); err != nil {
		return err
	}
	for {
		fetches := client.PollRecords(ctx, fsm.MaxDeviceBatch)
		if err := fetches.Err(); err != nil {
			return err
		}
		records := fetches.Records()
		if err := in.take(l, records); err != nil {
			return err
		}
		if err := client.CommitRecords(ctx, records...); err != nil {
			return err
		}
	}
}

func reportOf(r *kgo.Record) (report fsm.Report, ok bool) {
	for _, h := range r.Headers {
		if h.Key == "ce_id" {
			report.ID = string(h.Value)
		}
	}
	var value struct {
		Data struct {
			TrustLevel string `json:"trustLevel"`
		} `json:"data"`
	}
	err := json.Unmarshal(r.Value, &value)
	// The edges of direct reports have the numbers of their levels.
	report.Edge = logv1.Edge(quoratev1.TrustLevel_value["TRUST_LEVEL_"+value.Data.TrustLevel])
	return report, err == nil && report.ID != "" && report.Edge != logv1.Edge_EDGE_UNSPECIFIED
}

// take commits records in rounds that name a device once, so that each of its reports acts.
func (in *intake) take(l leadership, records []*kgo.Record) error {
	var rounds [][]fsm.Report
	earlier := map[string]int{}
	for _, r := range records {
		report, ok := reportOf(r)
		if !ok {
			in.malformed.Add(1)
			continue
		}
		round := earlier[report.ID]
		if earlier[report.ID]++; round == len(rounds) {
			rounds = append(rounds, nil)
		}
		rounds[round] = append(rounds[round], report)
	}
	for _, reports := range rounds {
		for whole := false; !whole; {
			var err error
			if whole, err = in.report(l, reports); err != nil {
				return err
			}
		}
	}
	return nil
}

// report commits the edges among reports. It is not whole where another command made some void.
func (in *intake) report(l leadership, reports []fsm.Report) (whole bool, err error) {
	state, err := confirmed(l)
	if err != nil {
		return false, err
	}
	var known, unknown uint64
	byAdapter := map[string][]fsm.Report{}
	for _, report := range reports {
		if d, ok := state.Device(report.ID); ok {
			byAdapter[d.GetAdapter()] = append(byAdapter[d.GetAdapter()], report)
			known++
		} else {
			unknown++
		}
	}
	for _, adapter := range slices.Sorted(maps.Keys(byAdapter)) {
		edges, _, refusal := state.FindEdges(adapter, byAdapter[adapter])
		if refusal != nil {
			return false, refusal
		}
		if len(edges.GetIds()) == 0 {
			continue
		}
		outcome, err := propose(l, &logv1.Command{Body: &logv1.Command_ReportEdges{ReportEdges: edges}})
		if err != nil || int(outcome.GetEdgesApplied().GetApplied()) < len(edges.GetIds()) {
			return false, err
		}
	}
	in.taken.Add(known)
	in.unknown.Add(unknown)
	return true, nil
}
