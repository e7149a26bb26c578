// Package advice says what is wrong with a group, which server clients should use, and what to do
// next. The page, `quorate status` and alarms all take their words from here.
//
// It is pure: it knows one overview and the time, and asks nobody. [Troubles] is the whole list,
// [Brief] makes it short enough for people, and [Verdicts] has one sentence for each set.
package advice

import (
	"cmp"
	"slices"
	"time"

	quoratev1 "quorate/proto/quorate/v1"
)

// Healthy is the least ServiceLevel of the Healthy range (OPC 10000-4 §6.6.2.4.2).
const Healthy = 200

// Severity is how bad something is. A greater one is worse.
type Severity int

// The severities.
const (
	// Fine: nothing is wrong. Only a verdict is so.
	Fine Severity = iota
	// Notice: somebody meant it, or it passes by itself.
	Notice
	// Warning: clients are served, but somebody has to act.
	Warning
	// Critical: clients are not served as they should be, or nothing can be changed.
	Critical
)

func (s Severity) String() string { return [...]string{"fine", "notice", "warning", "critical"}[s] }

// MarshalText writes the word, not the number.
func (s Severity) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// Kind is what sort of trouble something is. Programs and rules go by these names, so they stay.
type Kind string

// The kinds of trouble.
const (
	NoLeader          Kind = "no-leader"
	NobodyHealthy     Kind = "nobody-healthy"
	MemberSilent      Kind = "member-silent"
	MemberRefused     Kind = "member-refused"
	MemberWaits       Kind = "member-waits"
	MemberDiverged    Kind = "member-diverged"
	QuorumAtRisk      Kind = "quorum-at-risk"
	ServerDegraded    Kind = "server-degraded"
	ServerRecovering  Kind = "server-recovering"
	ServerMaintenance Kind = "server-maintenance"
	RolloutStopped    Kind = "rollout-stopped"
	RolloutWaits      Kind = "rollout-waits"
	CertificateEnds   Kind = "certificate-ends"
	SourceLost        Kind = "source-lost"
	AdapterDown       Kind = "adapter-down"
	OriginDown        Kind = "origin-down"
	MigrationStuck    Kind = "migration-stuck"
)

// Kinds are all kinds. Of troubles that are equally bad, that of the earlier kind comes first.
var Kinds = []Kind{
	NoLeader, NobodyHealthy, MemberRefused, MemberWaits, MemberDiverged, MemberSilent, SourceLost, RolloutStopped, MigrationStuck, ServerDegraded,
	CertificateEnds, RolloutWaits, AdapterDown, OriginDown, ServerMaintenance, ServerRecovering, QuorumAtRisk,
}

// Trouble is one thing that is wrong now.
type Trouble struct {
	// Key is the same for as long as the trouble lasts, whichever member is asked: "member-silent/m2".
	Key  string `json:"key"`
	Kind Kind   `json:"kind"`
	// Severity is at least that of what follows from it.
	Severity Severity `json:"severity"`
	// Set and Server are those that it is about, if any. Server may be a member in no set.
	Set    string `json:"set,omitempty"`
	Server string `json:"server,omitempty"`
	// Subject is the id of what it is about: a member, set, source, adapter, origin or partition.
	Subject string `json:"subject,omitempty"`
	// Title is a few words without a full stop, and Text whole sentences. Both may hold what somebody typed.
	Title string `json:"title"`
	Text  string `json:"text"`
	// Since is when it began; zero if that is not known.
	Since time.Time `json:"since,omitzero"`
	// Cause is the key of the trouble from which this one merely follows. That one has no cause itself.
	Cause string `json:"cause,omitempty"`
	// Wait is what comes by itself, if anything.
	Wait Wait `json:"wait,omitzero"`
	// Next is what to do, the most useful first.
	Next []Step `json:"next,omitempty"`
}

// Wait is something that is expected at a time.
type Wait struct {
	// What is a sentence that the time completes: "m1 is fit again".
	What string `json:"what"`
	// Until is zero where a countdown has no known end.
	Until time.Time `json:"until,omitzero"`
	// Countdown says that it is near enough to be told as "in 42 s", and not as a time of day.
	Countdown bool `json:"countdown,omitempty"`
}

// Step is something that a person can do.
type Step struct {
	// Text is whole sentences, with how long it takes where that is known.
	Text string `json:"text"`
	// Command does it in a shell; empty if none does. Words in capitals are to be filled in.
	Command string `json:"command,omitempty"`
	// Action is the button that does it on the page, for Set and Server or for Partition; empty if none does.
	Action    Action `json:"action,omitempty"`
	Set       string `json:"set,omitempty"`
	Server    string `json:"server,omitempty"`
	Partition string `json:"partition,omitempty"`
}

// Action names a change that the page can make.
type Action string

// The actions.
const (
	// Swap makes Server the Primary of Set.
	Swap           Action = "swap"
	Resume         Action = "resume"
	Rollback       Action = "rollback"
	EditSet        Action = "edit-set"
	EndMaintenance Action = "end-maintenance"
	Complete       Action = "complete"
	Abort          Action = "abort"
)

// Troubles returns all that is wrong by an overview that was read at that time, the worst first. What
// follows from a trouble comes right after it.
func Troubles(o *quoratev1.GetOverviewResponse, now time.Time) []Trouble {
	if o == nil {
		return nil
	}
	g := newGroup(o, now)
	return arrange(slices.Concat(g.leaderTroubles(), g.memberTroubles(), g.certificateTroubles(), g.setTroubles(), g.rolloutTroubles(),
		g.adapterTroubles(), g.originTroubles(), g.migrationTroubles()))
}

func key(kind Kind, subject string) string { return string(kind) + "/" + subject }

// arrange leads each trouble back to its first cause, and sorts.
func arrange(all []Trouble) []Trouble {
	byKey := make(map[string]*Trouble, len(all))
	for i := range all {
		t := &all[i]
		t.Key = cmp.Or(t.Key, key(t.Kind, t.Subject))
		byKey[t.Key] = t
	}
	roots := make(map[string]*Trouble, len(all))
	for i := range all {
		root := &all[i]
		// No kind follows from itself, so no chain is longer.
		for range Kinds {
			root = cmp.Or(byKey[root.Cause], root)
		}
		roots[all[i].Key] = root
	}
	for i := range all {
		t, root := &all[i], roots[all[i].Key]
		if t.Cause = ""; root != t {
			t.Cause, root.Severity = root.Key, max(root.Severity, t.Severity)
		}
	}
	sorted := slices.Clone(all)
	slices.SortStableFunc(sorted, func(a, b Trouble) int {
		// A cause has the empty Cause, which is the least.
		return cmp.Or(worse(roots[a.Key], roots[b.Key]), cmp.Compare(a.Cause, b.Cause), worse(&a, &b))
	})
	return sorted
}

func worse(a, b *Trouble) int {
	return cmp.Or(cmp.Compare(b.Severity, a.Severity), cmp.Compare(slices.Index(Kinds, a.Kind), slices.Index(Kinds, b.Kind)), cmp.Compare(a.Key, b.Key))
}
