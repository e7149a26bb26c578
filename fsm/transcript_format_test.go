package fsm

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// How transcripts put things into words.

func formatOutcome(o *logv1.Outcome) string {
	if r := RefusalOf(o); r != nil {
		out := fmt.Sprintf("refused, %s %s", strings.TrimPrefix(r.GetKind().String(), "KIND_"), r.GetReason())
		if r.GetField() != "" {
			out += "\n  field " + r.GetField()
		}
		for _, name := range slices.Sorted(maps.Keys(r.GetDetails())) {
			out += fmt.Sprintf("\n  %s %s", name, r.GetDetails()[name])
		}
		return out + "\n  " + r.GetMessage()
	}
	switch {
	case o.GetGenerationPublished() != nil:
		return "published " + formatGeneration(o.GetGenerationPublished())
	case o.GetLease() != nil:
		return "lease " + formatLease(o.GetLease())
	case o.GetMaintenance() != nil:
		return "maintenance " + formatMaintenance(o.GetMaintenance())
	case o.GetRollout() != nil:
		return formatRollout(o.GetRollout())
	case formatPartitionOutcome(o) != "":
		return formatPartitionOutcome(o)
	case o.GetAdapter() != nil:
		return formatAdapter(o.GetAdapter())
	case o.GetRegistration() != nil:
		r := o.GetRegistration()
		return fmt.Sprintf("registration %d, %d chunks, open %t", r.GetNumber(), r.GetChunks(), r.GetOpen())
	case o.GetDone() != nil:
		return "done"
	default:
		return formatChoice(o, "result")
	}
}

func formatGeneration(g *quoratev1.Generation) string {
	out := fmt.Sprintf("generation %d (%.8s) by %s with %s at %v", g.GetNumber(), g.GetDigest(), g.GetActor().GetName(),
		g.GetPublishRequestId(), g.GetClusterTime().AsDuration())
	if g.GetRollbackOf() != 0 {
		out += fmt.Sprintf(", rollback of %d", g.GetRollbackOf())
	}
	if g.GetSwappedBy() != "" {
		out += ", swapped by " + g.GetSwappedBy()
	}
	if g.GetTopology() == nil {
		out += ", digest only"
	}
	return out
}

func formatLease(l *quoratev1.ApplyLease) string {
	out := fmt.Sprintf("%s/%d/%s of set %s", l.GetKey().GetServer(), l.GetKey().GetGeneration(), l.GetKey().GetPublishRequestId(), l.GetSet())
	switch l.GetState() {
	case quoratev1.LeaseState_LEASE_STATE_OPEN:
		out += fmt.Sprintf(" open since %v until %v, %d window(s)", l.GetBegun().AsDuration(), l.GetDeadline().AsDuration(), l.GetWindows())
	case quoratev1.LeaseState_LEASE_STATE_ENDED:
		out += fmt.Sprintf(" ended %v to %v: %s", l.GetBegun().AsDuration(), l.GetEnded().AsDuration(), l.GetOutcome())
	default:
		out += fmt.Sprintf(" abandoned %v to %v", l.GetBegun().AsDuration(), l.GetEnded().AsDuration())
	}
	if l.GetReason() != "" {
		out += ", for " + l.GetReason()
	}
	return out + ", by " + l.GetActor().GetName()
}

func formatRollout(r *quoratev1.Rollout) string {
	out := fmt.Sprintf("roll-out of %d in %s, %s %s", r.GetGeneration(), r.GetSet(), r.GetApply(), strings.TrimPrefix(r.GetState().String(), "ROLLOUT_STATE_"))
	if r.GetHandOverFrom() != "" {
		out += ", to be handed over from " + r.GetHandOverFrom()
	}
	for _, p := range r.GetServers() {
		out += fmt.Sprintf("; %s %s (%d)", p.GetServer(), strings.TrimPrefix(p.GetState().String(), "APPLY_STATE_"), p.GetAppliedGeneration())
		if p.GetAttempts() > 0 {
			out += fmt.Sprintf(" attempt %d from %v", p.GetAttempts(), p.GetBegun().AsDuration())
		}
		if p.GetEnded() != nil {
			out += fmt.Sprintf(" to %v", p.GetEnded().AsDuration())
		}
		if p.GetOutcome() != "" {
			out += ": " + p.GetOutcome()
		}
		if p.GetOutput() != "" {
			out += fmt.Sprintf(" %q", p.GetOutput())
		}
	}
	return out
}

func formatServing(v *quoratev1.Serving) string {
	out := fmt.Sprintf("%s of set %s, generation %d, since %v", v.GetServer(), v.GetSet(), v.GetGeneration(), v.GetSince().AsDuration())
	if v.GetStandIn() {
		out += ", stands in"
	}
	if v.GetWorksUnder() != v.GetGeneration() {
		out += fmt.Sprintf(", works under %d", v.GetWorksUnder())
	}
	return out
}

func formatLevel(c *quoratev1.LevelChange) string {
	return fmt.Sprintf("%s #%d %d → %d %s as %s of %s under %d at %s %q", c.GetServer(), c.GetNumber(), c.GetBefore(), c.GetAfter(), c.GetBand(),
		c.GetRole(), c.GetSet(), c.GetGeneration(), c.GetAt().AsTime().Format("15:04:05"), c.GetReasons())
}

func formatMaintenance(m *quoratev1.Maintenance) string {
	if !m.GetActive() {
		return "off " + m.GetServer()
	}
	out := fmt.Sprintf("on %s since %s by %s", m.GetServer(), m.GetSince().AsTime().Format("15:04:05"), m.GetActor().GetName())
	if m.GetReason() != "" {
		out += ", for " + m.GetReason()
	}
	if m.GetEstimatedReturn() != nil {
		out += ", back at " + m.GetEstimatedReturn().AsTime().Format("15:04:05")
	}
	return out
}

func formatEvent(e *quoratev1.Event) string {
	out := fmt.Sprintf("%d.%d ", e.GetRevision(), e.GetSequence())
	switch b := e.GetBody().(type) {
	case *quoratev1.Event_TopologyPublished:
		return out + "published: " + formatGeneration(b.TopologyPublished)
	case *quoratev1.Event_LeaseBegun:
		return out + "lease begun: " + formatLease(b.LeaseBegun)
	case *quoratev1.Event_LeaseEnded:
		return out + "lease ended: " + formatLease(b.LeaseEnded)
	case *quoratev1.Event_LeaseAbandoned:
		return out + "lease abandoned: " + formatLease(b.LeaseAbandoned)
	case *quoratev1.Event_MaintenanceChanged:
		return out + "maintenance: " + formatMaintenance(b.MaintenanceChanged)
	case *quoratev1.Event_MemberChanged:
		return out + "member " + b.MemberChanged.GetId() + " " + b.MemberChanged.GetChange()
	case *quoratev1.Event_GenerationAdopted:
		return out + fmt.Sprintf("member %s adopted generation %d", b.GenerationAdopted.GetMember(), b.GenerationAdopted.GetGeneration())
	case *quoratev1.Event_RolloutChanged:
		return out + formatRollout(b.RolloutChanged)
	case *quoratev1.Event_ServingAssigned:
		return out + "serving assigned: " + formatServing(b.ServingAssigned)
	case *quoratev1.Event_ServingReleased:
		return out + "serving released: " + formatServing(b.ServingReleased)
	case *quoratev1.Event_AdapterChanged:
		return out + b.AdapterChanged.GetChange() + ": " + formatAdapter(b.AdapterChanged.GetAdapter())
	case *quoratev1.Event_LevelChanged:
		return out + "level: " + formatLevel(b.LevelChanged)
	default:
		return out + formatPartitionEvent(e)
	}
}

// formatChoice shows the field of a oneof that has no wording of its own, as JSON.
func formatChoice(m proto.Message, oneof protoreflect.Name) string {
	r := m.ProtoReflect()
	field := r.WhichOneof(r.Descriptor().Oneofs().ByName(oneof))
	text, _ := protojson.Marshal(r.Get(field).Message().Interface())
	var stable bytes.Buffer
	json.Compact(&stable, text)
	return fmt.Sprint(field.Name(), " ", stable.String())
}
