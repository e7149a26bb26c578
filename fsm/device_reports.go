package fsm

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"
	"strconv"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// Report is what an adapter says of one device.
type Report struct {
	ID   string
	Edge logv1.Edge
	// Age is that of a loss. Birth is 0 where the report is of whichever.
	Age   time.Duration
	Birth uint64
}

// report sets a level at once. One above what a lost heartbeat allows ends that loss; otherwise the
// loss goes on towards its next step.
func (d *device) report(level quoratev1.TrustLevel) {
	if d.reported = uint8(level); d.reported > d.step {
		d.restoreHeartbeat()
	}
}

func (d *device) restoreHeartbeat() {
	d.lost, d.lostAt, d.stepAt, d.step = false, 0, 0, uint8(levelComplete)
}

// changedBy says whether a report is an edge.
func (d *device) changedBy(edge logv1.Edge) bool {
	switch edge {
	case logv1.Edge_EDGE_LOST:
		return !d.lost
	case logv1.Edge_EDGE_RESTORED:
		return d.lost
	}
	return uint8(edge) != d.reported || uint8(edge) > d.step
}

// stepHeartbeat takes the steps of a lost heartbeat whose limits are reached, and notes the next.
func (a *application) stepHeartbeat(d *device, of *adapter) {
	if d.stepAt = 0; !d.lost {
		return
	}
	limits := of.heartbeatLimits(d)
	for i, limit := range [...]*durationpb.Duration{limits.GetPartial(), limits.GetPoor(), limits.GetNone()} {
		if level := uint8(levelPartial) - uint8(i); limit != nil && level < d.step {
			if at := d.lostAt + limit.AsDuration(); at > a.clock.now {
				d.stepAt = at
				return
			}
			d.step = level
		}
	}
}

// assess stores a device of which its adapter has just spoken.
func (a *application) assess(id string, of *adapter, before, after *device) {
	after.outage, after.revision = of.Outages, a.clock.revision
	a.putDevice(id, before, after)
}

// FindEdges reduces reports to those that change something in this state. It returns the command for
// them, and the devices whose reports name an older birth. Of several reports of one device, the last
// counts. Fields are named as in the requests.
func (s *State) FindEdges(adapter string, reports []Report) (edges *logv1.ReportEdges, dropped []string, r *Refusal) {
	of, r := s.adapter(adapter)
	if r := firstRefusal(r, checkBatch("reports", len(reports))); r != nil {
		return nil, nil, r
	}
	edges = &logv1.ReportEdges{Adapter: of.Number, Outages: of.Outages, FoundAt: s.clock.revision}
	seen, rule := make(map[string]bool, len(reports)), of.rule()
	for i, report := range slices.Backward(reports) {
		d, r := s.deviceOf(of, report.ID, "reports[%d].id", i)
		switch {
		case r != nil:
			return nil, nil, r
		case !validEdge(report.Edge):
			return nil, nil, invalidLevel(fmt.Sprintf("reports[%d].level", i))
		case report.Age < 0 || report.Age > MaxHeartbeatLimit:
			return nil, nil, invalid(ReasonInvalidTime, fmt.Sprintf("reports[%d].age", i), "it must be 0 to %v", MaxHeartbeatLimit)
		case report.Birth > d.birth:
			return nil, nil, invalid(ReasonInvalidDevice, fmt.Sprintf("reports[%d].birth", i), "the newest birth is %d: births are numbered by RegisterDevices", d.birth)
		case report.Birth != 0 && report.Birth < d.birth:
			dropped = append(dropped, report.ID)
			continue
		}
		if !seen[report.ID] && (d.changedBy(report.Edge) || !rule.assessed(d.facts)) {
			edges.Ids, edges.Edges, edges.Ages = append(edges.Ids, report.ID), append(edges.Edges, report.Edge), append(edges.Ages, uint64(report.Age))
		}
		seen[report.ID] = true
	}
	// Ids often come in order, which the history and the deadlines take fastest.
	slices.Reverse(edges.Ids)
	slices.Reverse(edges.Edges)
	slices.Reverse(edges.Ages)
	slices.Reverse(dropped)
	return edges, dropped, nil
}

func validEdge(e logv1.Edge) bool { return e >= logv1.Edge_EDGE_NONE && e <= logv1.Edge_EDGE_RESTORED }

// reportEdges applies those that aren't void. Who sent them finds the others again.
func (a *application) reportEdges(c *logv1.ReportEdges) (*logv1.Outcome, *Refusal) {
	n := len(c.GetIds())
	if len(c.GetEdges()) != n || len(c.GetAges()) != n || n > MaxDeviceBatch ||
		slices.ContainsFunc(c.GetEdges(), func(e logv1.Edge) bool { return !validEdge(e) }) ||
		slices.ContainsFunc(c.GetAges(), func(age uint64) bool { return age > uint64(MaxHeartbeatLimit) }) {
		return nil, invalid(ReasonInvalidDevice, "edges", "they are not as FindEdges makes them")
	}
	result := &logv1.EdgesApplied{}
	outcome := &logv1.Outcome{Result: &logv1.Outcome_EdgesApplied{EdgesApplied: result}}
	if of, ok := a.devices.adapters.Get(c.GetAdapter()); !ok || of.Removed || of.Outages != c.GetOutages() {
		return outcome, nil
	}
	of := a.editAdapter(c.GetAdapter())
	for i, id := range c.GetIds() {
		before, ok := a.devices.byID.Get(id)
		if !ok || before.adapter != of.Number || before.revision > c.GetFoundAt() {
			continue
		}
		after := *before
		switch edge := c.GetEdges()[i]; edge {
		case logv1.Edge_EDGE_RESTORED:
			after.restoreHeartbeat()
		case logv1.Edge_EDGE_LOST:
			if !after.lost {
				after.lost, after.lostAt = true, a.clock.now-time.Duration(c.GetAges()[i])
				a.stepHeartbeat(&after, of)
			}
		default:
			after.report(quoratev1.TrustLevel(edge))
		}
		a.assess(id, of, before, &after)
		result.Applied++
	}
	return outcome, nil
}

// answerAudit assesses all devices as they are known, but for the exceptions. To repeat it changes nothing.
func (a *application) answerAudit(c *logv1.AnswerAudit) (*logv1.Outcome, *Refusal) {
	of, r := a.editNamed(c.GetAdapter())
	if r := firstRefusal(r, checkBatch("exceptions", len(c.GetExceptions()))); r != nil {
		return nil, r
	}
	audit := of.Adapter.GetAudit()
	if c.GetAudit() != audit.GetNumber() || c.GetAudit() == 0 {
		return nil, refuse(logv1.Kind_KIND_CONFLICT, ReasonStaleAudit, "audit", "the newest audit is %d: assess the devices again for that", audit.GetNumber()).
			with("audit", strconv.Itoa(int(audit.GetNumber())))
	}
	if !audit.GetWanted() {
		return of.outcome(), nil
	}
	for i, e := range c.GetExceptions() {
		if _, r := a.deviceOf(of, e.GetId(), "exceptions[%d].id", i); r != nil {
			return nil, r
		}
		if !validLevel(e.GetLevel()) {
			return nil, invalidLevel(fmt.Sprintf("exceptions[%d].level", i))
		}
	}
	if of.Audited < of.Outages {
		of.Adapter.Since = a.wallTime()
	}
	of.Audited = of.Outages
	of.moveAssessed(0, 1)
	// What an audit finds is no storm.
	of.Adapter.Suspect = true
	for _, e := range c.GetExceptions() {
		if before, _ := a.devices.byID.Get(e.GetId()); e.GetBirth() == 0 || e.GetBirth() >= before.birth {
			after := *before
			after.report(e.GetLevel())
			a.assess(e.GetId(), of, before, &after)
		}
	}
	a.endAudit(of)
	a.tellAdapter(of, "audited")
	return of.outcome(), nil
}

// Untrusted returns the count and the digest of an adapter's devices that it has reported as lost or
// below COMPLETE, as ConfirmDevicesRequest defines them. It looks at every device.
func (s *State) Untrusted(adapter string) (count uint32, digest uint64, r *Refusal) {
	of, r := s.adapter(adapter)
	if r != nil {
		return 0, 0, r
	}
	for id, d := range s.devices.byID.All() {
		if d.adapter == of.Number && d.registration >= of.Ended && (d.lost || d.reported < uint8(levelComplete)) {
			sum := sha256.Sum256([]byte(id))
			count, digest = count+1, digest^binary.BigEndian.Uint64(sum[:])
		}
	}
	return count, digest, nil
}
