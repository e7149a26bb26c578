package fsm

import (
	"testing"
	"time"

	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// TestRepeatIsAnsweredBeforeTheVersionIsAskedFor has a voter that has not announced its version: the
// group takes no command that this member might not know, and still says of one that took effect
// that it did.
func TestRepeatIsAnsweredBeforeTheVersionIsAskedFor(t *testing.T) {
	create := func(request, partition string) *logv1.Command {
		return public(request, &logv1.Command{Body: &logv1.Command_CreatePartitions{
			CreatePartitions: &logv1.CreatePartitions{Placement: "a", Ids: []string{partition}},
		}})
	}
	s := New()
	apply(t, s, 0, sync("m1"), announce("m1", CommandVersion), create("done", "p1"))
	first := s.Revision()
	if got := s.Admit(create("new", "p2")); got != (Admission{Verdict: Accepted}) {
		t.Fatalf("the group takes no command: %v", got)
	}
	apply(t, s, 0, sync("m1", "m2"))
	s = s.View() // As the node asks it.
	if got := s.Admit(create("done", "p1")); got.Verdict != AnsweredBefore || RefusalOf(got.Outcome) != nil || got.Outcome.GetRevision() != first {
		t.Errorf("the repeat of what took effect is answered by %v", got)
	}
	someone := create("done", "p1")
	someone.Actor = &quoratev1.Actor{Name: "someone else"}
	for _, want := range []Verdict{WaitsForVersions, Refused} {
		for name, c := range map[string]*logv1.Command{
			"another": create("new", "p2"), "another under the same id": create("done", "p2"), "somebody else's id": someone,
		} {
			if got := s.Admit(c); got.Verdict != want || RefusalOf(got.Outcome).GetReason() != ReasonNotYetSupported {
				t.Errorf("%s is answered by %v, want verdict %d", name, got, want)
			}
		}
		apply(t, s, 0, announce("m2", 1))
	}
}

func TestViewAnswersRepeatsAsItsStateDoes(t *testing.T) {
	s := sample(t)
	view := s.View()
	for _, to := range []*State{s, view} {
		apply(t, to, time.Hour, begin("new", "m1"), begin("new", "m1"), begin("b1", "m1"), end("b2", "m1"))
		apply(t, to, time.Hour, begin("new", "m1"))
	}
	if err := view.Check(); err != nil || view.Digest() != s.Digest() {
		t.Errorf("the view has another digest, or is broken: %v", err)
	}
}
