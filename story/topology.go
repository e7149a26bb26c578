package story

import (
	"fmt"
	"strings"

	quoratev1 "quorate/proto/quorate/v1"
)

func (v *Line) tellPublished(g *quoratev1.Generation) {
	v.Tone, v.Text = Standby, fmt.Sprintf("generation %d published, digest %s", g.GetNumber(), Short(g.GetDigest()))
	if g.GetRollbackOf() != 0 {
		v.Text += fmt.Sprintf(", a rollback to generation %d", g.GetRollbackOf())
	}
	if g.GetSwappedBy() != "" {
		v.Text += ", roles swapped by " + g.GetSwappedBy()
	}
	var sets []string
	for _, set := range g.GetTopology().GetSets() {
		sets = append(sets, set.GetId())
	}
	v.Set = strings.Join(sets, ", ")
}
