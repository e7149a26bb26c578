package origins

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
)

// candidate is an origin that could hold a path.
type candidate struct {
	*origin
	// rel is the path within the origin.
	rel string
}

// The classes of a route, the best first.
const (
	classHealthy = iota
	classDegraded
	classAvoided
	classUnhealthy
)

// route returns the candidates for a path in the order in which they are tried: by class, priority
// and median latency; the unhealthy ones by failures and priority.
func (v *view) route(who pki.Role, path string) []candidate {
	type ranked struct {
		candidate
		standing
		class int
	}
	var all []ranked
	for _, o := range v.origins {
		if rel, ok := below(o.place, path); ok && o.readableBy(who) {
			r := ranked{candidate: candidate{o, rel}, standing: o.health.now()}
			if r.class = r.candidate.class(r.state); r.class != classUnhealthy {
				r.failures = 0
			}
			all = append(all, r)
		}
	}
	for i := range all {
		if all[i].samples > 0 {
			continue
		}
		var peers []time.Duration
		for _, r := range all {
			if r.priority == all[i].priority && r.samples > 0 {
				peers = append(peers, r.p50)
			}
		}
		if slices.Sort(peers); len(peers) > 0 {
			all[i].p50 = peers[len(peers)/2]
		}
	}
	slices.SortFunc(all, func(a, b ranked) int {
		return cmp.Or(cmp.Compare(a.class, b.class), cmp.Compare(a.failures, b.failures),
			cmp.Compare(a.priority, b.priority), cmp.Compare(a.p50, b.p50), cmp.Compare(a.id, b.id))
	})
	route := make([]candidate, len(all))
	for i, r := range all {
		route[i] = r.candidate
	}
	return route
}

func (c candidate) class(state quoratev1.OriginState) int {
	switch {
	case state == stateUnhealthy:
		return classUnhealthy
	case c.health.avoids(c.rel):
		return classAvoided
	case state == stateHealthy:
		return classHealthy
	default:
		return classDegraded
	}
}

// Route says which origin a read of a path would go to, and why. It asks every origin once.
func (t *Tree) Route(ctx context.Context, who pki.Role, path string, fresh bool) (*quoratev1.RouteFileResponse, error) {
	path, err := t.admit(ctx, who, path)
	if err != nil {
		return nil, err
	}
	v := t.view.Load()
	route := v.route(who, path)
	response, pin := &quoratev1.RouteFileResponse{}, v.pin(path)
	var served replica
	for i, asked := range askAll(route, fresh) {
		a, err := asked.wait(ctx)
		if err != nil {
			return nil, err
		}
		c := route[i]
		row := &quoratev1.Replica{Health: c.status(), Priority: c.priority}
		r := replica{c, a.record}
		if a.holds() {
			row.File = r.describe(path, a.silent())
		}
		switch {
		case a.silent():
			row.Why = "does not answer: " + validText(a.err.Error())
		case a.err != nil:
			row.Why = validText(a.err.Error())
		case !a.holds():
			row.Why = "does not hold it"
		case r.knownFault(pin) != nil:
			row.Why = r.knownFault(pin).Error()
		case served.origin == nil:
			served, response.Origin = r, c.id
			row.Why = "is read: " + c.standingText()
		case !r.agrees(served):
			row.Why = fmt.Sprintf("differs from %s, so a read can't go on here: %s", served.id, c.standingText())
		default:
			row.Why = "stands by: " + c.standingText()
		}
		response.Replicas = append(response.Replicas, row)
	}
	return response, nil
}

func (c candidate) standingText() string {
	s := c.health.now()
	text := fmt.Sprintf("%s, priority %d", stateName(s.state), c.priority)
	if s.samples > 0 {
		text += fmt.Sprintf(", %v to the first byte", s.p50.Round(time.Microsecond))
	}
	if c.health.avoids(c.rel) {
		text += ", but this path has failed there"
	}
	return text
}
