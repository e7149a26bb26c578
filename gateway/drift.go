package gateway

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	quoratev1 "quorate/proto/quorate/v1"
)

// compareTimeout bounds the comparison of one source with one other server's.
const compareTimeout = time.Minute

// driftKey is a source, and the server with which this one compares it.
type driftKey struct{ source, server string }

// Compare has the Primary of a set compare the nodes, types and namespaces of its sources with
// those of each server that reaches them at other URLs. What is new is given to report, until that
// succeeds. Calls must not overlap.
func (in *Inspector) Compare(ctx context.Context, report func(context.Context, *quoratev1.SourceDrift) error) {
	set, self := in.cfg.Gateway.Set(), in.cfg.Gateway.cfg.Member
	servers, drifts := set.GetServers(), map[driftKey]*quoratev1.SourceDrift{}
	primary := max(slices.IndexFunc(servers, func(s *quoratev1.RedundantServer) bool { return s.GetRole() == "Primary" }), 0)
	for _, settings := range set.GetSources() {
		for _, server := range servers {
			key := driftKey{settings.GetId(), server.GetMember()}
			if servers[primary].GetMember() != self || slices.Equal(URLsOf(settings, self), URLsOf(settings, key.server)) {
				continue
			}
			last := in.drifts[key] // Only this function changes them.
			if drifts[key] = last; ctx.Err() != nil {
				continue
			}
			now := in.driftOf(ctx, View{self, set.GetId(), settings}, View{key.server, set.GetId(), settings})
			if now != nil && (now.GetDifferences()+last.GetDifferences() == 0 || proto.Equal(now, last) || report(ctx, now) == nil) {
				drifts[key] = now
			}
		}
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	in.drifts = drifts
}

// driftOf is nil where one of the two can't be read, which their states show.
func (in *Inspector) driftOf(ctx context.Context, a, b View) *quoratev1.SourceDrift {
	ctx, cancel := context.WithTimeout(ctx, compareTimeout)
	defer cancel()
	both := in.surveyBoth(ctx, [2]View{a, b}, "", false)
	if both[0].err != nil || both[1].err != nil {
		return nil
	}
	all := differences(both[0].SurveyResponse, both[1].SurveyResponse)
	drift := &quoratev1.SourceDrift{Set: a.Set, Source: a.Source.GetId(), A: a.Member, B: b.Member, Differences: uint32(len(all))}
	if len(all) > 0 {
		d := all[0]
		drift.Example = clipped(fmt.Sprintf("%s %s: %s at %s, %s at %s",
			d.GetKind(), d.GetPath(), cmp.Or(d.GetA(), "missing"), a.Member, cmp.Or(d.GetB(), "missing"), b.Member), maxShownBytes)
	}
	return drift
}

// differences is how many the last comparison found in a source.
func (in *Inspector) differences(source string) (count uint32) {
	in.mu.Lock()
	defer in.mu.Unlock()
	for key, drift := range in.drifts {
		if key.source == source {
			count += drift.GetDifferences()
		}
	}
	return count
}
