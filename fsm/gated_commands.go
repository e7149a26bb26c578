package fsm

import (
	"google.golang.org/protobuf/proto"

	logv1 "quorate/proto/quorate/log/v1"
)

// gatedCommand registers a command that makes what holders of gate leases know of a partition wrong.
func gatedCommand[M proto.Message](apply func(*application, M) (*logv1.Outcome, *Refusal)) command {
	c := publicCommand(partitionVersion, apply).disownedBy(func(c *logv1.Command) { GatesClosed(c, false) })
	c.gated = true
	return c
}

// GatesClosed puts the leader's word into a command, which must wait for gates: no instance answers for its partition from memory, and none will before the
// fate of the command is known. With false it is taken back, as from an entry that was appended under another leadership than the one that gave it.
func GatesClosed(c *logv1.Command, word bool) {
	if _, closed := gate(c); closed != nil {
		*closed = word
	}
	if b := c.GetCompleteMigration(); b != nil && !word {
		b.Drained = false
	}
}

// gate returns the partition of a gated command and where it has the leader's word.
func gate(c *logv1.Command) (partition string, closed *bool) {
	switch b := c.GetBody().(type) {
	case *logv1.Command_SetPlacement:
		return b.SetPlacement.GetPartition(), &b.SetPlacement.GatesClosed
	case *logv1.Command_DeletePartition:
		return b.DeletePartition.GetPartition(), &b.DeletePartition.GatesClosed
	case *logv1.Command_BeginMigration:
		return b.BeginMigration.GetPartition(), &b.BeginMigration.GatesClosed
	case *logv1.Command_CutoverMigration:
		return b.CutoverMigration.GetPartition(), &b.CutoverMigration.GatesClosed
	case *logv1.Command_CompleteMigration:
		return b.CompleteMigration.GetPartition(), &b.CompleteMigration.GatesClosed
	case *logv1.Command_AbortMigration:
		return b.AbortMigration.GetPartition(), &b.AbortMigration.GatesClosed
	}
	return "", nil
}

// checkGates refuses a gated command without the leader's word. That is never remembered as its answer, since the node proposes it again.
func checkGates(c *logv1.Command) *Refusal {
	if partition, closed := gate(c); closed != nil && !*closed {
		return refuse(logv1.Kind_KIND_UNAVAILABLE, ReasonGatesNotClosed, "",
			"the leadership changed while the gates of partition %s were closed; nothing was changed", quote(partition))
	}
	return nil
}
