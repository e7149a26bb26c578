package server

import (
	"testing"
	"time"

	"github.com/gopcua/opcua/ua"
)

// roster is a Judge that knows users by their names, and counts what it is asked.
type roster struct {
	roles map[string]Role
	asked int
}

func (r *roster) Application([]byte) ua.StatusCode { r.asked++; return ua.StatusOK }

func (r *roster) User(who Identity, _ string) (Role, bool) {
	r.asked++
	role, ok := r.roles[who.Name]
	return role, ok
}

func (r *roster) Absent(user, _ string) bool {
	_, ok := r.roles[user]
	return ok
}

// reviewBy holds a review of a rig, whose channels are none of a channel.Server.
func (r *rig) reviewBy(j Judge) Reviewed {
	r.v.cfg.Judge = func() Judge { return j }
	return r.v.review(func(func([]byte) ua.StatusCode) int { return 0 })
}

func TestAReviewLeavesNothingToTransfer(t *testing.T) {
	inBubble(t, Limits{}, func(t *testing.T, r *rig) {
		r.allAre("ada")
		open, left := r.subscribe().SubscriptionID, r.subscribe().SubscriptionID
		gone := r.other()
		gone.transfer(false, left)
		gone.call(&ua.CloseSessionRequest{})
		if done := r.reviewBy(&roster{roles: map[string]Role{"ada": RoleViewer}}); done != (Reviewed{}) {
			t.Fatalf("nothing has changed, and it did %+v", done)
		}
		if done := r.reviewBy(&roster{}); done != (Reviewed{Sessions: 1, Subscriptions: 1}) {
			t.Errorf("it did %+v", done)
		}
		wantFault(t, r.call(&ua.ReadRequest{}), ua.StatusBadSessionIDInvalid)
		for _, result := range r.other().transfer(false, open, left) {
			if result.StatusCode != ua.StatusBadSubscriptionIDInvalid {
				t.Errorf("a transfer: %v", result.StatusCode)
			}
		}
	})
}

func TestAReviewEndsShadows(t *testing.T) {
	for name, do := range map[string]func(a, b *twin, c *cable){
		"with their original": func(a, _ *twin, _ *cable) { a.reviewBy(&roster{}) },
		"at a server that is shut": func(a, _ *twin, _ *cable) {
			a.v.admission.status.Store(uint32(ua.StatusBadServerHalted))
			a.reviewBy(&roster{})
		},
		"whose server is gone": func(_, b *twin, c *cable) {
			c.silence()
			b.reviewBy(&roster{})
		},
	} {
		t.Run(name, func(t *testing.T) {
			inTwins(t, func(_ *testing.T, w *twins) {
				a, b, cable := w.pair(MirrorConfig{})
				a.watchTags(1, 10, both)
				pass(100 * time.Millisecond)
				b.reviewBy(&roster{roles: map[string]Role{a.v.sessions.find(a.auth).bound.Load().identity.Name: RoleViewer}})
				b.wantShadows(1)
				do(a, b, cable)
				pass(2 * granularity)
				b.wantShadows(0)
			})
		})
	}
}

func TestAReviewAsksOnceAboutTwoThousandSessions(t *testing.T) {
	const sessions = 2_000
	inBubble(t, Limits{MaxSessions: sessions + 1, MaxSessionsPerClient: sessions + 1}, func(t *testing.T, r *rig) {
		r.allAre("ada")
		for range sessions {
			r.v.sessions.find(r.other().auth).certificate = []byte("the same for all")
		}
		j := &roster{roles: map[string]Role{"ada": RoleOperator}}
		if done := r.reviewBy(j); done != (Reviewed{Roles: sessions + 1}) || j.asked != 2 {
			t.Errorf("it asked %d times, and did %+v", j.asked, done)
		}
	})
}

func TestALoginThatAReviewOvertakesIsJudgedToo(t *testing.T) {
	inBubble(t, Limits{}, func(t *testing.T, r *rig) {
		r.v.cfg.Authenticate = func(Credentials) (Identity, ua.StatusCode) {
			r.reviewBy(&roster{}) // She is removed just after her password was found right.
			return Identity{Name: "ada"}, ua.StatusOK
		}
		ch := &fakeChannel{}
		auth := r.create(ch)
		wantFault(t, r.ask(ch, auth, &ua.ActivateSessionRequest{}), ua.StatusBadUserAccessDenied)
		wantFault(t, r.ask(ch, auth, &ua.ReadRequest{}), ua.StatusBadSessionIDInvalid)
	})
}
