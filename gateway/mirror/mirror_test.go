package mirror

import (
	"net"
	"testing"
	"time"

	quoratev1 "quorate/proto/quorate/v1"
)

func TestTheWaitGoesByTheAddressAndTheLease(t *testing.T) {
	set, left := &quoratev1.RedundantSet{Address: &quoratev1.SetAddress{Ip: "192.0.2.50/24"}}, time.Duration(0)
	c := &Carrier{cfg: Config{
		Set:       func() *quoratev1.RedundantSet { return set },
		LeaseTime: func(*quoratev1.RedundantSet) time.Duration { return 2500 * time.Millisecond },
		Left:      func() time.Duration { return left },
	}}
	for ip, want := range map[string]time.Duration{"192.0.2.50": 3 * time.Second, "::ffff:192.0.2.50": 3 * time.Second, "192.0.2.1": 0} {
		if got := c.patience(&net.TCPAddr{IP: net.ParseIP(ip)}); got != want {
			t.Errorf("a client of %s waits %v, want %v", ip, got, want)
		}
	}
	if c.reached(time.Hour) {
		t.Error("a member without the lease counts as reached")
	}
	if left = 2 * time.Second; c.reached(400*time.Millisecond) || !c.reached(600*time.Millisecond) {
		t.Error("a lease was renewed 500 ms ago, and that is not seen")
	}
}
