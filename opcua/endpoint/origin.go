package endpoint

import (
	"context"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"
	"google.golang.org/protobuf/proto"

	"quorate/opcua/space"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
)

// originReview is how often the health of origins is looked at although no state has changed:
// latencies move with every read, and the tree doesn't tell of that.
const originReview = time.Second

var (
	originsKey         = stateKey("origins")
	unhealthyPlacesKey = stateKey("origins/UnhealthyPlaces") // No id has capitals.
)

var originStates = map[quoratev1.OriginState]string{
	quoratev1.OriginState_ORIGIN_STATE_UNSPECIFIED: "Unknown",
	quoratev1.OriginState_ORIGIN_STATE_HEALTHY:     "Healthy",
	quoratev1.OriginState_ORIGIN_STATE_DEGRADED:    "Degraded",
	quoratev1.OriginState_ORIGIN_STATE_UNHEALTHY:   "Unhealthy",
	quoratev1.OriginState_ORIGIN_STATE_DISABLED:    "Disabled",
}

// originVariables show how this member sees one origin.
var originVariables = []struct {
	variable
	value func(h *quoratev1.OriginHealth) any // nil: null
}{
	{variable{"State", "How this member sees the origin: Unknown, Healthy, Degraded, Unhealthy or Disabled.", id.String, false},
		func(h *quoratev1.OriginHealth) any { return originStates[h.GetState()] }},
	{variable{"Since", "When the state last changed.", id.UtcTime, false},
		func(h *quoratev1.OriginHealth) any {
			if h.GetSince() == nil {
				return nil
			}
			return h.GetSince().AsTime()
		}},
	{variable{"Failures", "Confirmed failures in a row.", id.UInt32, false},
		func(h *quoratev1.OriginHealth) any { return h.GetFailures() }},
	{variable{"Error", "The last failure, or why the origin calls itself degraded.", id.String, false},
		func(h *quoratev1.OriginHealth) any { return h.GetError() }},
	{variable{"Latency", "The median time to the first byte, of the last 100 reads and checks.", id.Duration, false},
		func(h *quoratev1.OriginHealth) any {
			if h.GetLatency() == nil {
				return nil
			}
			return milliseconds(h.GetLatency().AsDuration())
		}},
	{variable{"Relayed", "This member reads the origin through another one.", id.Boolean, false},
		func(h *quoratev1.OriginHealth) any { return h.GetRelayed() }},
}

// milliseconds is a value of the data type Duration.
func milliseconds(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

// originHealth finds an origin in what lookAtOrigins has kept, or the place where it would be.
func originHealth(seen *quoratev1.MemberOrigins, origin string) (int, bool) {
	return slices.BinarySearchFunc(seen.GetOrigins(), origin, func(h *quoratev1.OriginHealth, origin string) int {
		return strings.Compare(h.GetOrigin(), origin)
	})
}

// originCollection gives the origins' nodes. They show what was last seen of the tree, so that a
// read waits for none of its locks.
func (e *Endpoint) originCollection() (*space.Collection, error) {
	m := space.Member{Namespace: stateIndex, Prefix: "origins/", Type: standard(id.BaseObjectType)}
	for _, v := range originVariables {
		m.Variables = append(m.Variables, space.MemberVariable{
			Name: v.name, Description: v.description, DataType: standard(v.dataType), ValueRank: space.RankScalar,
			Value: func(ctx space.ReadContext, origin string) *ua.DataValue {
				seen := e.health.Load()
				i, ok := originHealth(seen, origin)
				if !ok {
					return bad(ctx, ua.StatusBadNodeIDUnknown) // It was unregistered a moment ago.
				}
				if value := v.value(seen.GetOrigins()[i]); value != nil {
					return good(ctx, value)
				}
				return null(ctx)
			},
		})
	}
	return space.NewCollection(m, space.Listing{
		Folder: originsKey,
		Has: func(origin string) bool {
			_, ok := originHealth(e.health.Load(), origin)
			return ok
		},
		IDs: func(after string) iter.Seq[string] {
			return func(yield func(string) bool) {
				for _, h := range e.health.Load().GetOrigins() {
					if h.GetOrigin() > after && !yield(h.GetOrigin()) {
						return
					}
				}
			}
		},
	})
}

// originNodes are the folder of origins, and what it has beside them.
func (e *Endpoint) originNodes(b *builder) {
	b.object(quorateKey, space.Organizes, originsKey, "Origins", id.FolderType)
	places := variable{"UnhealthyPlaces", "The places of the tree at which all origins are unhealthy for this member.", id.String, true}
	b.variable(originsKey, unhealthyPlacesKey, places, func(ctx space.ReadContext) *ua.DataValue {
		return good(ctx, append([]string{}, e.health.Load().GetUnhealthyPlaces()...))
	})
}

// followOrigins pushes the health of the origins until ctx ends.
func (e *Endpoint) followOrigins(ctx context.Context) {
	for {
		changed := e.cfg.Tree.Changed() // Before looking, so that no change falls between.
		e.lookAtOrigins()
		select {
		case <-ctx.Done():
			return
		case <-time.After(pushInterval):
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-time.After(originReview):
		}
	}
}

// lookAtOrigins keeps what the tree tells a viewer, as all sessions share these nodes.
func (e *Endpoint) lookAtOrigins() {
	status := e.cfg.Tree.Status(pki.RoleViewer)
	seen := &quoratev1.MemberOrigins{
		UnhealthyPlaces: status.GetUnhealthyPlaces(),
		Origins: slices.SortedFunc(slices.Values(status.GetOrigins()), func(a, b *quoratev1.OriginHealth) int {
			return strings.Compare(a.GetOrigin(), b.GetOrigin())
		}),
	}
	if before := e.health.Swap(seen); !proto.Equal(before, seen) {
		e.space.ChangedWhere(e.origins.Owns) // UnhealthyPlaces has the form of an origin's key.
	}
}
