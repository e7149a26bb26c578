package server

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/opcua/space"
)

// The variables of ServerDiagnostics (Part 5 §6.3.3). The summary is read from counters. The arrays
// are those of a survey, since a value function may not take the locks of sessions.

const (
	// DiagnosticsInterval is how often the arrays are renewed while they are monitored.
	DiagnosticsInterval = time.Second
	// surveyMaxAge is for how long a survey answers Reads.
	surveyMaxAge = 100 * time.Millisecond
	// maxArraysPerRead and maxArrayItems bound how often the arrays, which grow with the number of
	// clients, are encoded: for one Read, and for all monitored items of the server.
	maxArraysPerRead = 6
	maxArrayItems    = 24

	sessionArray      = id.Server_ServerDiagnostics_SessionsDiagnosticsSummary_SessionDiagnosticsArray
	securityArray     = id.Server_ServerDiagnostics_SessionsDiagnosticsSummary_SessionSecurityDiagnosticsArray
	subscriptionArray = id.Server_ServerDiagnostics_SubscriptionDiagnosticsArray
)

// isDiagnosticsArray reports whether an attribute is the value of one of the arrays.
func isDiagnosticsArray(k space.Key, attribute ua.AttributeID) bool {
	n, numeric := k.Numeric()
	return (n == sessionArray || n == securityArray || n == subscriptionArray) &&
		numeric && k.Namespace() == 0 && attribute == ua.AttributeIDValue
}

// diagnostics is what the server counts for ServerDiagnostics. Counters wrap, as a UInt32 does.
type diagnostics struct {
	sessions, timeouts, aborts, subscriptions atomic.Uint32
	arrayItems                                atomic.Int64

	mu        sync.Mutex            // a leaf
	intervals map[time.Duration]int // how many subscriptions publish at each

	surveying sync.Mutex // taken before all other locks
	surveyed  time.Time  // under surveying
	survey    atomic.Pointer[survey]
}

// moveInterval notes that a subscription has another publishing interval. 0 is none.
func (d *diagnostics) moveInterval(from, to time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.intervals == nil {
		d.intervals = map[time.Duration]int{}
	}
	if to > 0 {
		d.intervals[to]++
	}
	if d.intervals[from]--; d.intervals[from] <= 0 {
		delete(d.intervals, from)
	}
}

func (d *diagnostics) countIntervals() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.intervals)
}

// summary is the ServerDiagnosticsSummary (Part 5 §12.9). The server has no views.
func (v *services) summary() *ua.ServerDiagnosticsSummaryDataType {
	e := v.engine
	d := &e.diagnostics
	s := &ua.ServerDiagnosticsSummaryDataType{
		CurrentSessionCount:        uint32(v.sessions.count()),
		CumulatedSessionCount:      d.sessions.Load(),
		SessionTimeoutCount:        d.timeouts.Load(),
		SessionAbortCount:          d.aborts.Load(),
		CurrentSubscriptionCount:   uint32(e.subscriptions.Load()),
		CumulatedSubscriptionCount: d.subscriptions.Load(),
		PublishingIntervalCount:    uint32(d.countIntervals()),
	}
	for service := range serviceCount {
		of := &e.counts.requests[service]
		denied := uint32(of[classDenied].Load())
		rejected := denied + uint32(of[classLimited].Load()+of[classBad].Load())
		s.SecurityRejectedRequestsCount += denied
		s.RejectedRequestsCount += rejected
		if service == serviceCreateSession || service == serviceActivateSession {
			s.SecurityRejectedSessionCount += denied
			s.RejectedSessionCount += rejected
		}
	}
	return s
}

type summary = ua.ServerDiagnosticsSummaryDataType

// summaryParts are the summary's variable and its components.
var summaryParts = map[uint32]func(*summary) any{
	id.Server_ServerDiagnostics_ServerDiagnosticsSummary:                               func(s *summary) any { return ua.NewExtensionObject(s) },
	id.Server_ServerDiagnostics_ServerDiagnosticsSummary_ServerViewCount:               func(s *summary) any { return s.ServerViewCount },
	id.Server_ServerDiagnostics_ServerDiagnosticsSummary_CurrentSessionCount:           func(s *summary) any { return s.CurrentSessionCount },
	id.Server_ServerDiagnostics_ServerDiagnosticsSummary_CumulatedSessionCount:         func(s *summary) any { return s.CumulatedSessionCount },
	id.Server_ServerDiagnostics_ServerDiagnosticsSummary_SecurityRejectedSessionCount:  func(s *summary) any { return s.SecurityRejectedSessionCount },
	id.Server_ServerDiagnostics_ServerDiagnosticsSummary_RejectedSessionCount:          func(s *summary) any { return s.RejectedSessionCount },
	id.Server_ServerDiagnostics_ServerDiagnosticsSummary_SessionTimeoutCount:           func(s *summary) any { return s.SessionTimeoutCount },
	id.Server_ServerDiagnostics_ServerDiagnosticsSummary_SessionAbortCount:             func(s *summary) any { return s.SessionAbortCount },
	id.Server_ServerDiagnostics_ServerDiagnosticsSummary_PublishingIntervalCount:       func(s *summary) any { return s.PublishingIntervalCount },
	id.Server_ServerDiagnostics_ServerDiagnosticsSummary_CurrentSubscriptionCount:      func(s *summary) any { return s.CurrentSubscriptionCount },
	id.Server_ServerDiagnostics_ServerDiagnosticsSummary_CumulatedSubscriptionCount:    func(s *summary) any { return s.CumulatedSubscriptionCount },
	id.Server_ServerDiagnostics_ServerDiagnosticsSummary_SecurityRejectedRequestsCount: func(s *summary) any { return s.SecurityRejectedRequestsCount },
	id.Server_ServerDiagnostics_ServerDiagnosticsSummary_RejectedRequestsCount:         func(s *summary) any { return s.RejectedRequestsCount },
}

// Diagnostics returns the values of the variables of ServerDiagnostics, by their numbers in
// namespace 0. Nobody tells of their changes. It is for whoever makes the nodes to keep
// the arrays to administrators (space.Node.Role).
func (s *Server) Diagnostics() map[uint32]space.ValueFunc { return s.services.diagnosticValues() }

func (v *services) diagnosticValues() map[uint32]space.ValueFunc {
	all := map[uint32]space.ValueFunc{}
	for node, part := range summaryParts {
		all[node] = func(ctx space.ReadContext) *ua.DataValue {
			return &ua.DataValue{Value: ua.MustVariant(part(v.summary())), SourceTimestamp: ctx.Now}
		}
	}
	for _, node := range []uint32{sessionArray, securityArray, subscriptionArray} {
		all[node] = func(space.ReadContext) *ua.DataValue {
			if s := v.engine.diagnostics.survey.Load(); s != nil {
				return &ua.DataValue{Value: s.arrays[node], SourceTimestamp: s.at}
			}
			return &ua.DataValue{Status: ua.StatusBadWaitingForInitialData}
		}
	}
	return all
}

// renewSurvey makes a survey unless the last one is recent. No lock is held.
func (v *services) renewSurvey() {
	d := &v.engine.diagnostics
	d.surveying.Lock()
	defer d.surveying.Unlock()
	if time.Since(d.surveyed) >= surveyMaxAge {
		d.survey.Store(v.takeSurvey())
		d.surveyed = time.Now()
	}
}

// keepSurveying renews the survey while it is monitored, until ctx ends. It is not on the schedule,
// whose work must be short.
func (v *services) keepSurveying(ctx context.Context) {
	tick := time.NewTicker(DiagnosticsInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			if v.engine.diagnostics.arrayItems.Load() > 0 {
				v.renewSurvey()
			}
		}
	}
}
