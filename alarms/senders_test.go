package alarms

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"mime/quotedprintable"
	"net"
	"net/http"
	"net/http/httptest"
	"net/mail"
	"net/textproto"
	"strings"
	"sync"
	"testing"
	"time"
)

const password = "correct-horse"

func secret(text string) Secret { return func() (string, error) { return text, nil } }

// hook is a webhook on loopback, by TLS. Its certificate serves mail servers too.
type hook struct {
	*httptest.Server
	inbox
}

func newHook(t *testing.T) *hook {
	h := &hook{}
	h.Server = httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var m Message
		switch {
		case r.URL.Path == "/moved":
			http.Redirect(w, r, "/hook", http.StatusTemporaryRedirect)
		case r.URL.Path != "/hook" || r.Header.Get("Authorization") != "Bearer "+password:
			http.Error(w, "no channel at "+r.URL.String()+" for "+r.Header.Get("Authorization"), http.StatusNotFound)
		case json.NewDecoder(r.Body).Decode(&m) != nil || r.Header.Get("Idempotency-Key") != m.ID:
			w.WriteHeader(http.StatusBadRequest)
		default:
			_ = h.Send(r.Context(), m)
		}
	}))
	t.Cleanup(h.Close)
	return h
}

func (h *hook) trust() *tls.Config {
	pool := x509.NewCertPool()
	pool.AddCert(h.Certificate())
	return &tls.Config{RootCAs: pool}
}

// mailServer is an SMTP server on loopback. It has no mailbox nobody@, and takes mail only after a login if it has a mechanism.
type mailServer struct {
	net.Listener
	security, mechanism string
	tls                 *tls.Config

	mu    sync.Mutex
	mails []*mail.Message
}

func newMailServer(t *testing.T, h *hook, security, mechanism string) *mailServer {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	s := &mailServer{Listener: listener, security: security, mechanism: mechanism, tls: &tls.Config{Certificates: h.TLS.Certificates}}
	var serving sync.WaitGroup
	serving.Go(func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			serving.Go(func() { defer conn.Close(); s.serve(conn) })
		}
	})
	t.Cleanup(func() { listener.Close(); serving.Wait() })
	return s
}

func (s *mailServer) serve(conn net.Conn) {
	plain, admitted := s.security != ImplicitTLS, s.mechanism == ""
	if !plain {
		conn = tls.Server(conn, s.tls)
	}
	c := textproto.NewConn(conn)
	decoded := func(text string) string { raw, _ := base64.StdEncoding.DecodeString(text); return string(raw) }
	ask := func() string { c.PrintfLine("334 Pw=="); line, _ := c.ReadLine(); return decoded(line) }
	c.PrintfLine("220 here")
	for line, err := c.ReadLine(); err == nil; line, err = c.ReadLine() {
		switch verb, rest, _ := strings.Cut(line, " "); {
		case verb == "EHLO" && plain && s.security == StartTLS:
			c.PrintfLine("250-here\r\n250 STARTTLS")
		case verb == "EHLO":
			c.PrintfLine("250-here\r\n250 AUTH %s", s.mechanism)
		case verb == "STARTTLS":
			c.PrintfLine("220 go on")
			c, plain = textproto.NewConn(tls.Server(conn, s.tls)), false
		case verb == "AUTH":
			mechanism, initial, _ := strings.Cut(rest, " ")
			login := decoded(initial)
			if mechanism == "LOGIN" {
				login = "\x00" + ask() + "\x00" + ask()
			}
			admitted = !plain && mechanism == s.mechanism && login == "\x00ada\x00"+password
			c.PrintfLine("%s", either(admitted, "235 welcome", "535 5.7.8 not with "+initial))
		case !admitted:
			c.PrintfLine("530 log in first")
		case verb == "RCPT" && strings.Contains(rest, "nobody@"):
			c.PrintfLine("550 no such mailbox")
		case verb == "DATA":
			c.PrintfLine("354 go on")
			raw, _ := c.ReadDotBytes()
			m, _ := mail.ReadMessage(strings.NewReader(string(raw)))
			s.mu.Lock()
			s.mails = append(s.mails, m)
			s.mu.Unlock()
			c.PrintfLine("250 taken")
		default:
			c.PrintfLine("%s", either(verb == "QUIT", "221 bye", "250 ok"))
		}
	}
}

func (s *mailServer) all() []*mail.Message {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mails
}

func subjectOf(m *mail.Message) string {
	subject, _ := new(mime.WordDecoder).DecodeHeader(m.Header.Get("Subject"))
	return subject
}

// wantsError checks that an error has the words, or that there is none where there are no words, and that it tells no secret.
func wantsError(t *testing.T, err error, words string, secrets ...string) {
	t.Helper()
	if (err == nil) != (words == "") || !strings.Contains(fmt.Sprint(err), words) {
		t.Errorf("got %v, want %q", err, words)
	}
	for _, secret := range secrets {
		if strings.Contains(fmt.Sprint(err), secret) {
			t.Errorf("%q tells the secret %s", err, secret)
		}
	}
}

func TestWebhook(t *testing.T) {
	h, closed := newHook(t), httptest.NewServer(nil)
	closed.Close()
	for name, c := range map[string]struct {
		url, want string
		trust     *tls.Config
	}{
		"taken":     {h.URL + "/hook", "", h.trust()},
		"redirect":  {h.URL + "/moved", "307, a redirect", h.trust()},
		"refused":   {h.URL + "/T0/room-of-secrets?key=key-of-secrets", "404 Not Found: no channel at /T0/[hidden]", h.trust()},
		"untrusted": {h.URL + "/room-of-secrets", "unknown authority", nil},
		"closed":    {closed.URL + "/room-of-secrets", "connection refused", nil},
	} {
		t.Run(name, func(t *testing.T) {
			err := (&Webhook{URL: secret(c.url), Token: secret(password), TLS: c.trust}).Send(t.Context(), Message{ID: "a-test", Text: "hello"})
			wantsError(t, err, c.want, "of-secrets", password)
			if got := h.take(); (len(got) == 1 && got[0].Text == "hello") != (c.want == "") {
				t.Errorf("the webhook has %v", got)
			}
		})
	}
}

func TestMail(t *testing.T) {
	h := newHook(t)
	for name, c := range map[string]struct {
		offers, mechanism string
		change            func(*Mail)
		want              string
		arrives           bool
	}{
		"starttls":       {StartTLS, "PLAIN", func(*Mail) {}, "", true},
		"tls and LOGIN":  {ImplicitTLS, "LOGIN", func(*Mail) {}, "", true},
		"relay":          {NoTLS, "", func(m *Mail) { m.User = "" }, "", true},
		"no STARTTLS":    {NoTLS, "PLAIN", func(m *Mail) { m.Security = StartTLS }, "offers no STARTTLS", false},
		"untrusted":      {StartTLS, "PLAIN", func(m *Mail) { m.TLS = nil }, "unknown authority", false},
		"wrong password": {StartTLS, "PLAIN", func(m *Mail) { m.Password = secret("wrong-horse") }, "not with [hidden]", false},
		"no mailbox":     {StartTLS, "PLAIN", func(m *Mail) { m.To[0].Address = "nobody@example.com" }, "no such mailbox", false},
		"one mailbox":    {StartTLS, "PLAIN", func(m *Mail) { m.To = append(m.To, &mail.Address{Address: "nobody@example.com"}) }, "sent, but not to nobody@", true},
	} {
		t.Run(name, func(t *testing.T) {
			server := newMailServer(t, h, c.offers, c.mechanism)
			m := mailTo(server, h)
			c.change(m)
			err := m.Send(t.Context(), Message{ID: "a-test", Alarm: "a", Text: "hello\nthere"})
			wantsError(t, err, c.want, "horse")
			_, partly := errors.AsType[*partlyTaken](err)
			if (len(server.all()) == 1) != c.arrives || (err == nil || partly) != c.arrives {
				t.Errorf("%d mails arrived, with %v", len(server.all()), err)
			}
		})
	}
}

func mailTo(server *mailServer, h *hook) *Mail {
	return &Mail{
		Server: server.Addr().String(), Security: server.security, TLS: h.trust(), User: "ada", Password: secret(password),
		From: &mail.Address{Address: "quorate@example.com"}, To: []*mail.Address{{Name: "Früh", Address: "shift@example.com"}},
	}
}

func TestTextStaysTextInAMail(t *testing.T) {
	h := newHook(t)
	server := newMailServer(t, h, StartTLS, "PLAIN")
	long := strings.Repeat("ü", 128)
	must(t, mailTo(server, h).Send(t.Context(), Message{ID: "a-test", Alarm: "a", Time: time.Now(), Text: long + "\rBcc: x@example.com\nCc: y@example.com\n.\nend"}))
	m := server.all()[0]
	body, err := io.ReadAll(quotedprintable.NewReader(m.Body))
	must(t, err)
	if subjectOf(m) != long+" Bcc: x@example.com" || m.Header["Bcc"] != nil || m.Header["Cc"] != nil || m.Header.Get("Message-ID") != "<a-test@example.com>" ||
		!strings.HasSuffix(string(body), "\n.\nend\n") {
		t.Errorf("%v\n%s", m.Header, body)
	}
}
