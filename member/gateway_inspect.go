package member

import (
	"context"
	"time"

	"quorate/fsm"
	"quorate/gateway"
	"quorate/node"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/telemetry"
)

type sourceStates = map[string]*quoratev1.SourceState

// attachInspector lets people see the gateway's sources: by the services, and as metrics.
func (m *Member) attachInspector() error {
	m.inspector.Attach(gateway.InspectorConfig{
		Gateway: m.gateway, Dial: m.node.Bulk,
		Admit: func(ctx context.Context) error {
			return m.node.AnswerMember(ctx, "inspect", func(node.Caller) error { return nil })
		},
	})
	each := func(name, help string, value func(*quoratev1.SourceState) float64) telemetry.Metric[sourceStates] {
		return telemetry.GaugeBy(name, help, []string{"source"}, func(states sourceStates, report telemetry.Report) {
			for id, state := range states {
				report(value(state), id)
			}
		})
	}
	return telemetry.Register(m.metrics, m.inspector.States,
		each("quorate_source_connected", "1 while this member reaches a source.",
			func(s *quoratev1.SourceState) float64 {
				return float64(telemetry.Bit(s.GetState() == gateway.StateConnected))
			}),
		each("quorate_source_latency_seconds", "What a source's last sign of life took; 0 while it is not reached.",
			func(s *quoratev1.SourceState) float64 { return s.GetLatency().AsDuration().Seconds() }),
		each("quorate_source_monitored_items", "Items that this member monitors at a source.",
			func(s *quoratev1.SourceState) float64 { return float64(s.GetMonitoredItems()) }),
		each("quorate_source_differences", "Nodes, types and namespaces in which a source differed from the other servers', at the set's Primary.",
			func(s *quoratev1.SourceState) float64 { return float64(s.GetDifferences()) }),
	)
}

// compareSources looks for drift between the servers' sources, until ctx ends.
func (m *Member) compareSources(ctx context.Context, interval time.Duration) {
	// A Tick of 0 never comes.
	for every := time.Tick(interval); ; {
		select {
		case <-every:
			m.inspector.Compare(ctx, m.reportDrift)
		case <-ctx.Done():
			return
		}
	}
}

func (m *Member) reportDrift(ctx context.Context, drift *quoratev1.SourceDrift) error {
	outcome, err := m.node.Propose(ctx, &logv1.Command{Body: &logv1.Command_ReportDrift{ReportDrift: &logv1.ReportDrift{Drift: drift}}})
	if refusal := fsm.RefusalOf(outcome); refusal != nil {
		err = refusal
	}
	if err != nil {
		m.logger.Warn("the group is not told that a source differs, or no longer does", "source", drift.GetSource(), "server", drift.GetB(),
			"differences", drift.GetDifferences(), "error", err)
	}
	return err
}
