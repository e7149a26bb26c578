package redundancy

import (
	"time"

	"quorate/mutant"
)

// judgement is a level for each way in which the moment can matter, all made from one state and one serving lease. It is one value that is replaced as
// a whole: who reads a level reads the lease that it stands on with it.
type judgement struct {
	revision, version uint64 // of the state, and of what Manager itself knows
	inputs            Inputs
	lease             lease
	epoch             uint64
	hold              hold

	healthy     Level // while the Healthy part of the lease runs
	confirmed   Level // while the lease runs
	unconfirmed Level
	stale       Level
	diverged    Level
	wants, fit  bool // as in standing
}

// at returns the level at a moment of the manager's monotonic clock.
func (j *judgement) at(now time.Duration) Level {
	switch {
	case now < j.lease.healthy || mutant.ServingForEver && j.lease.healthy > 0:
		return j.healthy
	case now < j.lease.confirmed:
		return j.confirmed
	}
	return j.unconfirmed
}

// judge evaluates the inputs for each way in which the moment can matter. Their lease is that of its Healthy part.
func judge(in Inputs) judgement {
	evaluate := func(fault Fault, lease Lease) Level {
		in := in
		in.Lease = lease
		if in.Fault == NoFault {
			in.Fault = fault
		}
		return Evaluate(in)
	}
	j := judgement{
		inputs:      in,
		healthy:     evaluate(NoFault, in.Lease),
		confirmed:   evaluate(NoFault, Confirmed),
		unconfirmed: evaluate(NoFault, NoLease),
		stale:       evaluate(Stale, NoLease),
		diverged:    evaluate(Diverged, NoLease),
	}
	if in.Fault == Unanswered {
		in.Fault = NoFault // It is over with the answer.
	}
	right := StandIn
	if in.Role == Primary {
		right = Granted
	}
	best := evaluate(NoFault, right)
	j.wants = in.Set != "" && best.Value >= Healthy && (in.Role == Primary || in.Policies.StandIn != 0)
	j.fit = in.Set != "" && best.Band <= Isolated
	return j
}
