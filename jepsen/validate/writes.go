package validate

import (
	"encoding/json"
	"fmt"

	"quorate/jepsen/history"
)

// EnoughHandOvers is how often the writing member has to change for a run to show anything.
const EnoughHandOvers = 2

// writes judges what the register saw. A member writes over a new connection each time that it gets
// the right, so a connection that writes again after another member has is that of a former holder.
func writes() check {
	return check{
		name: "writes", claim: "No write of a former holder of the right lands after the next one's first, and none lands twice.",
		needs: []string{"write"},
		judge: func(r *record, v *Verdict) {
			landed := r.landings(v)
			forwarded := false
			for _, op := range r.Of("write") {
				var value uint64
				if err := json.Unmarshal(op.Input, &value); err != nil {
					v.problem(op.Call, op.Return, []int{op.ID}, "operation %d can't be read: %v", op.ID, err)
					continue
				}
				v.Checked++
				m, there := landed[value]
				delete(landed, value)
				switch {
				case op.Outcome == history.OK && (!there || m.At < op.Call || m.At > op.Return):
					v.problem(op.Call, op.Return, []int{op.ID}, "%s said Good to the write of %d, which had not landed", op.Member, value)
				case op.Outcome == history.Failed && there:
					v.problem(op.Call, m.At, []int{op.ID}, "the write of %d landed, though %s said %s", value, op.Member, op.Error)
				}
				forwarded = forwarded || there && m.Member != op.Member
			}
			for _, value := range sorted(landed) {
				v.problem(landed[value].At, 0, nil, "%d landed, which nobody wrote", value)
			}
			if !forwarded {
				v.Undecided = append(v.Undecided, "no write was passed on to another member")
			}
		},
	}
}

// landings checks the order in which writes took effect, and returns them by their values.
func (r *record) landings(v *Verdict) map[uint64]history.Mark {
	landed := map[uint64]history.Mark{}
	// turns has the number of hand-overs before the last write of each connection.
	turns, handOvers := map[string]int{}, 0
	var last, other history.Mark // the last write, and the last of another member than that
	for _, m := range r.Marks {
		if m.Kind != "landed" {
			continue
		}
		var value uint64
		if err := json.Unmarshal(m.Data, &value); err != nil {
			v.problem(m.At, m.At, nil, "the write at %v can't be read: %v", m.At, err)
			continue
		}
		v.Checked++
		if first, again := landed[value]; again {
			v.problem(first.At, m.At, nil, "%d landed twice, from %s and from %s", value, first.Member, m.Member)
		}
		if last.Member != "" && last.Member != m.Member {
			handOvers, other = handOvers+1, last
		}
		if turn, known := turns[m.Text]; known && turn != handOvers {
			v.problem(other.At, m.At, nil, "%d landed at %v from %s (%s), after %s had written in its place at %v",
				value, m.At, m.Member, m.Text, other.Member, other.At)
		}
		landed[value], turns[m.Text], last = m, handOvers, m
	}
	if handOvers < EnoughHandOvers {
		v.Undecided = append(v.Undecided, fmt.Sprintf("the writing member changed %d times, fewer than %d", handOvers, EnoughHandOvers))
	}
	return landed
}
