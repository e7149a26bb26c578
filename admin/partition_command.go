package admin

import (
	"fmt"

	quoratev1 "quorate/proto/quorate/v1"
)

// copyParam is the command that copies a partition's data. The page only writes it into a command line: to run it would give whoever may begin a
// migration a shell on every member.
const copyParam = "copy"

// beginCommand does what a draft says: with a copy command the whole migration, and without one its first step.
func beginCommand(a arguments, epoch uint64) string {
	words := []string{"partition", "begin", a["partition"], "--to", a["to"]}
	if hook := a[copyParam]; hook != "" {
		words[1] = "migrate"
		words = append(words, "--copy-hook", hook)
	}
	// The draft was checked.
	if barrier, _ := duration("barrier", a["barrier"]); barrier != nil {
		words = append(words, "--drain-barrier", barrier.AsDuration().String())
	}
	for _, server := range servers(a) {
		words = append(words, "--server", server)
	}
	if a["verify"] != "" {
		words = append(words, "--require-verification")
	}
	if a["early"] != "" {
		words = append(words, "--early")
	}
	return commandLine(append(words, "--expect-epoch", fmt.Sprint(epoch))...)
}

// resumeView is how a migration that has begun is carried to its end.
type resumeView struct {
	Action, Copy, Command string
	// Unverified says that the command will wait until somebody has verified the copy.
	Unverified bool
}

// resume is nil where nothing migrates, or whoever asks may not go on with it.
func (r *partitionReader) resume(p partitionView) *resumeView {
	if p.Moving == nil || p.Moving.Next == nil {
		return nil
	}
	v := &resumeView{Action: p.Path, Copy: r.arguments[copyParam], Unverified: p.Moving.GetVerificationRequired() && !p.Moving.GetVerified()}
	words := []string{"partition", "migrate", p.GetId(), "--to", p.Moving.GetTo()}
	if v.Copy != "" {
		words = append(words, "--copy-hook", v.Copy)
	}
	v.Command = commandLine(append(words, "--resume")...)
	return v
}

func settingsCommand(s *quoratev1.PartitionSettings) string {
	return commandLine("partition", "settings", "set",
		"--drain-barrier", s.GetDrainBarrier().AsDuration().String(), "--min-drain-barrier", s.GetMinDrainBarrier().AsDuration().String(),
		"--early-floor", s.GetEarlyFloor().AsDuration().String(), "--gate-ttl", s.GetGateTtl().AsDuration().String())
}
