package server

import (
	"testing"
	"time"

	"github.com/gopcua/opcua/ua"
)

// vanish ends the connection of a client that does not close its session.
func (o *other) vanish() {
	o.ch.Close(ua.StatusOK)
	o.v.closed(o.ch)
	o.after(time.Millisecond)
}

func TestVanishedSessionsMakeRoom(t *testing.T) {
	for _, limits := range []Limits{{MaxSessionsPerClient: 5}, {MaxSessions: 5}} {
		inBubble(t, limits, func(t *testing.T, r *rig) {
			there := func(o *other) bool { return r.v.sessions.find(o.auth) != nil }
			subscribed, back := r.other(), r.other()
			want[*ua.CreateSubscriptionResponse](t, subscribed.call(&ua.CreateSubscriptionRequest{RequestedPublishingInterval: 100}))
			subscribed.vanish()
			back.vanish()
			want[*ua.ActivateSessionResponse](t, r.ask(&fakeChannel{}, back.auth, &ua.ActivateSessionRequest{}))
			r.after(time.Millisecond)
			older := r.other()
			older.vanish()
			newer := r.other()
			newer.vanish()

			r.other()
			if there(older) || !there(newer) {
				t.Errorf("the older is there: %t, the newer: %t", there(older), there(newer))
			}
			r.other()
			wantFault(t, r.call(&ua.CreateSessionRequest{}), ua.StatusBadTooManySessions)
			r.after(4 * time.Second) // The subscription's lifetime ends.
			r.other()
			if there(subscribed) || !there(back) {
				t.Errorf("that which had a subscription is there: %t, that which came back: %t", there(subscribed), there(back))
			}
		})
	}
}

// TestSparePlacesStayWithTheExempt has others come while a probe is between CreateSession and
// ActivateSession, and after it has lost its connection.
func TestSparePlacesStayWithTheExempt(t *testing.T) {
	probe := func() ua.Request {
		return &ua.CreateSessionRequest{ClientDescription: &ua.ApplicationDescription{ApplicationURI: peerURI}}
	}
	for _, limits := range []Limits{{MaxSessionsPerClient: 2}, {MaxSessions: 2}} {
		inBubble(t, limits, func(t *testing.T, r *rig) {
			exemptPeer(&r.v.cfg)
			r.v.cfg.Spare = 1
			ordinary := r.other()
			for range 3 {
				o := &other{rig: r, ch: &fakeChannel{}}
				o.auth = want[*ua.CreateSessionResponse](t, o.call(probe())).AuthenticationToken
				wantFault(t, r.call(&ua.CreateSessionRequest{}), ua.StatusBadTooManySessions)
				want[*ua.ActivateSessionResponse](t, o.call(&ua.ActivateSessionRequest{}))
				o.vanish()
				wantFault(t, r.call(&ua.CreateSessionRequest{}), ua.StatusBadTooManySessions)
			}
			// What the exempt hold beyond their own places is anybody's.
			want[*ua.CloseSessionResponse](t, ordinary.call(&ua.CloseSessionRequest{}))
			want[*ua.CreateSessionResponse](t, r.call(probe()))
			r.other()
		})
	}
}
