package redundancy

import (
	"context"
	"strings"
	"sync"
	"time"

	peerv1 "quorate/proto/quorate/peer/v1"
)

const (
	// servingInterval is between two questions for a serving lease of the longest time while nothing happens.
	servingInterval = time.Second
	// servingTimeout bounds one question, so that there is time for three within the TTL. The leader holds the question of a new Primary for about
	// a second while the former one steps down.
	servingTimeout = 1500 * time.Millisecond
	// gatewayRenewals is how often a server of a gateway set asks within one lease time.
	gatewayRenewals = 10
	// gatewayRetry is the least time from the beginning of such a question that got nothing to the next.
	gatewayRetry = 25 * time.Millisecond
)

// renew asks for a serving lease at intervals, and at once when something stands that the leader should know.
func (m *Manager) renew(ctx context.Context) {
	alarm := time.NewTimer(0)
	defer alarm.Stop()
	for {
		st, next := m.standings.get()
		again := servingInterval
		if st.ready && st.generation != 0 && (st.placed || m.probes.watches()) {
			again = m.ask(ctx, st)
		}
		alarm.Reset(again)
		select {
		case <-ctx.Done():
			return
		case <-next:
		case <-alarm.C:
		}
	}
}

// ask asks once, and returns after what time to ask again if nothing happens before.
func (m *Manager) ask(ctx context.Context, st standing) (again time.Duration) {
	asked := m.elapsed() // The lease counts from before it is asked for.
	holds, ok := m.serving.prepare(&st, asked)
	if !ok {
		m.wake() // What was given back is judged and told, and then asked again.
		return servingInterval
	}
	asking, cancel := context.WithTimeout(ctx, servingTimeout)
	var watching sync.WaitGroup
	watching.Go(func() { m.cancelWhenOutdated(asking, cancel, st) })
	defer watching.Wait()
	defer cancel()
	response, err := m.group.RenewServing(asking, m.question(st, holds, asked))
	if err != nil {
		m.asking.failed.Add(1)
		m.log.Debug("no serving lease", "generation", st.generation, "error", err)
		return st.pause(st.placed, m.elapsed()-asked)
	}
	m.asking.answered.Add(1)
	m.reach.hear(response)
	m.serving.answer(st.epoch, asked, response)
	m.wake()
	// A Primary's right may come at any moment, and the leader holds the question until then.
	due := st.primary && st.wants && response.GetConfirmed() && !response.GetHealthy() && !response.GetStepDown()
	return st.pause(due, m.elapsed()-asked)
}

func (m *Manager) question(st standing, holds bool, now time.Duration) *peerv1.RenewServingRequest {
	req := &peerv1.RenewServingRequest{
		Member: m.member, Generation: st.generation, WantsHealthy: st.wants, HoldsHealthy: holds,
		Level: uint32(m.Level().Value), Fit: st.fit, Unreachable: m.probes.votes(m.now()), FarewellHash: m.farewells.hash,
	}
	if !st.gateway {
		return req
	}
	m.reach.tell(req, now)
	req.StandsBy = !holds && m.serving.left(now) > servingTimeout
	if req.Farewells, _ = m.farewells.others(); st.resigned {
		req.Farewells = append(req.Farewells, m.farewells.secret)
	}
	return req
}

// pause is the time from a question's end to the next one. In a gateway set the time that it took
// counts, so that one which the leader held is followed by the next at once.
func (st standing) pause(urgent bool, took time.Duration) time.Duration {
	switch {
	case st.gateway && urgent:
		return gatewayRetry - took
	case st.gateway:
		return st.leaseTime/gatewayRenewals - took
	case urgent:
		return retryInterval
	}
	return st.leaseTime / (ServingLeaseTTL / servingInterval)
}

// cancelWhenOutdated ends a question whose answer would not count any more, or that asks for another thing than the server wants by now: the leader may
// hold it for a while.
func (m *Manager) cancelWhenOutdated(ctx context.Context, cancel context.CancelFunc, asked standing) {
	for {
		st, next := m.standings.get()
		if st.epoch != asked.epoch || st.wants != asked.wants || st.news != asked.news {
			cancel()
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-next:
		}
	}
}

// bounded cuts a text of somebody else to a length in bytes, as valid UTF-8.
func bounded(text string, limit int) string {
	return strings.ToValidUTF8(text[:min(len(text), limit)], "")
}
