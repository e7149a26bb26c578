package story

import (
	"fmt"

	quoratev1 "quorate/proto/quorate/v1"
)

func (v *Line) tellOrigin(c *quoratev1.OriginChange) {
	o := c.GetOrigin()
	v.Text, v.Tone = "origin "+o.GetId()+" "+c.GetChange(), Standby
	switch c.GetChange() {
	case "registered", "enabled":
		v.Tone = Good
	case "disabled", "unregistered":
		v.Tone = Off
	}
	v.note(fmt.Sprintf("%s at %s, priority %d, for the role %s", o.GetType(), o.GetPlace(), o.GetPriority(), o.GetRole()))
}

func (v *Line) tellPin(p *quoratev1.Pin) {
	v.Text, v.Tone = p.GetPath()+" pinned to "+Short(p.GetSha256()), Standby
	if p.GetSha256() == "" {
		v.Text, v.Tone = p.GetPath()+" is no longer pinned", Off
	}
}
