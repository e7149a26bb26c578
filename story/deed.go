package story

import (
	"strings"

	quoratev1 "quorate/proto/quorate/v1"
)

// deed is how a method of the audit trail is listed among events.
type deed struct {
	kind string
	// words have OBJECT where that of the record goes.
	words string
	// of says what the object is, where that is a set, a server or partitions.
	of string
	// eventless says that no event tells who did it.
	eventless bool
}

const (
	ofSet        = "set"
	ofServer     = "server"
	ofPartitions = "partitions"
)

// deeds are the methods that are recalled. Whoever is told of a kind of event is told of its deeds, so a method belongs here only if its record says
// no more than its event. Publishes are recalled from the generations, which know more.
var deeds = map[string]deed{
	"SetMaintenance":       {kind: "maintenance_changed", of: ofServer},
	"BeginLease":           {kind: "lease_begun", words: "apply lease begun", of: ofServer},
	"EndLease":             {kind: "lease_ended", words: "apply lease ended", of: ofServer},
	"ResumeApply":          {kind: "rollout_changed", words: "roll-out resumed", of: ofSet},
	"CreatePartitions":     {kind: "partitions_created", words: "OBJECT created at PLACEMENT", of: ofPartitions},
	"SetPlacement":         {kind: "partition_changed", words: "placed at PLACEMENT", of: ofPartitions},
	"DeletePartition":      {kind: "partition_changed", words: "deleted", of: ofPartitions},
	"BeginMigration":       {kind: "partition_changed", words: "migration to PLACEMENT begun", of: ofPartitions},
	"CutoverMigration":     {kind: "partition_changed", words: "cutover: nobody may write", of: ofPartitions},
	"CompleteMigration":    {kind: "partition_changed", words: "migration completed", of: ofPartitions},
	"AbortMigration":       {kind: "partition_changed", words: "migration aborted", of: ofPartitions},
	"SetPartitionSettings": {kind: "partition_settings_changed", words: "settings of partitions changed"},
	"PutAdapter":           {kind: "adapter_changed", words: "adapter OBJECT added or changed"},
	"RemoveAdapter":        {kind: "adapter_changed", words: "adapter OBJECT removed"},
	"RequestAudit":         {kind: "adapter_changed", words: "adapter OBJECT asked for an audit"},
	"PlanAbsence":          {kind: "adapter_changed", words: "absence of adapter OBJECT planned or called off"},
	"RemoveDevices":        {kind: "devices_removed", words: "devices removed: OBJECT"},
	"RegisterOrigin":       {kind: "origin_changed", words: "origin OBJECT registered"},
	"UpdateOrigin":         {kind: "origin_changed", words: "origin OBJECT updated"},
	"SetOriginEnabled":     {kind: "origin_changed", words: "origin OBJECT switched"},
	"UnregisterOrigin":     {kind: "origin_changed", words: "origin OBJECT unregistered"},
	"PinFile":              {kind: "pin_changed", words: "pin of OBJECT changed"},
	"ChangeTrust":          {kind: "trust_changed", words: "trust changed: OBJECT"},
	"RevokeAccess":         {kind: "access_changed", words: "access of OBJECT revoked"},
	"RestoreAccess":        {kind: "access_changed", words: "access of OBJECT restored"},

	"TransferLeadership": {kind: "member_changed", words: "leadership handed over", of: ofServer, eventless: true},
	"AddLearner":         {kind: "member_changed", words: "member added as a learner", of: ofServer, eventless: true},
	"PromoteMember":      {kind: "member_changed", words: "member made a voter", of: ofServer, eventless: true},
	"ReplaceMember":      {kind: "member_changed", words: "member replaced", of: ofServer, eventless: true},
	"RemoveMember":       {kind: "member_changed", words: "member removed", of: ofServer, eventless: true},
	"InitGroup":          {kind: "member_changed", words: "group founded", eventless: true},
	"Refound":            {kind: "member_changed", words: "group founded anew", eventless: true},
}

// Recalls tells whether records of a method are listed among events, and whether that is because no event tells who did it.
func Recalls(method string) (listed, eventless bool) {
	d, listed := deeds[method]
	return listed, d.eventless
}

// recalledSequence begins the sequences of deeds: after the events of their revision, in the order of the trail.
const recalledSequence = 1 << 31

// OfRecord returns the event that stands for a record of a method that is recalled.
func OfRecord(r *quoratev1.AuditRecord) *quoratev1.Event {
	return &quoratev1.Event{
		Revision: r.GetRevision(), Sequence: recalledSequence | uint32(r.GetId()), WallTime: r.GetTime(), RequestId: r.GetRequestId(), Actor: r.GetActor(),
		Deed: &quoratev1.Deed{Kind: deeds[r.GetMethod()].kind, Method: r.GetMethod(), Object: r.GetObject(), Detail: r.GetDetail()},
	}
}

// OfGeneration returns the event of a publish. Its sequence only orders the publishes of one revision.
func OfGeneration(g *quoratev1.Generation) *quoratev1.Event {
	return &quoratev1.Event{
		Revision: g.GetRevision(), Sequence: uint32(g.GetNumber() % recalledSequence), ClusterTime: g.GetClusterTime(), WallTime: g.GetPublishedAt(),
		RequestId: g.GetPublishRequestId(), Actor: g.GetActor(), Generation: g.GetNumber(),
		Body: &quoratev1.Event_TopologyPublished{TopologyPublished: g},
	}
}

// PartitionsOf returns the partitions that a deed names.
func PartitionsOf(d *quoratev1.Deed) []string {
	if deeds[d.GetMethod()].of != ofPartitions {
		return nil
	}
	return strings.Split(d.GetObject(), ", ")
}

func placeOfDeed(d *quoratev1.Deed) (sets, servers []string) {
	switch deeds[d.GetMethod()].of {
	case ofSet:
		return []string{d.GetObject()}, nil
	case ofServer:
		return nil, []string{d.GetObject()}
	}
	return nil, nil
}

func (v *Line) tellDeed(d *quoratev1.Deed) {
	how, known := deeds[d.GetMethod()]
	// The trail has what was asked for before the free text.
	asked, free, _ := strings.Cut(d.GetDetail(), ": ")
	switch {
	case d == nil:
		v.Text = "an event of a later version"
		return
	case !known:
		how.words = d.GetMethod() + " OBJECT"
	case how.kind == "maintenance_changed":
		v.tellMaintenance(&quoratev1.Maintenance{Server: d.GetObject(), Active: asked == "on", Reason: free})
		return
	}
	if !strings.Contains(how.words, "PLACEMENT") {
		free = d.GetDetail()
	}
	v.Text = strings.Join(strings.Fields(strings.NewReplacer("OBJECT", d.GetObject(), "PLACEMENT", asked).Replace(how.words)), " ")
	v.Tone = Standby
	v.note(free)
	switch {
	case how.of == ofSet:
		v.Set = d.GetObject()
	case how.of == ofServer:
		v.Server = d.GetObject()
	case len(PartitionsOf(d)) == 1:
		v.Partition = d.GetObject()
	}
}
