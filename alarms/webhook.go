package alarms

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"quorate/loopback"
)

const (
	// maxAnswerBytes bounds the headers of a webhook's answer, and what is read of its body.
	maxAnswerBytes = 64 << 10
	// secretLength is from how many characters on a part of a URL may be its secret.
	secretLength = 8
)

// Secret returns a secret as it is now, so that it can be replaced while the member runs.
type Secret func() (string, error)

// Webhook posts messages as JSON.
type Webhook struct {
	// URL is a secret, since that of a chat is all that it takes to write there.
	URL Secret
	// Token, unless it is empty, is sent as a bearer token.
	Token Secret
	// TLS is nil for the system's authorities.
	TLS *tls.Config
}

// Type implements Sender.
func (*Webhook) Type() string { return "webhook" }

// ParseURL checks the URL of a webhook. Its error quotes nothing of it.
func ParseURL(text string, withToken bool) (*url.URL, error) {
	u, err := url.Parse(text)
	switch {
	case err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "":
		return nil, errors.New("must be https://HOST/PATH or http://HOST/PATH")
	case u.Scheme == "http" && (withToken || u.User != nil) && !loopback.Is(u.Host):
		return nil, errors.New("must be https: a token or password is not sent in plain text")
	}
	return u, nil
}

// Target reads the secrets and checks them.
func (w *Webhook) Target() (u *url.URL, token string, err error) {
	text, err := w.URL()
	if err != nil {
		return nil, "", fmt.Errorf("urlFile: %w", err)
	}
	if token, err = w.Token(); err != nil {
		return nil, "", fmt.Errorf("tokenFile: %w", err)
	}
	if token != oneLine(token) {
		return nil, "", errors.New("tokenFile: must hold one line")
	}
	if u, err = ParseURL(text, token != ""); err != nil {
		return nil, "", fmt.Errorf("urlFile: its URL %w", err)
	}
	return u, token, nil
}

// Send implements Sender. Any status from 200 to 299 means that the message was taken.
func (w *Webhook) Send(ctx context.Context, m Message) error {
	u, token, err := w.Target()
	if err != nil {
		return err
	}
	body, err := json.Marshal(m)
	if err != nil {
		return err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, u.String(), bytes.NewReader(body))
	if err != nil {
		return errors.New("the URL can't be called")
	}
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("Idempotency-Key", m.ID)
	request.Header.Set("User-Agent", "quorate")
	password, _ := u.User.Password()
	if token != "" {
		request.Header.Set("Authorization", "Bearer "+token)
	} else if u.User != nil {
		request.SetBasicAuth(u.User.Username(), password)
	}
	_, credentials, _ := strings.Cut(request.Header.Get("Authorization"), " ")
	parts := strings.FieldsFunc(u.RequestURI()+"/"+u.Path, func(r rune) bool { return strings.ContainsRune("/?&=", r) })
	secrets := append(slices.DeleteFunc(parts, func(part string) bool { return len(part) < secretLength }), credentials, password)
	// A transport by itself follows no redirect, and puts no URL into its errors.
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: w.TLS, DisableKeepAlives: true, MaxResponseHeaderBytes: maxAnswerBytes}
	defer transport.CloseIdleConnections()
	response, err := transport.RoundTrip(request)
	if err != nil {
		return errors.New(hide(plainly(err, u.Host).Error(), secrets...))
	}
	defer func() { _ = response.Body.Close() }()
	switch response.StatusCode / 100 {
	case 2:
		return nil
	case 3:
		return fmt.Errorf("%s answered %d, a redirect, which is not followed: give the final URL", u.Host, response.StatusCode)
	}
	answer, _ := io.ReadAll(io.LimitReader(response.Body, maxAnswerBytes))
	return fmt.Errorf("%s answered %s", u.Host, hide(response.Status+either(len(answer) > 0, ": ", "")+string(answer), secrets...))
}
