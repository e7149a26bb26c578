package fsm

import (
	"fmt"

	"google.golang.org/protobuf/types/known/timestamppb"

	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// application is one command on its way into the state.
type application struct {
	*State
	command     *logv1.Command
	events      []*quoratev1.Event
	scratch     canonical
	deviceEdits deviceEdits
	// audits says that every member keeps the audit trail, as the entry begins.
	audits bool
}

// ApplyEntry applies one entry of the Raft log: its stamp, then each command in order. There is one outcome for each
// command. An entry that was applied before (index ≤ Revision) does nothing and has no outcomes, because a snapshot may
// overlap the log. An error means corruption or an unknown command: nothing was changed, and the process must stop.
func (s *State) ApplyEntry(index uint64, e *logv1.Entry) (outcomes []*logv1.Outcome, events []*quoratev1.Event, err error) {
	if index <= s.clock.revision {
		return nil, nil, nil
	}
	infos := make([]*command, len(e.GetCommands()))
	for i, c := range e.GetCommands() {
		var ok bool
		if infos[i], ok = describe(c); !ok {
			return nil, nil, fmt.Errorf("entry %d, command %d: %w", index, i, ErrUnknownCommand)
		}
	}
	if err := s.clock.stamp(e.GetClock()); err != nil {
		return nil, nil, fmt.Errorf("entry %d: %w", index, err)
	}
	s.clock.revision = index
	a := application{State: s}
	for i := range resources {
		if stamped := resources[i].stamped; stamped != nil {
			stamped(&a, e.GetLeaderApplied())
		}
	}
	outcomes = make([]*logv1.Outcome, len(e.GetCommands()))
	for i, c := range e.GetCommands() {
		a.command = c
		outcomes[i] = a.apply(infos[i])
	}
	for i := range resources {
		if applied := resources[i].applied; applied != nil {
			applied(&a)
		}
	}
	return outcomes, a.events, nil
}

// apply answers one command: from memory if it was answered before, else by applying it.
func (a *application) apply(info *command) *logv1.Outcome {
	if r := a.checkEnvelope(info); r != nil {
		return a.audited(info, a.answer(nil, r))
	}
	if !info.public {
		return a.audited(info, a.answer(info.apply(a, info.body(a.command))))
	}
	key, print := requestKey(a.command.GetActor().GetName(), a.command.GetRequestId()), a.scratch.fingerprint(a.command)
	if before, ok := a.requests.find(key, a.clock.now); ok {
		if before.fingerprint != print {
			return a.audited(info, a.answer(nil, invalid(ReasonRequestIDReused, "request_id",
				"request id %s was used for another command", quote(a.command.GetRequestId()))))
		}
		return a.recall(before)
	}
	if r := checkGates(a.command); r != nil {
		return a.answer(nil, r)
	}
	o := a.answer(info.apply(a, info.body(a.command)))
	a.requests.remember(key, print, o)
	return a.audited(info, o)
}

// pulse does what is due at the current cluster time.
func (a *application) pulse(*logv1.Pulse) (*logv1.Outcome, *Refusal) {
	for i := range resources {
		if pulse := resources[i].pulse; pulse != nil {
			pulse(a)
		}
	}
	return done(), nil
}

// checkEnvelope checks what surrounds the body. That a request id is printable ASCII is not checked here but where requests
// come in, by the rules of their messages: every member must judge an entry as all others did when it was new, so that a
// log which holds another id has to replay as it was applied. A rule here would need a command version of its own.
func (a *application) checkEnvelope(info *command) *Refusal {
	c := a.command
	if info.public && c.GetRequestId() == "" {
		return invalid(ReasonRequestIDRequired, "request_id", "a request id is required: without it a repeated command would be applied twice")
	}
	return firstRefusal(
		checkText("request_id", c.GetRequestId(), MaxRequestIDBytes),
		checkText("actor.name", c.GetActor().GetName(), MaxTextBytes),
		checkText("actor.role", c.GetActor().GetRole(), MaxTextBytes),
		checkText("actor.address", c.GetActor().GetAddress(), MaxAddressBytes),
		checkText("actor.via", c.GetActor().GetVia(), MaxIDBytes),
	)
}

// actor returns a copy of the command's actor. State keeps copies, so that it never shares memory with the log, nor keeps
// fields that this version does not know and therefore has in no digest.
func (a *application) actor() *quoratev1.Actor {
	from := a.command.GetActor()
	if from == nil {
		return nil
	}
	return &quoratev1.Actor{Name: from.GetName(), Role: from.GetRole(), Address: from.GetAddress(), Via: from.GetVia()}
}

// wallTime returns a copy of the command's wall time, nil if it is none: it is for people, so a wrong one is no reason
// to refuse the command.
func (a *application) wallTime() *timestamppb.Timestamp {
	if t := a.command.GetWallTime(); t.IsValid() {
		return copyTime(t)
	}
	return nil
}

func copyTime(t *timestamppb.Timestamp) *timestamppb.Timestamp {
	if t == nil {
		return nil
	}
	return &timestamppb.Timestamp{Seconds: t.GetSeconds(), Nanos: t.GetNanos()}
}
