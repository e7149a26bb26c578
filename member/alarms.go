package member

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/wrapperspb"

	"quorate/alarms"
	"quorate/fsm"
	"quorate/node"
	"quorate/outbox"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
)

// ownAlarmsFile, in the data directory, has the alarms that the member raised for want of a leader.
const ownAlarmsFile = "alarms.own"

// LoadReceivers reads the files of the receivers of alarms, so that a wrong one is found now and not at three in the morning. It connects to nothing.
func (s *Settings) LoadReceivers() (receivers []alarms.Receiver, _ error) {
	var f findings
	for i, r := range s.Alarms.Receivers {
		receiver := alarms.Receiver{Name: r.Name}
		if w, key := r.Webhook, receiverKey(i)+".webhook"; w != (webhookSettings{}) {
			webhook := &alarms.Webhook{URL: secretIn(w.URLFile), Token: secretIn(w.TokenFile), TLS: receiverTLS(&f, key+".ca", w.CA)}
			if w.URL != "" {
				webhook.URL = func() (string, error) { return string(w.URL), nil }
			}
			if _, _, err := webhook.Target(); err != nil {
				f = append(f, fmt.Sprintf("%s.%v", key, err))
			}
			receiver.Sender = webhook
		} else {
			key := receiverKey(i) + ".mail"
			mail := r.Mail.sender(&f, key)
			mail.Password, mail.TLS = secretIn(r.Mail.PasswordFile), receiverTLS(&f, key+".ca", r.Mail.CA)
			if _, err := mail.Password(); err != nil {
				f.add(key+".passwordFile", "%v", err)
			}
			receiver.Sender = mail
		}
		receivers = append(receivers, receiver)
	}
	if len(f) > 0 {
		return nil, errors.New(strings.Join(f, "; "))
	}
	return receivers, nil
}

// secretIn reads a file as the outbox reads its passwords. Without a file the secret is empty.
func secretIn(file string) alarms.Secret {
	return func() (string, error) {
		secret, err := outbox.Login{PasswordFile: file}.Password()
		if errors.Is(err, fs.ErrNotExist) && (!filepath.IsAbs(file) && !strings.HasPrefix(file, ".")) {
			// Who mistakes the key has put the secret itself there, so it is not quoted.
			err = errors.New("there is no such file; the setting is the name of a file that holds the secret")
		}
		return secret, err
	}
}

// receiverTLS is trusting, with what is wrong as a finding.
func receiverTLS(f *findings, key, file string) *tls.Config {
	config, err := trusting(file)
	if err != nil {
		f.add(key, "%v", err)
	}
	return config
}

func (p *parts) addAlarms(cfg *node.Config, m *Member) error {
	s, checked := p.settings, &findings{}
	receivers, err := s.LoadReceivers()
	if err != nil {
		return err
	}
	file, kept := filepath.Join(s.DataDir, ownAlarmsFile), &wrapperspb.BytesValue{}
	raw, err := os.ReadFile(file)
	if err == nil {
		err = parseSaved(raw, kept)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		p.logger.Warn("this member's own alarms can't be read, and are forgotten", "file", file, "error", err)
	}
	m.alarms, err = alarms.New(alarms.Config{
		Site: s.Site, Member: s.Member, Receivers: receivers, Rules: s.Alarms.rules(checked), Quiet: s.Alarms.quietHours(checked), ClearAfter: s.Alarms.ClearAfter,
		Kept: kept.GetValue(), Keep: func(book []byte) error { return save(file, wrapperspb.Bytes(book)) },
		Now: cfg.Clock.Wall, Logger: p.logger, Metrics: cfg.Metrics,
	})
	if err != nil {
		return err
	}
	cfg.Duties = append(cfg.Duties, m.alarms.Duty)
	return nil
}

// alarmGroup lets alarms see the group as the page does: by the service, and as this member knows it.
type alarmGroup struct{ m *Member }

func (g alarmGroup) QuorumContact() time.Duration { return g.m.node.QuorumContact() }
func (g alarmGroup) State() *fsm.State            { return g.m.node.Local().State }

func (g alarmGroup) Overview(ctx context.Context) (*quoratev1.GetOverviewResponse, error) {
	conn, err := g.m.rpc.InProcess(pki.Identity{Name: g.m.node.ID(), Role: pki.RoleViewer, Member: true}, "alarms")
	if err != nil {
		return nil, err
	}
	return quoratev1.NewOverviewServiceClient(conn).GetOverview(ctx, &quoratev1.GetOverviewRequest{
		Read: &quoratev1.ReadOptions{Consistency: quoratev1.Consistency_CONSISTENCY_LOCAL},
	})
}
