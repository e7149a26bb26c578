package fsm

import "google.golang.org/protobuf/reflect/protoreflect"

// leadersWord is what the leader adds to a gated command. It is in no fingerprint: it says what the
// leader has done, not what the client wants.
var leadersWord = fieldNames{"gates_closed"}

// deviations lists where the bytes of a message differ from the rules in canonical.go. Released
// digests and fingerprints depend on every row. A new message needs none; a field that is added to
// a released message has to be listed as later, or the frozen files no longer match.
var deviations = map[protoreflect.FullName]deviation{
	// The order of sets, servers, sources, origins and subtrees in a document says nothing.
	"quorate.v1.RedundantSet":    {sortedBy: "id", later: fieldNames{"sources", "address"}},
	"quorate.v1.Source":          {sortedBy: "id"},
	"quorate.v1.SourceOfMember":  {sortedBy: "member"},
	"quorate.v1.RedundantServer": {sortedBy: "member"},
	"quorate.v1.Origin":          {sortedBy: "id"},
	"quorate.v1.Subtree":         {sortedBy: "path"},

	"quorate.v1.Actor":      {later: fieldNames{"via"}},
	"quorate.v1.Topology":   {later: fieldNames{"origins", "subtrees"}},
	"quorate.v1.Generation": {later: fieldNames{"swapped_by"}},
	"quorate.v1.ApplyLease": {marks: fieldNames{"rollout"}},
	"quorate.v1.Serving":    {later: fieldNames{"lease_time", "farewell_hash"}},
	"quorate.v1.RedundancyPolicies": {later: fieldNames{
		"apply", "stand_in", "quorum_loss", "failover", "failover_after", "evict_clients", "hot_backups_healthy", "levels",
	}, latest: fieldNames{"lease_time"}},

	"quorate.log.v1.MemberRecord":     {bare: true},
	"quorate.log.v1.GroupRecord":      {bare: true},
	"quorate.log.v1.PartitionsRecord": {bare: true},
	"quorate.log.v1.Done":             {bare: true},
	"quorate.log.v1.PartitionsMade":   {bare: true},
	"quorate.log.v1.PartitionMoved":   {bare: true},

	// A request that is sent again has the same bytes, whoever sends it and when.
	"quorate.log.v1.Command": {bare: true, omitted: fieldNames{"request_id", "actor", "wall_time"}},

	"quorate.log.v1.PublishTopology":      {bare: true, trailing: fieldNames{"force_set", "force"}},
	"quorate.log.v1.RollbackTopology":     {bare: true},
	"quorate.log.v1.BeginLease":           {bare: true},
	"quorate.log.v1.EndLease":             {bare: true},
	"quorate.log.v1.SetMaintenance":       {bare: true},
	"quorate.log.v1.ResumeApply":          {bare: true},
	"quorate.log.v1.CreatePartitions":     {bare: true},
	"quorate.log.v1.SetPlacement":         {bare: true, omitted: leadersWord},
	"quorate.log.v1.DeletePartition":      {bare: true, omitted: leadersWord},
	"quorate.log.v1.BeginMigration":       {bare: true, omitted: leadersWord, first: fieldNames{"partition", "expected_epoch", "note"}},
	"quorate.log.v1.ReportMigration":      {bare: true},
	"quorate.log.v1.CutoverMigration":     {bare: true, omitted: leadersWord},
	"quorate.log.v1.CompleteMigration":    {bare: true, omitted: fieldNames{"gates_closed", "drained"}},
	"quorate.log.v1.AbortMigration":       {bare: true, omitted: leadersWord},
	"quorate.log.v1.SetPartitionSettings": {bare: true},
	"quorate.log.v1.RegisterInstance":     {bare: true},
	"quorate.log.v1.RemoveInstance":       {bare: true},
}
