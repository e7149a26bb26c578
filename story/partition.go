package story

import (
	"fmt"
	"math/bits"

	quoratev1 "quorate/proto/quorate/v1"
)

// tellPartitions tells what became of partitions and instances.
func (v *Line) tellPartitions(e *quoratev1.Event) {
	switch body := e.GetBody().(type) {
	case *quoratev1.Event_PartitionsCreated:
		c := body.PartitionsCreated
		v.Tone, v.Text = Good, fmt.Sprintf("created at %s, epoch %d", c.GetPlacement(), c.GetEpoch())
		if ids := c.GetIds(); len(ids) == 1 {
			v.Partition = ids[0]
		} else {
			v.Text = Count(uint64(len(ids))) + " partitions " + v.Text
			v.note(named(ids))
		}
		v.note(c.GetNote())
	case *quoratev1.Event_PartitionChanged:
		v.tellTransition(body.PartitionChanged)
	case *quoratev1.Event_PartitionSettingsChanged:
		s := body.PartitionSettingsChanged
		v.Tone, v.Text = Standby, fmt.Sprintf("drain barrier %s, never below %s; early floor %s; gate leases of %s",
			Lasts(s.GetDrainBarrier().AsDuration()), Lasts(s.GetMinDrainBarrier().AsDuration()), Lasts(s.GetEarlyFloor().AsDuration()), Lasts(s.GetGateTtl().AsDuration()))
	case *quoratev1.Event_InstanceChanged:
		c := body.InstanceChanged
		v.Text = "instance " + c.GetInstance().GetId() + " " + c.GetChange()
		switch c.GetChange() {
		case "registered":
			v.Tone = Good
		case "left":
			v.Tone = Off
		default:
			v.Tone = Warn
		}
	}
}

func (v *Line) tellTransition(c *quoratev1.PartitionChange) {
	p, m := c.GetPartition(), c.GetPartition().GetMigration()
	v.Partition, v.Tone = p.GetId(), Standby
	switch c.GetTransition() {
	case quoratev1.PartitionTransition_PARTITION_TRANSITION_SET_PLACEMENT:
		v.Text = fmt.Sprintf("placed at %s, before at %s, epoch %d", p.GetPlacement(), p.GetPreviousPlacement(), p.GetEpoch())
	case quoratev1.PartitionTransition_PARTITION_TRANSITION_DELETE:
		v.Tone, v.Text = Off, fmt.Sprintf("deleted, was at %s, epoch %d", p.GetPlacement(), p.GetEpoch())
	case quoratev1.PartitionTransition_PARTITION_TRANSITION_BEGIN:
		v.Text = fmt.Sprintf("migration begun: %s → %s, epoch %d", m.GetFrom(), m.GetTo(), p.GetEpoch())
	case quoratev1.PartitionTransition_PARTITION_TRANSITION_CUTOVER:
		v.Tone, v.Text = Warn, fmt.Sprintf("cutover: nobody may write; %s → %s, epoch %d", m.GetFrom(), m.GetTo(), p.GetEpoch())
	case quoratev1.PartitionTransition_PARTITION_TRANSITION_COMPLETE:
		v.Tone, v.Text = Good, fmt.Sprintf("migration completed: at %s, epoch %d", p.GetPlacement(), p.GetEpoch())
		if c.GetEarly() {
			v.Notes = append(v.Notes, "before the barrier had passed: all instances had reported")
		}
	case quoratev1.PartitionTransition_PARTITION_TRANSITION_ABORT:
		v.Tone, v.Text = Off, fmt.Sprintf("migration to %s aborted: stays at %s, epoch %d", c.GetEnded().GetTo(), p.GetPlacement(), p.GetEpoch())
	case quoratev1.PartitionTransition_PARTITION_TRANSITION_REPORT:
		v.Tone, v.Text = Unknown, "copy "+Copied(m.GetCopy())
		if m.GetVerified() {
			v.Text += ", verified"
		}
		v.note(m.GetCopy().GetText())
	case quoratev1.PartitionTransition_PARTITION_TRANSITION_BARRIER_BEGUN:
		v.Text = "drain barrier of " + Lasts(m.GetDrainBarrier().AsDuration()) + " begun"
	case quoratev1.PartitionTransition_PARTITION_TRANSITION_BARRIER_PASSED:
		v.Tone, v.Text = Good, "drain barrier passed: the migration may be completed"
	}
	v.note(c.GetNote())
}

// Percent is the share of a copy that is done, empty where its size is not known.
func Percent(c *quoratev1.CopyProgress) string {
	total := c.GetTotal()
	if total == 0 {
		return ""
	}
	// Rounded down: what is not all is not 100 %.
	high, low := bits.Mul64(min(c.GetDone(), total), 100)
	percent, _ := bits.Div64(high, low, total)
	return fmt.Sprintf("%d %%", percent)
}

// Copied says how far a copy is.
func Copied(c *quoratev1.CopyProgress) string {
	switch {
	case c == nil:
		return "not reported"
	case c.GetTotal() == 0:
		return Count(c.GetDone())
	}
	return fmt.Sprintf("%s: %s of %s", Percent(c), Count(c.GetDone()), Count(c.GetTotal()))
}
