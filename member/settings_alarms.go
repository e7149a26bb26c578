package member

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/mail"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"time"

	"quorate/advice"
	"quorate/alarms"
	"quorate/fsm"
)

const (
	maxAlarmRules     = 64
	maxMailAddresses  = 50
	maxAlarmWait      = 24 * time.Hour
	defaultClearAfter = 30 * time.Second
)

// alarmSettings say who is told of troubles. All members should have the same: any may lead.
type alarmSettings struct {
	Receivers  []receiverSettings `koanf:"receivers"`
	Rules      []ruleSettings     `koanf:"rules"`
	ClearAfter time.Duration      `koanf:"clearAfter"`
	TimeZone   string             `koanf:"timeZone"`
	QuietHours quietSettings      `koanf:"quietHours"`
}

type receiverSettings struct {
	Name    string          `koanf:"name"    json:"name"`
	Webhook webhookSettings `koanf:"webhook" json:"webhook,omitzero"`
	Mail    mailSettings    `koanf:"mail"    json:"mail,omitzero"`
}

type webhookSettings struct {
	URL       secretURL `koanf:"url"       json:"url,omitempty"`
	URLFile   string    `koanf:"urlFile"   json:"urlFile,omitempty"`
	TokenFile string    `koanf:"tokenFile" json:"tokenFile,omitempty"`
	CA        string    `koanf:"ca"        json:"ca,omitempty"`
}

// secretURL is shown as far as its host: the rest may be all that it takes to write to a chat.
type secretURL string

// MarshalText implements encoding.TextMarshaler.
func (s secretURL) MarshalText() ([]byte, error) {
	u, err := url.Parse(string(s))
	if err != nil {
		return []byte("…"), nil // It has its finding.
	}
	return []byte(u.Scheme + "://" + u.Host + "/…"), nil
}

type mailSettings struct {
	Server       string   `koanf:"server"       json:"server"`
	Security     string   `koanf:"security"     json:"security,omitempty"`
	User         string   `koanf:"user"         json:"user,omitempty"`
	PasswordFile string   `koanf:"passwordFile" json:"passwordFile,omitempty"`
	CA           string   `koanf:"ca"           json:"ca,omitempty"`
	From         string   `koanf:"from"         json:"from"`
	To           []string `koanf:"to"           json:"to"`
}

type ruleSettings struct {
	Kinds     []advice.Kind `koanf:"kinds"     json:"kinds,omitempty"`
	Sets      []string      `koanf:"sets"      json:"sets,omitempty"`
	Severity  string        `koanf:"severity"  json:"severity,omitempty"`
	After     string        `koanf:"after"     json:"after,omitempty"`
	Receivers []string      `koanf:"receivers" json:"receivers,omitempty"`
}

type quietSettings struct {
	From           string   `koanf:"from"`
	To             string   `koanf:"to"`
	CriticalPasses bool     `koanf:"criticalPasses"`
	Receivers      []string `koanf:"receivers"`
}

func (r receiverSettings) String() string { return asJSON(r) }
func (r ruleSettings) String() string     { return asJSON(r) }

func asJSON(settings any) string {
	text, _ := json.Marshal(settings) // They are texts and lists of texts.
	return string(text)
}

func defaultAlarmSettings() alarmSettings {
	return alarmSettings{ClearAfter: defaultClearAfter, QuietHours: quietSettings{CriticalPasses: true}}
}

func receiverKey(i int) string { return fmt.Sprintf("alarms.receivers[%d]", i) }

func (a alarmSettings) secretFiles() (files []ownPath) {
	for i, r := range a.Receivers {
		files = append(files, ownPath{receiverKey(i) + ".webhook.urlFile", r.Webhook.URLFile},
			ownPath{receiverKey(i) + ".webhook.tokenFile", r.Webhook.TokenFile}, ownPath{receiverKey(i) + ".mail.passwordFile", r.Mail.PasswordFile})
	}
	return files
}

func (s *Settings) checkAlarms(f *findings) {
	a := s.Alarms
	if len(a.Receivers) > fsm.MaxAlarmReceivers || len(a.Rules) > maxAlarmRules {
		f.add("alarms", "has %d receivers and %d rules, at most %d and %d are allowed", len(a.Receivers), len(a.Rules), fsm.MaxAlarmReceivers, maxAlarmRules)
		return
	}
	for i, r := range a.Receivers {
		key := receiverKey(i)
		if !IDForm.MatchString(r.Name) {
			f.add(key+".name", "must match %s, got %q", IDForm, r.Name)
		} else if first := a.receiver(r.Name); first < i {
			f.add(key+".name", "is the same as that of %s", receiverKey(first))
		}
		switch webhook := r.Webhook != (webhookSettings{}); {
		case webhook != reflect.ValueOf(r.Mail).IsZero():
			f.add(key, "needs either webhook or mail")
		case webhook:
			r.Webhook.check(f, key+".webhook")
		default:
			r.Mail.sender(f, key+".mail")
		}
		if len(a.Rules) > 0 && !slices.ContainsFunc(a.Rules, func(o ruleSettings) bool { return len(o.Receivers) == 0 || slices.Contains(o.Receivers, r.Name) }) {
			f.add(key, "would never be told anything: name %s in one of alarms.rules, or take it out", r.Name)
		}
	}
	if len(a.Rules) > 0 && len(a.Receivers) == 0 {
		f.add("alarms.rules", "need alarms.receivers")
	}
	between(f, "alarms.clearAfter", a.ClearAfter, 0, maxAlarmWait)
	a.rules(f)
	a.quietHours(f)
}

// receiver returns the place of the first receiver of that name, -1 if there is none.
func (a alarmSettings) receiver(name string) int {
	return slices.IndexFunc(a.Receivers, func(r receiverSettings) bool { return r.Name == name })
}

func (a alarmSettings) checkNames(f *findings, key string, names []string) {
	for _, name := range names {
		if a.receiver(name) < 0 {
			f.add(key, "%q is not the name of one of alarms.receivers", name)
		}
	}
}

func (w webhookSettings) check(f *findings, key string) {
	if (w.URL == "") == (w.URLFile == "") {
		f.add(key, "needs either url or urlFile")
	} else if _, err := alarms.ParseURL(string(w.URL), w.TokenFile != ""); w.URL != "" && err != nil {
		f.add(key+".url", "%v", err)
	}
}

// sender checks the settings, and returns what they say without their files.
func (m mailSettings) sender(f *findings, key string) *alarms.Mail {
	sender := &alarms.Mail{Server: m.Server, Security: cmp.Or(m.Security, alarms.StartTLS), User: m.User}
	if err := CheckHostPort(m.Server); err != nil {
		f.add(key+".server", "%v", err)
	} else if Unspecified(m.Server) {
		f.add(key+".server", "must name a host and a port, such as mail.example.com:587")
	} else if m.Security == "" && strings.HasSuffix(m.Server, ":465") {
		sender.Security = alarms.ImplicitTLS
	}
	oneOf(f, key+".security", sender.Security, alarms.StartTLS, alarms.ImplicitTLS, alarms.NoTLS)
	if (m.User == "") != (m.PasswordFile == "") {
		f.add(key+".user", "and passwordFile are given both or neither")
	}
	if sender.Security == alarms.NoTLS && (m.User != "" || m.CA != "") {
		f.add(key+".security", "must be starttls or tls where a user or a ca is given: a password is not sent in plain text")
	}
	address := func(key, text string) *mail.Address {
		parsed, err := mail.ParseAddress(text)
		if err != nil {
			f.add(key, "must be one address, such as shift@example.com, got %q", text)
		}
		return parsed
	}
	sender.From = address(key+".from", m.From)
	if len(m.To) == 0 || len(m.To) > maxMailAddresses {
		f.add(key+".to", "must list 1 to %d addresses", maxMailAddresses)
		return sender
	}
	for i, to := range m.To {
		sender.To = append(sender.To, address(fmt.Sprintf("%s.to[%d]", key, i), to))
	}
	return sender
}

// rules checks the rules, and returns them.
func (a alarmSettings) rules(f *findings) (rules []alarms.Rule) {
	var kinds []string
	for _, kind := range advice.Kinds {
		kinds = append(kinds, string(kind))
	}
	for i, r := range a.Rules {
		key := fmt.Sprintf("alarms.rules[%d]", i)
		rule := alarms.Rule{Kinds: r.Kinds, Sets: r.Sets, Receivers: r.Receivers, Severity: advice.Warning}
		for _, kind := range r.Kinds {
			oneOf(f, key+".kinds", string(kind), kinds...)
			rule.Severity = advice.Notice // Who names a kind wants to hear of it.
		}
		if r.Severity != "" {
			oneOf(f, key+".severity", r.Severity, advice.Notice.String(), advice.Warning.String(), advice.Critical.String())
			rule.Severity = advice.Notice + advice.Severity(fsm.AlarmRank(r.Severity))
		}
		for _, set := range r.Sets {
			if !IDForm.MatchString(set) {
				f.add(key+".sets", "must match %s, got %q", IDForm, set)
			}
		}
		if r.After != "" {
			after, err := time.ParseDuration(r.After)
			if rule.After = &after; err != nil || after < 0 || after > maxAlarmWait {
				f.add(key+".after", "must be a duration from 0s to 24h, such as 30s or 5m, got %q", r.After)
			}
		}
		a.checkNames(f, key+".receivers", r.Receivers)
		rules = append(rules, rule)
	}
	return rules
}

// quietHours checks the quiet hours, and returns them.
func (a alarmSettings) quietHours(f *findings) alarms.QuietHours {
	q := a.QuietHours
	quiet := alarms.QuietHours{CriticalPasses: q.CriticalPasses, Receivers: q.Receivers}
	var err error
	// Local may be another zone at each member.
	if quiet.Zone, err = time.LoadLocation(a.TimeZone); err != nil || a.TimeZone == "Local" {
		f.add("alarms.timeZone", "must be a zone such as Europe/Berlin or UTC, got %q", a.TimeZone)
	}
	a.checkNames(f, "alarms.quietHours.receivers", q.Receivers)
	if q.From == "" && q.To == "" {
		return quiet
	}
	timeOfDay := func(key, text string) time.Duration {
		t, err := time.Parse("15:04", text)
		if err != nil {
			f.add(key, `must be a time of day such as "22:00", got %q`, text)
		}
		return time.Duration(t.Hour())*time.Hour + time.Duration(t.Minute())*time.Minute
	}
	before := len(*f)
	quiet.From, quiet.To = timeOfDay("alarms.quietHours.from", q.From), timeOfDay("alarms.quietHours.to", q.To)
	if len(*f) == before && quiet.From == quiet.To {
		f.add("alarms.quietHours.to", "is the same as from: leave both out to have no quiet hours")
	}
	if a.TimeZone == "" {
		f.add("alarms.timeZone", "is missing: quiet hours need a zone, such as Europe/Berlin")
	}
	return quiet
}
