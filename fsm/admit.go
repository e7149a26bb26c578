package fsm

import logv1 "quorate/proto/quorate/log/v1"

// Verdict says what is to be done with a command before it enters the log.
type Verdict int

const (
	// Accepted commands may be proposed.
	Accepted Verdict = iota
	// WaitsForGates may be proposed once no gate lease stands against Admission.Gate, with the
	// leader's word for that (GatesClosed).
	WaitsForGates
	// AnsweredBefore can't be proposed now, but took its place in the log earlier: a repeat of a
	// command that took effect must not be told that it did not.
	AnsweredBefore
	// Refused can't be proposed: it has no known body, or some member can't apply it, and a member
	// that meets a command that it does not know has to stop.
	Refused
	// WaitsForVersions is Refused, but only until the voters of a new group have announced which
	// commands they can apply.
	WaitsForVersions
)

// Admission is the one look at a command before it is proposed.
type Admission struct {
	Verdict Verdict
	// Outcome is the answer of a command that can't be proposed, and nil for the others.
	Outcome *logv1.Outcome
	// Gate is the partition of a command that waits for gates.
	Gate string
}

// Admit says whether a command may be proposed in this state.
func (s *State) Admit(c *logv1.Command) Admission {
	info, known := describe(c)
	if !known {
		return Admission{Verdict: Refused, Outcome: s.answer(nil,
			refuse(logv1.Kind_KIND_UNSUPPORTED, ReasonNotYetSupported, "", "the command has no body that this version knows"))}
	}
	needs, has := info.since, s.CommandVersion()
	if info.version != nil {
		needs = info.version(c)
	}
	if needs <= has {
		if !info.gated {
			return Admission{}
		}
		partition, _ := gate(c)
		return Admission{Verdict: WaitsForGates, Gate: partition}
	}
	if info.public {
		before, ok := s.requests.find(requestKey(c.GetActor().GetName(), c.GetRequestId()), s.clock.now)
		if ok && before.fingerprint == new(canonical).fingerprint(c) {
			return Admission{Verdict: AnsweredBefore, Outcome: s.recall(before)}
		}
	}
	refused := Admission{Verdict: Refused, Outcome: s.answer(nil, refuse(logv1.Kind_KIND_UNSUPPORTED, ReasonNotYetSupported, "",
		"this %s needs command version %d, and some member has only %d: upgrade it first", info.field.Name(), needs, has))}
	if s.Unannounced() {
		refused.Verdict = WaitsForVersions
	}
	return refused
}

// Disown removes from an entry what only the leader of the term in which it was formed could know:
// its reading of cluster time, and its words in commands. It is for entries that were appended in
// another term than that.
func Disown(e *logv1.Entry) {
	e.Clock, e.LeaderApplied = 0, 0
	for _, c := range e.GetCommands() {
		if info, ok := describe(c); ok && info.disown != nil {
			info.disown(c)
		}
	}
}
