package story

import (
	"fmt"

	quoratev1 "quorate/proto/quorate/v1"
)

func (v *Line) tellAccess(c *quoratev1.AccessChange) {
	v.Text = fmt.Sprintf("access of %s %s %s", c.GetSubject().GetKind(), c.GetSubject().GetValue(), c.GetChange())
	if c.GetChange() == "revoked" && c.GetReason() != "" {
		v.Text += ": " + c.GetReason()
	}
}

func (v *Line) tellTrust(c *quoratev1.TrustChange) {
	if l := c.GetLogin(); l != nil {
		v.Text = fmt.Sprintf("login of user %s (%s) %s", l.GetName(), l.GetRole(), c.GetChange())
		return
	}
	v.Text = fmt.Sprintf("%s %s for %s %s", c.GetKind(), Short(c.GetItem().GetFingerprint()), c.GetItem().GetStore(), c.GetChange())
}
