package fsm

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// ReasonInvalidAudit refuses a batch of audit records that no member would have made.
const ReasonInvalidAudit = "INVALID_AUDIT"

// The results of audit records.
const (
	AuditAccepted = "accepted"
	AuditRefused  = "refused"
	AuditFailed   = "failed"
	AuditUnknown  = "unknown"
)

// The classes of audit records. Each has a bound of its own, so that none pushes out another.
const (
	AuditChanges    = "changes"    // What people decide.
	AuditPartitions = "partitions" // Transitions, which a program may make by the thousand.
	AuditWrites     = "writes"     // Writes and calls through the gateway.
	AuditRoutine    = "routine"    // Devices, pins, new partitions, progress of migrations.
	AuditInstances  = "instances"  // All that a viewer can change.
	AuditRefusals   = "refusals"   // Of callers who are known.
	AuditStrangers  = "strangers"  // Refused certificates and logins.
)

// auditClasses says how many records each class keeps at least, in whole blocks.
var auditClasses = [...]struct {
	name  string
	keeps int
}{
	{AuditChanges, 16384}, {AuditPartitions, 4096}, {AuditWrites, 8192}, {AuditRoutine, 2048},
	{AuditInstances, 2048}, {AuditRefusals, 4096}, {AuditStrangers, 2048},
}

const (
	// auditBlock is how many records a class drops at a time.
	auditBlock = 256
	// MaxAuditBatch is the most audit records in one command.
	MaxAuditBatch = 256
	// MaxAuditText is the longest object and detail of an audit record, in bytes.
	MaxAuditText = 256
)

// trail is the audit trail (docs/decisions/0032). Nothing that it points to ever changes, so a copy
// of it is a snapshot, and a record costs one allocation where a tree would copy two paths.
type trail struct {
	lastID  uint64
	classes [len(auditClasses)]trailClass
}

type trailClass struct {
	// full are the blocks, oldest first. The list is replaced and never changed.
	full []*[auditBlock]*quoratev1.AuditRecord
	// newest ends the chain of the records that are in no block yet; open counts them.
	newest *trailEntry
	open   int
	// dropped is the highest id that has left.
	dropped uint64
}

// trailEntry is a record with the memory of its parts.
type trailEntry struct {
	record quoratev1.AuditRecord
	actor  quoratev1.Actor
	time   timestamppb.Timestamp
	before *trailEntry
}

var auditResource = resource{
	name:     "audit",
	commands: []command{publicCommand(AccessVersion, (*application).recordAudit)},
	records: []record{
		recordOf((*State).writeTrail, (*State).restoreTrail),
		recordOf((*State).writeAuditRecords, (*State).restoreAuditRecord),
	},
	digest: func(s *State, d *digester) {
		if d.section(29, s.trail.lastID > 0) {
			d.message(s.trail.record())
			s.writeAuditRecords(func(r *quoratev1.AuditRecord) { d.message(r); d.drain() })
		}
	},
	check:   (*State).checkTrail,
	stamped: func(a *application, _ uint64) { a.audits = a.CommandVersion() >= AccessVersion },
}

// auditClassIndex returns the place of a class in auditClasses, -1 if there is none such.
func auditClassIndex(name string) int {
	for i := range auditClasses {
		if auditClasses[i].name == name {
			return i
		}
	}
	return -1
}

func (c *trailClass) len() int { return len(c.full)*auditBlock + c.open }

// push adds an entry, and drops the oldest block if the class keeps enough without it.
func (c *trailClass) push(e *trailEntry, keeps int) {
	e.before, c.newest = c.newest, e
	if c.open++; c.open < auditBlock {
		return
	}
	full := append(slices.Clip(c.full), (*[auditBlock]*quoratev1.AuditRecord)(c.unblocked()))
	if len(full)*auditBlock > keeps {
		c.dropped, full = full[0][auditBlock-1].GetId(), slices.Clone(full[1:])
	}
	c.full, c.newest, c.open = full, nil, 0
}

// unblocked returns the records that are in no block, oldest first.
func (c *trailClass) unblocked() []*quoratev1.AuditRecord {
	records := make([]*quoratev1.AuditRecord, c.open)
	for i, e := c.open-1, c.newest; i >= 0; i, e = i-1, e.before {
		records[i] = &e.record
	}
	return records
}

// all returns the records, oldest first, in a list that is the caller's.
func (c *trailClass) all() []*quoratev1.AuditRecord {
	records := make([]*quoratev1.AuditRecord, 0, c.len())
	for _, block := range c.full {
		records = append(records, block[:]...)
	}
	return append(records, c.unblocked()...)
}

// newTrailEntry copies a record, with its texts bounded and without id and revision.
func newTrailEntry(r *quoratev1.AuditRecord) *trailEntry {
	e, who := &trailEntry{}, r.GetActor()
	e.actor.Name, e.actor.Role = clip(who.GetName(), MaxTextBytes), clip(who.GetRole(), MaxIDBytes)
	e.actor.Address = clip(who.GetAddress(), MaxAddressBytes)
	to := &e.record
	to.Actor, to.Member, to.Method = &e.actor, clip(r.GetMember(), MaxIDBytes), clip(r.GetMethod(), MaxIDBytes)
	to.Object, to.Detail = clip(r.GetObject(), MaxAuditText), clip(r.GetDetail(), MaxAuditText)
	to.Result, to.Reason, to.Class = r.GetResult(), clip(r.GetReason(), MaxIDBytes), r.GetClass()
	to.RequestId, to.Count = clip(r.GetRequestId(), MaxRequestIDBytes), max(r.GetCount(), 1)
	if t := r.GetTime(); t.IsValid() {
		e.time.Seconds, e.time.Nanos, to.Time = t.GetSeconds(), t.GetNanos(), &e.time
	}
	if t := r.GetLastTime(); t.IsValid() {
		to.LastTime = copyTime(t)
	}
	return e
}

// BoundedAuditRecord returns a copy of a record as the trail would keep it.
func BoundedAuditRecord(r *quoratev1.AuditRecord) *quoratev1.AuditRecord {
	return &newTrailEntry(r).record
}

// note adds a copy of a record, whose class exists, to the trail.
func (s *State) note(r *quoratev1.AuditRecord) {
	e, class := newTrailEntry(r), auditClassIndex(r.GetClass())
	s.trail.lastID++
	e.record.Id, e.record.Revision = s.trail.lastID, s.clock.revision
	s.trail.classes[class].push(e, auditClasses[class].keeps)
}

// audited records the command that was just answered, if somebody asked for it, and returns the
// answer.
func (a *application) audited(info *command, o *logv1.Outcome) *logv1.Outcome {
	who := a.command.GetActor()
	if !a.audits || who == nil || a.command.GetRecordAudit() != nil {
		return o
	}
	r := quoratev1.AuditRecord{
		Time: a.command.GetWallTime(), Actor: who, Member: who.GetVia(), Result: AuditAccepted, RequestId: a.command.GetRequestId(),
	}
	if r.Member == "" {
		r.Member = a.clock.leader // What was not forwarded came in at the leader.
	}
	r.Method, r.Object, r.Detail = auditedCommand(info, info.body(a.command), o)
	r.Class = AuditClassOf(r.Method)
	if refusal := o.GetRefusal(); refusal != nil {
		if r.Result, r.Reason = AuditRefused, refusal.GetReason(); r.Class == AuditChanges {
			r.Class = AuditRefusals
		}
	}
	a.note(&r)
	return o
}

// recordAudit adds what a member has gathered.
func (a *application) recordAudit(c *logv1.RecordAudit) (*logv1.Outcome, *Refusal) {
	if n := len(c.GetRecords()); n > MaxAuditBatch {
		return nil, invalid(ReasonInvalidAudit, "records", "%d records are more than the %d of a batch", n, MaxAuditBatch)
	}
	for i, r := range c.GetRecords() {
		if auditClassIndex(r.GetClass()) < 0 || !validAuditResult(r.GetResult()) {
			return nil, invalid(ReasonInvalidAudit, fmt.Sprintf("records[%d]", i), "%s is no class, or %s no result",
				quote(r.GetClass()), quote(r.GetResult()))
		}
	}
	for _, r := range c.GetRecords() {
		a.note(r)
	}
	return done(), nil
}

func validAuditResult(result string) bool {
	return result == AuditAccepted || result == AuditRefused || result == AuditFailed || result == AuditUnknown
}

// refoundTrail keeps the trail, and tells of the refounding. Ids leap as revisions do: a collector
// may have records of the former group that this state never had.
func (a *application) refoundTrail(r Refounding, former string) {
	if a.trail.lastID == 0 {
		return
	}
	a.trail.lastID += r.Bump
	a.note(&quoratev1.AuditRecord{
		Time: r.WallTime, Actor: a.command.GetActor(), Member: r.Member, Method: "Refound", Object: r.GroupID,
		Detail: "from the state of group " + former, Result: AuditAccepted, Class: AuditChanges,
	})
}

func (t *trail) record() *logv1.AuditTrailRecord {
	r := &logv1.AuditTrailRecord{LastId: t.lastID}
	for i := range t.classes {
		r.Dropped = append(r.Dropped, t.classes[i].dropped)
	}
	return r
}

func (s *State) writeTrail(put func(*logv1.AuditTrailRecord)) {
	if s.trail.lastID > 0 {
		put(s.trail.record())
	}
}

func (s *State) restoreTrail(r *logv1.AuditTrailRecord) error {
	if s.trail.lastID > 0 {
		return errRecordTwice
	}
	if r.GetLastId() == 0 || r.GetLastId() > MaxEpoch || len(r.GetDropped()) != len(auditClasses) {
		return fmt.Errorf("%w: the audit trail has no last id, or other classes", ErrCorrupt)
	}
	s.trail.lastID = r.GetLastId()
	for i, id := range r.GetDropped() {
		s.trail.classes[i].dropped = id
	}
	return nil
}

func (s *State) writeAuditRecords(put func(*quoratev1.AuditRecord)) {
	for i := range s.trail.classes {
		for _, r := range s.trail.classes[i].all() {
			put(r)
		}
	}
}

// restoreAuditRecord puts back a record; those of a class come oldest first.
func (s *State) restoreAuditRecord(r *quoratev1.AuditRecord) error {
	i := auditClassIndex(r.GetClass())
	if i < 0 || s.trail.classes[i].len() >= auditClasses[i].keeps+auditBlock-1 {
		return fmt.Errorf("%w: an audit record is of no class, or one of too many", ErrCorrupt)
	}
	e := newTrailEntry(r)
	e.record.Id, e.record.Revision = r.GetId(), r.GetRevision()
	s.trail.classes[i].push(e, auditClasses[i].keeps)
	return nil
}

// checkTrail is the invariant of the audit trail.
func (s *State) checkTrail() error {
	for i := range s.trail.classes {
		last := s.trail.classes[i].dropped
		for _, r := range s.trail.classes[i].all() {
			if r.GetId() <= last || r.GetRevision() > s.clock.revision || !validAuditResult(r.GetResult()) {
				return fmt.Errorf("audit record %d is out of order, from the future or without a result", r.GetId())
			}
			last = r.GetId()
		}
		if last > s.trail.lastID {
			return fmt.Errorf("audit record %d is beyond the last one, %d", last, s.trail.lastID)
		}
	}
	return nil
}
