package alarms

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"
	"unicode"

	"quorate/fsm"
	quoratev1 "quorate/proto/quorate/v1"
)

// Message is what a receiver is sent. A webhook gets it as JSON, so the names of its fields stay.
type Message struct {
	// ID is the same each time that this message is sent, and Alarm in all messages of one alarm.
	ID    string `json:"id"`
	Alarm string `json:"alarm"`
	// Status is raised, cleared or test.
	Status string `json:"status"`
	// Text is all of it for people; its first line is a subject.
	Text     string    `json:"text"`
	Site     string    `json:"site"`
	Member   string    `json:"member"`
	Key      string    `json:"key,omitempty"`
	Kind     string    `json:"kind,omitempty"`
	Severity string    `json:"severity,omitempty"`
	Set      string    `json:"set,omitempty"`
	Server   string    `json:"server,omitempty"`
	Title    string    `json:"title"`
	Detail   string    `json:"detail,omitempty"`
	Next     []string  `json:"next,omitempty"`
	Since    time.Time `json:"since,omitzero"`
	Cleared  time.Time `json:"cleared,omitzero"`
	// Time is when it was sent.
	Time time.Time `json:"time"`
}

func (a *Alarms) messageOf(alarm *quoratev1.Alarm) Message {
	c := alarm.GetCause()
	m := Message{
		ID: alarm.GetId() + "-" + c.GetSeverity(), Alarm: alarm.GetId(), Status: "raised", Site: a.Site, Member: a.Member, Time: a.Now().UTC(),
		Key: c.GetKey(), Kind: c.GetKind(), Severity: c.GetSeverity(), Set: c.GetSet(), Server: c.GetServer(),
		Title: oneLine(c.GetTitle()), Detail: oneLine(c.GetDetail()), Since: c.GetSince().AsTime(),
	}
	when := func(t time.Time) string { return a.Quiet.local(t).Format("2006-01-02 15:04:05 MST") }
	if !alarm.GetOpen() {
		m.ID, m.Status, m.Cleared = alarm.GetId()+"-cleared", "cleared", alarm.GetClearedAt().AsTime()
		m.Text = fmt.Sprintf("[%s] ALL CLEAR, no longer so: %s\nIt lasted from %s to %s.", a.Site, m.Title, when(m.Since), when(m.Cleared))
		return m
	}
	m.Text = fmt.Sprintf("[%s] %s: %s\n%s\nSince %s, as %s sees it.", a.Site, strings.ToUpper(m.Severity), m.Title, m.Detail, when(m.Since), a.Member)
	for step := range strings.Lines(c.GetNext()) {
		m.Text += either(m.Next == nil, "\nWhat to do:", "") + "\n- " + oneLine(step)
		m.Next = append(m.Next, oneLine(step))
	}
	return m
}

func (a *Alarms) testMessage(by string) Message {
	id, title := newID(), "Alarms reach you"
	return Message{
		ID: id + "-test", Alarm: id, Status: "test", Site: a.Site, Member: a.Member, Title: title, Time: a.Now().UTC(),
		Text: fmt.Sprintf("[%s] TEST: %s\n%s had %s send this test. There is nothing to do.", a.Site, title, oneLine(by), a.Member),
	}
}

// oneLine keeps what others wrote from beginning a line, a header, or a command to a terminal.
func oneLine(text string) string {
	return strings.Join(strings.FieldsFunc(strings.ToValidUTF8(text, "?"), func(r rune) bool {
		return unicode.IsSpace(r) || unicode.In(r, unicode.Cc, unicode.Bidi_Control)
	}), " ")
}

// clip shortens a text to so many bytes, and shows that it has.
func clip(text string, limit int) string {
	const more = "…"
	if len(text) <= limit {
		return text
	}
	return strings.ToValidUTF8(text[:limit-len(more)], "") + more
}

// wordsOf is an error as the log can hold it; empty for none.
func wordsOf(err error) string {
	if err == nil {
		return ""
	}
	return clip(oneLine(err.Error()), fsm.MaxTextBytes)
}

// plainly says of a wait that was cut short what that means.
func plainly(err error, address string) error {
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded) {
		return fmt.Errorf("%s did not answer in time", address)
	}
	return err
}

// hide takes secrets out of what a receiver answered: some repeat what they were sent.
func hide(text string, secrets ...string) string {
	for _, secret := range secrets {
		if secret != "" {
			text = strings.ReplaceAll(text, secret, "[hidden]")
		}
	}
	return text
}
