package member

import (
	"fmt"
	"strings"
	"testing"
)

func alarmSettingsOf(alarms string) (*Settings, error) {
	s, err := ParseSettings([]byte(`{member: m1, site: plant, dataDir: d, dev: true, raft: {address: "127.0.0.1:1"}, grpc: {address: "127.0.0.1:2"},
http: {address: "127.0.0.1:3"}, opcua: {address: "127.0.0.1:4"}, alarms: {` + alarms + `}}`))
	if err == nil {
		_, err = s.LoadReceivers()
	}
	return s, err
}

func TestWrongAlarmSettingsAreNamed(t *testing.T) {
	const chat = `{name: chat, webhook: {url: "https://chat.example/the-secret"}}`
	mail := func(more string) string {
		return `receivers: [{name: shift, mail: {server: "mail.example:587", from: q@example.com, ` + more + `}}]`
	}
	with := func(more string) string { return "receivers: [" + chat + "], " + more }
	for alarms, want := range map[string]string{
		`receivers: [{name: chat}]`:                                                     "alarms.receivers[0]: needs either webhook or mail",
		"receivers: [" + chat + ", " + chat + "]":                                       "alarms.receivers[1].name: is the same",
		"receivers: [" + strings.Repeat(chat+", ", 16) + chat + "]":                     "at most 16 and 64",
		`receivers: [{name: a, webhook: {url: "ftp://h/the-secret"}}]`:                  "webhook.url: must be https://",
		`receivers: [{name: a, webhook: {urlFile: "https://h/the-secret"}}]`:            "webhook.urlFile: there is no such file",
		`receivers: [{name: a, webhook: {url: "http://chat.example/x", tokenFile: t}}]`: "webhook.url: must be https",
		mail(`to: []`): "mail.to: must list 1 to 50",
		mail(`to: ["a@example.com\r\nBcc: b@example.com"]`):                   "mail.to[0]: must be one address",
		mail(`to: [a@example.com], user: a, passwordFile: p, security: none`): "mail.security: must be starttls or tls",
		mail(`to: [a@example.com], user: a, passwordFile: the-secret`):        "mail.passwordFile: there is no such file",
		mail(`to: [a@example.com], password: the-secret`):                     "unknown key alarms.receivers[0].mail.password",
		with(`rules: [{kinds: [fire]}]`):                                      "alarms.rules[0].kinds: must be one of no-leader",
		with(`rules: [{after: 30}]`):                                          "alarms.rules[0].after: must be a duration",
		with(`rules: [{severity: dire}]`):                                     "alarms.rules[0].severity: must be one of",
		with(`rules: [{receivers: [chad]}]`):                                  "alarms.receivers[0]: would never be told",
		with(`quietHours: {from: "22:00", to: "06:00"}`):                      "alarms.timeZone: is missing",
		with(`quietHours: {from: "22:00"}, timeZone: UTC`):                    "alarms.quietHours.to: must be a time of day",
		with(`timeZone: Europe/Gotham`):                                       "alarms.timeZone: must be a zone",
	} {
		if _, err := alarmSettingsOf(alarms); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "the-secret") {
			t.Errorf("%s: got %v, want %q and no secret", alarms, err, want)
		}
	}
	s, err := alarmSettingsOf(with(`rules: [{kinds: [server-maintenance], after: 8h}, {severity: critical}], timeZone: Europe/Berlin, quietHours: {from: "22:00", to: "6:30"}`))
	if err != nil {
		t.Fatal(err)
	}
	const want = "[notice or worse: server-maintenance, after 8h critical, after 15s] 22:00 to 06:30 Europe/Berlin, critical alarms pass"
	if got := fmt.Sprintf("%v %v", s.Alarms.rules(nil), s.Alarms.quietHours(&findings{})); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if shown := fmt.Sprint(s.Effective()) + asJSON(s.Effective()); strings.Contains(shown, "the-secret") || !strings.Contains(shown, "https://chat.example/") {
		t.Errorf("config check shows %s", shown)
	}
}
