package alarms

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"quorate/advice"
	"quorate/devgroup"
	"quorate/fsm"
	"quorate/testkit"
)

func TestMain(m *testing.M) { os.Exit(devgroup.RunTests(m)) }

// inPlant runs a test in virtual time, which begins at midnight UTC.
func inPlant(t *testing.T, configure func(*Config), test func(*testing.T, *plant)) {
	testkit.Bubble(t, func(t *testing.T) { test(t, newPlant(t, configure)) })
}

func hangs(ctx context.Context, _ Message) error { <-ctx.Done(); return ctx.Err() }

func refuses(context.Context, Message) error { return errors.New("it is\r\nfull") }

func TestNewLeadersNeitherRepeatNorForget(t *testing.T) {
	inPlant(t, nil, func(t *testing.T, p *plant) {
		p.kill("m5")
		pass(DefaultAfter - time.Second)
		p.start("m5")
		before := p.now().Revision()
		pass(10 * time.Minute)
		if p.chat.wants(t); p.now().Revision() != before {
			t.Fatal("a trouble that passed, or none, wrote to the log")
		}

		p.kill("m5")
		pass(DefaultAfter + 3*time.Second)
		raised := p.chat.wants(t, "raised warning member-silent/m5 by m1")[0]
		p.elect("m2")
		pass(10 * time.Minute)
		p.chat.wants(t)

		// It is back for a moment, which is no all-clear.
		p.start("m5")
		pass(20 * time.Second)
		p.kill("m5")
		pass(10 * time.Minute)
		p.chat.wants(t)

		p.start("m5")
		p.elect("m3")
		pass(33 * time.Second)
		if cleared := p.chat.wants(t, "cleared warning member-silent/m5 by m3")[0]; cleared.Alarm != raised.Alarm || cleared.ID == raised.ID {
			t.Errorf("the all-clear of %s (%s) is %s (%s)", raised.Alarm, raised.ID, cleared.Alarm, cleared.ID)
		}
		p.elect("m1")
		pass(10 * time.Minute)
		p.chat.wants(t)
		p.wantsDeliveries("chat clear-sent, mail clear-sent")
	})
}

func TestWhatALeaderSentAndDidNotRecordComesAgainUnderItsID(t *testing.T) {
	inPlant(t, nil, func(t *testing.T, p *plant) {
		p.chat.answers(hangs)
		p.kill("m5")
		pass(DefaultAfter + 3*time.Second)
		first := p.chat.wants(t, "raised warning member-silent/m5 by m1")[0]
		p.mail.wants(t, "raised warning member-silent/m5 by m1")
		p.chat.answers(nil)
		p.elect("m2")
		pass(time.Hour)
		if again := p.chat.wants(t, "raised warning member-silent/m5 by m2")[0]; again.ID != first.ID {
			t.Errorf("%s came again as %s", first.ID, again.ID)
		}
		p.mail.wants(t)
	})
}

func TestOneCauseIsOneAlarm(t *testing.T) {
	inPlant(t, nil, func(t *testing.T, p *plant) {
		p.kill("m4")
		pass(DefaultCriticalAfter + 3*time.Second)
		if m := p.chat.wants(t, "raised critical member-silent/m4 by m1")[0]; !strings.Contains(m.Text, "Nobody is Healthy") || len(m.Next) == 0 {
			t.Errorf("it does not say what follows, or what to do:\n%s", m.Text)
		}
		pass(time.Hour)
		p.chat.wants(t)
	})
}

func TestFailuresAreShownAndTriedAgain(t *testing.T) {
	inPlant(t, nil, func(t *testing.T, p *plant) {
		p.chat.answers(refuses)
		p.kill("m5")
		pass(time.Hour)
		p.wantsDeliveries("chat due it is full, mail sent")
		if n := len(p.chat.take()); n < 25 || n > 40 {
			t.Errorf("%d attempts in an hour, want one in %v after a few quick ones", n, maxRetry)
		}
		p.chat.answers(nil)
		pass(maxRetry + time.Second)
		p.chat.wants(t, "raised warning member-silent/m5 by m1")
		p.wantsDeliveries("chat sent, mail sent")

		p.chat.answers(refuses)
		p.start("m5")
		pass(giveUpAfter + time.Minute)
		p.wantsDeliveries("chat dropped it is full, mail clear-sent")
	})
}

func TestAMessageThatIsAlwaysRefusedKeepsNoOtherBack(t *testing.T) {
	inPlant(t, nil, func(t *testing.T, p *plant) {
		p.chat.answers(func(ctx context.Context, m Message) error {
			if m.Server == "m5" {
				return refuses(ctx, m)
			}
			return nil
		})
		p.kill("m5")
		pass(10 * time.Minute)
		p.kill("m3")
		pass(10 * time.Minute)
		p.wantsDeliveries("chat sent, mail sent")
	})
}

func TestALeaderThatLacksAReceiverSaysSo(t *testing.T) {
	inPlant(t, func(c *Config) {
		if c.Member == "m2" {
			c.Receivers = nil
		}
	}, func(t *testing.T, p *plant) {
		p.kill("m5")
		pass(5 * time.Minute)
		p.elect("m2")
		p.start("m5")
		pass(time.Minute)
		p.wantsDeliveries("chat clear-due alarms.receivers of m2 has no chat, mail clear-due alarms.receivers of m2 has no mail")
		p.elect("m3")
		pass(time.Minute)
		p.wantsDeliveries("chat clear-sent, mail clear-sent")
	})
}

func TestRulesChooseAndEscalate(t *testing.T) {
	inPlant(t, func(c *Config) {
		c.Rules = []Rule{
			{Kinds: []advice.Kind{advice.MemberSilent}, Sets: []string{"line-a"}, After: new(5 * time.Second), Receivers: []string{"chat"}},
			{Kinds: []advice.Kind{advice.NobodyHealthy}, After: new(10 * time.Minute), Receivers: []string{"mail"}},
		}
	}, func(t *testing.T, p *plant) {
		p.kill("m3", "m5")
		pass(time.Hour)
		p.chat.wants(t, "raised warning member-silent/m5 by m1")
		p.mail.wants(t)
		p.start("m5")
		pass(time.Minute)
		p.chat.take()
		p.kill("m4")
		pass(9 * time.Minute)
		first := p.chat.wants(t, "raised critical member-silent/m4 by m1")[0]
		p.mail.wants(t)
		pass(2 * time.Minute)
		if p.mail.wants(t, "raised critical member-silent/m4 by m1")[0].ID != first.ID {
			t.Error("the second rule made another alarm")
		}
		p.chat.wants(t)
	})
}

func TestQuietHours(t *testing.T) {
	berlin, err := time.LoadLocation("Europe/Berlin")
	must(t, err)
	inPlant(t, func(c *Config) {
		c.Quiet = QuietHours{From: 22 * time.Hour, To: 6 * time.Hour, Zone: berlin, CriticalPasses: true, Receivers: []string{"mail"}}
	}, func(t *testing.T, p *plant) {
		morning := time.Date(2000, 1, 1, 6, 0, 0, 0, berlin)
		p.kill("m5")
		pass(10 * time.Minute)
		p.wantsDeliveries("chat sent, mail held")
		p.start("m5")
		pass(10 * time.Minute)
		p.wantsDeliveries("chat clear-sent, mail dropped")

		p.kill("m4")
		pass(10 * time.Minute)
		p.start("m4")
		pass(10 * time.Minute)
		p.mail.wants(t, "raised critical member-silent/m4 by m1", "cleared critical member-silent/m4 by m1")

		p.kill("m3")
		pass(10 * time.Minute)
		p.elect("m2")
		pass(time.Until(morning) - time.Second)
		p.mail.wants(t)
		pass(3 * time.Second)
		p.mail.wants(t, "raised warning member-silent/m3 by m2")
	})
}

func TestNothingIsWrittenBeforeAllMembersKnowAlarms(t *testing.T) {
	inPlant(t, nil, func(t *testing.T, p *plant) {
		p.announce("m3", fsm.AlarmVersion-1)
		p.kill("m4")
		pass(time.Hour)
		p.chat.wants(t)
		p.announce("m3", fsm.AlarmVersion)
		pass(time.Minute)
		p.chat.wants(t, "raised critical member-silent/m4 by m1")
	})
}

func TestWithoutALeaderOneMemberSpeaksOnce(t *testing.T) {
	inPlant(t, nil, func(t *testing.T, p *plant) {
		p.elect("")
		pass(10 * time.Second)
		p.elect("m2")
		pass(time.Minute)
		p.chat.wants(t)

		p.kill("m1", "m2", "m4")
		pass(lostAfter + DefaultCriticalAfter + 3*time.Second)
		raised := p.chat.wants(t, "raised critical no-leader/ by m3")[0]
		pass(time.Hour)
		p.chat.wants(t)

		// Neither its death nor its restart is a reason to say it again.
		p.kill("m3")
		pass(time.Hour)
		p.start("m3")
		p.start("m1")
		pass(time.Hour)
		p.chat.wants(t)

		p.start("m2")
		p.start("m4")
		p.elect("m1")
		pass(time.Hour)
		if cleared := p.chat.wants(t, "cleared critical no-leader/ by m3")[0]; cleared.Alarm != raised.Alarm {
			t.Errorf("%s was raised and %s cleared", raised.Alarm, cleared.Alarm)
		}

		p.kill("m1", "m2", "m3")
		pass(time.Hour)
		p.chat.wants(t, "raised critical no-leader/ by m4")
	})
}

func TestWithoutALeaderTheNextSpeaksIfTheFirstCannot(t *testing.T) {
	inPlant(t, func(c *Config) {
		if c.Member == "m4" {
			c.Receivers = []Receiver{{"chat", &inbox{answer: refuses}}}
		}
	}, func(t *testing.T, p *plant) {
		p.kill("m1", "m2", "m3")
		pass(lostAfter + DefaultCriticalAfter + 3*time.Second)
		p.chat.wants(t)
		pass(turn)
		p.chat.wants(t, "raised critical no-leader/ by m5")
	})
}

func TestBothSidesOfACutSpeak(t *testing.T) {
	inPlant(t, nil, func(t *testing.T, p *plant) {
		p.cutOff("m3")
		pass(time.Hour)
		p.chat.wants(t, "raised critical no-leader/ by m3", "raised warning member-silent/m3 by m1")
	})
}

func TestATestTellsEachReceiversAnswerInTime(t *testing.T) {
	inPlant(t, nil, func(t *testing.T, p *plant) {
		p.chat.answers(hangs)
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		results := p.members["m2"].Test(ctx, "", "ada")
		if ctx.Err() != nil || len(results) != 2 || results[0].GetError() == "" || results[1].GetError() != "" {
			t.Errorf("%v, %v", results, ctx.Err())
		}
		if m := p.mail.wants(t, "test   by m2")[0]; !strings.Contains(m.Text, "ada") {
			t.Error(m.Text)
		}
	})
}
