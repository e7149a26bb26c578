package alarms

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"mime"
	"mime/quotedprintable"
	"net"
	"net/mail"
	"net/smtp"
	"net/textproto"
	"slices"
	"strings"
	"time"
)

// How the connection to a mail server is protected.
const (
	// StartTLS begins in plain text, and goes on only if the server changes to TLS.
	StartTLS = "starttls"
	// ImplicitTLS is TLS from the first byte.
	ImplicitTLS = "tls"
	// NoTLS is for a relay that wants no login.
	NoTLS = "none"
)

// Mail sends messages by SMTP.
type Mail struct {
	// Server is HOST:PORT.
	Server   string
	Security string
	// TLS is nil for the system's authorities.
	TLS *tls.Config
	// User is empty for no login.
	User     string
	Password Secret
	From     *mail.Address
	To       []*mail.Address
}

// Type implements Sender.
func (*Mail) Type() string { return "mail" }

// partlyTaken says that a mail went to some of its addresses. It is not sent again: one mistyped address would have the others get it without end.
type partlyTaken struct{ refused string }

func (e *partlyTaken) Error() string { return "sent, but not to " + e.refused }

// Send implements Sender.
func (s *Mail) Send(ctx context.Context, m Message) error {
	password, err := s.Password()
	if err != nil {
		return fmt.Errorf("passwordFile: %w", err)
	}
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", s.Server)
	if err != nil {
		return plainly(err, s.Server)
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.SetDeadline(time.Unix(1, 0)) })()
	refused, err := s.converse(&boundedConn{conn, io.LimitReader(conn, maxConversationBytes)}, password, m)
	encoded := func(text string) string { return base64.StdEncoding.EncodeToString([]byte(text)) }
	switch {
	case err != nil:
		return errors.New(hide(plainly(err, s.Server).Error(), encoded("\x00"+s.User+"\x00"+password), encoded(password), password))
	case refused != "":
		return &partlyTaken{refused}
	}
	return nil
}

// maxConversationBytes bounds all that a mail server says for one mail.
const maxConversationBytes = 1 << 20

type boundedConn struct {
	net.Conn
	in io.Reader
}

func (c *boundedConn) Read(b []byte) (int, error) { return c.in.Read(b) }

// open greets the server, protects the connection, and logs in.
func (s *Mail) open(conn net.Conn, password string) (*smtp.Client, error) {
	host, _, _ := net.SplitHostPort(s.Server)
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if s.TLS != nil {
		config = s.TLS.Clone()
	}
	if config.ServerName = host; s.Security == ImplicitTLS {
		conn = tls.Client(conn, config)
	}
	c, err := smtp.NewClient(conn, host)
	if err == nil {
		// Strict servers refuse the default, "localhost".
		err = c.Hello(domainOf(s.From))
	}
	if err != nil {
		return nil, fmt.Errorf("greeting of %s: %w", s.Server, err)
	}
	if s.Security == StartTLS {
		if offered, _ := c.Extension("STARTTLS"); !offered {
			return nil, fmt.Errorf("%s offers no STARTTLS, so nothing was sent", s.Server)
		}
		if err := c.StartTLS(config); err != nil {
			return nil, fmt.Errorf("STARTTLS: %w", err)
		}
	}
	if s.User == "" {
		return c, nil
	}
	_, offered := c.Extension("AUTH")
	auth := smtp.PlainAuth("", s.User, password, host)
	switch mechanisms := strings.Fields(strings.ToUpper(offered)); {
	case slices.Contains(mechanisms, "PLAIN"):
	case slices.Contains(mechanisms, "LOGIN"):
		auth = &loginAuth{answers: []string{s.User, password}}
	default:
		return nil, fmt.Errorf("%s offers no login by PLAIN or LOGIN, only %q", s.Server, offered)
	}
	if err := c.Auth(auth); err != nil {
		return nil, fmt.Errorf("login as %s: %w", s.User, err)
	}
	return c, nil
}

// converse sends the mail, and says which addresses were refused if not all were.
func (s *Mail) converse(conn net.Conn, password string, m Message) (refused string, _ error) {
	c, err := s.open(conn, password)
	if err != nil {
		return "", err
	}
	if err := c.Mail(s.From.Address); err != nil {
		return "", fmt.Errorf("from %s: %w", s.From.Address, err)
	}
	var refusals []string
	for _, to := range s.To {
		err := c.Rcpt(to.Address)
		if reply, ok := errors.AsType[*textproto.Error](err); ok && reply.Code >= 500 {
			refusals = append(refusals, fmt.Sprintf("%s: %v", to.Address, err))
		} else if err != nil {
			// It may pass, and nobody has the mail yet: all get it at the next attempt.
			return "", fmt.Errorf("to %s: %w", to.Address, err)
		}
	}
	if refused = strings.Join(refusals, "; "); len(refusals) == len(s.To) {
		return "", errors.New("to " + refused)
	}
	w, err := c.Data()
	if err == nil {
		_, err = w.Write(s.compose(m))
	}
	if err == nil {
		err = w.Close()
	}
	if err != nil {
		return "", fmt.Errorf("the mail was not taken: %w", err)
	}
	_ = c.Quit() // It is taken.
	return refused, nil
}

func domainOf(a *mail.Address) string { return a.Address[strings.LastIndex(a.Address, "@")+1:] }

// compose writes the mail. Its Message-ID is that of the message, by which mail programs drop a repeat.
func (s *Mail) compose(m Message) []byte {
	var b bytes.Buffer
	header := func(name, value string) { fmt.Fprintf(&b, "%s: %s\r\n", name, value) }
	var to []string
	for _, address := range s.To {
		to = append(to, address.String())
	}
	subject, _, _ := strings.Cut(m.Text, "\n")
	header("From", s.From.String())
	header("To", strings.Join(to, ",\r\n "))
	header("Subject", strings.ReplaceAll(mime.QEncoding.Encode("utf-8", oneLine(subject)), "?= =?", "?=\r\n =?"))
	header("Date", m.Time.Format(time.RFC1123Z))
	header("Message-ID", "<"+m.ID+"@"+domainOf(s.From)+">")
	header("References", "<"+m.Alarm+"@"+domainOf(s.From)+">")
	header("Auto-Submitted", "auto-generated")
	header("MIME-Version", "1.0")
	header("Content-Type", "text/plain; charset=utf-8")
	header("Content-Transfer-Encoding", "quoted-printable")
	b.WriteString("\r\n")
	body := quotedprintable.NewWriter(&b)
	_, _ = io.WriteString(body, m.Text+"\n") // A buffer takes all.
	_ = body.Close()
	return b.Bytes()
}

// loginAuth is the mechanism LOGIN, which Exchange offers in place of PLAIN, and net/smtp lacks.
type loginAuth struct{ answers []string }

func (*loginAuth) Start(server *smtp.ServerInfo) (string, []byte, error) {
	if !server.TLS {
		return "", nil, errors.New("a password is not sent in plain text")
	}
	return "LOGIN", nil, nil
}

func (a *loginAuth) Next(_ []byte, more bool) ([]byte, error) {
	if !more {
		return nil, nil
	}
	if len(a.answers) == 0 {
		return nil, errors.New("the server asks for more than a user and a password")
	}
	answer := a.answers[0]
	a.answers = a.answers[1:]
	return []byte(answer), nil
}
