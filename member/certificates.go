package member

import (
	"context"
	"crypto/x509"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"quorate/owner"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/telemetry"
)

// What a member uses a certificate for.
const (
	UseTLS            = "tls"
	UseTLSAuthority   = "tls-authority"
	UseOPCUA          = "opcua"
	UseOPCUAAuthority = "opcua-authority"
)

const (
	// certificateInterval is how often a member looks at its certificates.
	certificateInterval = time.Second
	// maxToldCertificates bounds the authorities of one use that are told of: those that end first.
	maxToldCertificates = 16
	// maxSubjectBytes bounds what is told of a subject.
	maxSubjectBytes = 256
)

// DescribeCertificates says of the certificates of one use how near their ends are.
func DescribeCertificates(use string, now time.Time, certificates ...*x509.Certificate) (all []*quoratev1.MemberCertificate) {
	byEnd := slices.SortedFunc(slices.Values(certificates), func(a, b *x509.Certificate) int {
		if order := a.NotAfter.Compare(b.NotAfter); order != 0 {
			return order
		}
		return slices.Compare(a.Raw, b.Raw)
	})
	byEnd = slices.CompactFunc(byEnd, (*x509.Certificate).Equal)
	for _, c := range byEnd[:min(len(byEnd), maxToldCertificates)] {
		subject := c.Subject.CommonName
		if subject == "" {
			subject = c.Subject.String()
		}
		all = append(all, &quoratev1.MemberCertificate{
			Use: use, Subject: strings.ToValidUTF8(subject[:min(len(subject), maxSubjectBytes)], "?"), Serial: c.SerialNumber.Text(16),
			NotAfter: timestamppb.New(c.NotAfter), EndsWithinDays: uint32(pki.EndsWithinDays(c.NotAfter, now)), Expired: now.After(c.NotAfter),
		})
	}
	return all
}

// certificateWatch knows when the certificates of a member end, and warns of it.
type certificateWatch struct {
	// inUse describes the certificates at a time.
	inUse  func(now time.Time) []*quoratev1.MemberCertificate
	now    func() time.Time
	logger *slog.Logger
	latest atomic.Pointer[[]*quoratev1.MemberCertificate]
}

// watchCertificates looks at the certificates for the first time. credentials is nil in dev.
func (p *parts) watchCertificates(metrics *telemetry.Metrics, credentials *pki.Credentials, a *application) (*certificateWatch, error) {
	for _, exposed := range p.settings.ExposedSecrets() {
		p.logger.Warn("everyone can read a secret", "error", exposed)
	}
	w := &certificateWatch{now: memberClock(p.settings.Clock.WallOffsetFile).Wall, logger: p.logger}
	w.inUse = func(now time.Time) (all []*quoratev1.MemberCertificate) {
		if credentials != nil {
			leaf, authorities := credentials.InUse()
			all = append(DescribeCertificates(UseTLS, now, leaf), DescribeCertificates(UseTLSAuthority, now, authorities...)...)
		}
		chain, authorities := a.inUse()
		if len(chain) == 0 {
			return all
		}
		if a.trusted != nil { // A certificate that was pushed has its issuers in the group's lists.
			authorities = slices.Concat(authorities, a.trusted.IssuersOf(chain[len(chain)-1]))
		}
		return slices.Concat(all, DescribeCertificates(UseOPCUA, now, chain[0]),
			DescribeCertificates(UseOPCUAAuthority, now, slices.Concat(chain[1:], authorities)...))
	}
	w.look()
	return w, telemetry.Register(metrics, w.certificates, telemetry.GaugeBy("quorate_certificate_remaining_seconds",
		"Time until the first certificate of a use ends: tls, tls-authority, opcua, opcua-authority. Negative once it has.", []string{"use"},
		func(all []*quoratev1.MemberCertificate, report telemetry.Report) {
			for i, c := range all {
				if i == 0 || all[i-1].GetUse() != c.GetUse() {
					report(float64(c.GetNotAfter().GetSeconds()-w.now().Unix()), c.GetUse())
				}
			}
		}))
}

// certificates returns those of the last look, by use and end. They must not be modified.
func (w *certificateWatch) certificates() []*quoratev1.MemberCertificate {
	if latest := w.latest.Load(); latest != nil {
		return *latest
	}
	return nil
}

func (w *certificateWatch) run(ctx context.Context) {
	ticker := time.NewTicker(certificateInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			w.look()
		}
	}
}

// look logs each certificate that has passed a threshold since the last look.
func (w *certificateWatch) look() {
	before, all := w.certificates(), w.inUse(w.now())
	for _, c := range all {
		told := slices.ContainsFunc(before, func(b *quoratev1.MemberCertificate) bool {
			return b.GetUse() == c.GetUse() && b.GetSerial() == c.GetSerial() && b.GetSubject() == c.GetSubject() &&
				b.GetEndsWithinDays() == c.GetEndsWithinDays() && b.GetExpired() == c.GetExpired()
		})
		if told || c.GetEndsWithinDays() == 0 {
			continue
		}
		logger := w.logger.With("use", c.GetUse(), "subject", c.GetSubject(), "serial", c.GetSerial(), "notAfter", c.GetNotAfter().AsTime())
		if c.GetExpired() {
			logger.Error("a certificate has expired")
		} else {
			logger.Warn("a certificate ends soon", "withinDays", c.GetEndsWithinDays())
		}
	}
	w.latest.Store(&all)
}

// ExposedSecrets names the keys and passwords of the member that everyone can read.
func (s *Settings) ExposedSecrets() (all []error) {
	kafka, mqtt := s.Outbox.Kafka, s.Outbox.MQTT
	secrets := []ownPath{
		{"tls.key", s.TLS.Key}, {"opcua.key", s.OPCUA.Key},
		{"dataDir", pki.ApplicationKeyFile(OPCUADir(s.DataDir))}, {"dataDir", UserFile(s.DataDir)},
		{"outbox.kafka.passwordFile", kafka.PasswordFile}, {"outbox.kafka.tls.key", kafka.TLS.Key},
		{"outbox.mqtt.passwordFile", mqtt.PasswordFile}, {"outbox.mqtt.tls.key", mqtt.TLS.Key},
	}
	for i, secret := range s.Origins.Secrets {
		secrets = append(secrets, ownPath{fmt.Sprintf("origins.secrets[%d].file", i), secret.File})
	}
	for i, secret := range s.Gateway.Secrets {
		secrets = append(secrets, ownPath{fmt.Sprintf("gateway.secrets[%d].file", i), secret.File})
	}
	for _, secret := range append(secrets, s.Alarms.secretFiles()...) {
		if err := owner.Exposed(secret.path); err != nil {
			all = append(all, fmt.Errorf("%s: %w", secret.what, err))
		}
	}
	return all
}
