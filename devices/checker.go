// Package devices is what the leader does for adapters: it checks their health URLs, and asks them
// for the audits that the state wants. It keeps nothing that the next leader would need.
package devices

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"time"

	"quorate/fsm"
	"quorate/node"
	peerv1 "quorate/proto/quorate/peer/v1"
)

const (
	// DefaultInterval is the time between two checks of an adapter.
	DefaultInterval = 30 * time.Second
	// callTimeout bounds one call of an adapter, with its answer.
	callTimeout = 5 * time.Second
	// maxCalls bounds the calls that a member has under way. More wait, which is no failure.
	maxCalls = 256
	// maxAnswerBytes is how much of an answer is read.
	maxAnswerBytes = 64 << 10
)

// Config is what a Checker needs. Allowed is required.
type Config struct {
	Allowed *Allowed
	// Interval is DefaultInterval if 0.
	Interval time.Duration
	// Transport makes the calls; nil means the network, with each dialled address checked.
	Transport http.RoundTripper
	Logger    *slog.Logger
}

// Checker calls adapters for one member.
type Checker struct {
	peerv1.UnimplementedPeerServiceServer
	cfg   Config
	slots chan struct{}
	// node is set once attached is closed.
	node     *node.Node
	attached chan struct{}
}

// NewChecker returns a checker, which needs Install before its member is opened and Attach after.
func NewChecker(cfg Config) *Checker {
	cfg.Interval, cfg.Logger = cmp.Or(cfg.Interval, DefaultInterval), cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	if cfg.Transport == nil {
		cfg.Transport = cfg.Allowed.Transport()
	}
	return &Checker{cfg: cfg, slots: make(chan struct{}, maxCalls), attached: make(chan struct{})}
}

// Install adds the leader's duty to a member's configuration, and sets its Peers.
func (c *Checker) Install(cfg *node.Config) {
	cfg.Duties = append(slices.Clip(cfg.Duties), func(l *node.Leadership) { l.Go(func() { c.lead(l) }) })
	cfg.Peers = c
}

// Attach names the member, which from then on checks adapters for its leader.
func (c *Checker) Attach(n *node.Node) {
	c.node = n
	close(c.attached)
}

// CheckAdapter checks an adapter for the leader. An error means that this member has no word on it.
func (c *Checker) CheckAdapter(ctx context.Context, request *peerv1.CheckAdapterRequest) (*peerv1.CheckAdapterResponse, error) {
	const op = "check adapter"
	ctx, cancel := context.WithTimeout(ctx, wordTimeout)
	defer cancel()
	select {
	case <-c.attached:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	response := &peerv1.CheckAdapterResponse{}
	err := c.node.AnswerMember(ctx, op, func(node.Caller) error {
		if err := c.cfg.Allowed.Check(request.GetHealthUrl()); err != nil {
			return &node.Error{Op: op, Kind: node.Invalid, Err: err}
		}
		if c.awaitURL(ctx, request) {
			response.Unreachable = reason(c.health(ctx, request.GetHealthUrl()))
		}
		if ctx.Err() != nil {
			return &node.Error{Op: op, Kind: node.Deadline, Err: ctx.Err()}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return response, nil
}

// awaitURL waits until this member's state gives the adapter that URL, or ctx ends. A new adapter
// is checked at once, and so maybe before a follower has applied it.
func (c *Checker) awaitURL(ctx context.Context, request *peerv1.CheckAdapterRequest) bool {
	for {
		changed := c.node.Changed()
		if a, _ := c.node.Local().State.Adapter(request.GetAdapter()); a.GetSettings().GetHealthUrl() == request.GetHealthUrl() {
			return true
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		}
	}
}

// health makes one check.
func (c *Checker) health(ctx context.Context, url string) error {
	body, err := c.call(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	if len(body) > maxAnswerBytes && bytes.HasPrefix(bytes.TrimSpace(body), []byte("{")) {
		return fmt.Errorf("its JSON is longer than %d bytes, so its status is not known", maxAnswerBytes)
	}
	var fields map[string]any
	_ = json.Unmarshal(body, &fields) // What is no JSON object has no status.
	if status, has := fields["status"]; has && status != "UP" {
		return fmt.Errorf("its status is %.32q, not UP", fmt.Sprint(status))
	}
	return nil
}

// call returns the beginning of an answer with a status of 2xx. It goes to the transport itself,
// which follows no redirect and doesn't put the URL, with what its query may hold, into errors.
func (c *Checker) call(ctx context.Context, method, url string, body []byte) ([]byte, error) {
	if err := c.cfg.Allowed.Check(url); err != nil {
		return nil, err
	}
	select {
	case c.slots <- struct{}{}:
		defer func() { <-c.slots }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(body))
	if err != nil {
		return nil, errors.New("no request can be made of its URL")
	}
	if body != nil {
		request.Header.Set("Content-Type", "application/json")
	}
	response, err := c.cfg.Transport.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode/100 != 2 {
		return nil, fmt.Errorf("it answers with HTTP status %d", response.StatusCode)
	}
	return io.ReadAll(io.LimitReader(response.Body, maxAnswerBytes+1))
}

// reason is a failure as the state keeps it; empty for none.
func reason(err error) string {
	switch {
	case err == nil:
		return ""
	case errors.Is(err, context.DeadlineExceeded):
		return fmt.Sprintf("it does not answer within %v", callTimeout)
	}
	text := err.Error()
	return cmp.Or(strings.ToValidUTF8(text[:min(len(text), fsm.MaxTextBytes)], ""), "the call failed")
}
