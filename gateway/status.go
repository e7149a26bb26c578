package gateway

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"quorate/gateway/source"
	peerv1 "quorate/proto/quorate/peer/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// The states of a quoratev1.SourceState.
const (
	StateConnecting = "Connecting"
	StateConnected  = "Connected"
	StateRelayed    = "Relayed"
	StateLost       = "Lost"
	StateUnknown    = "Unknown"
)

const (
	// statesTimeout is how long a member may take to say how it reaches its sources.
	statesTimeout = 1500 * time.Millisecond
	// checkTimeout is how long a source may take to answer a check.
	checkTimeout = 3 * time.Second
	// maxErrorBytes bounds an error that is passed on, which may quote what a source said.
	maxErrorBytes = 1024
)

// InspectorConfig is what an Inspector needs. All fields are required.
type InspectorConfig struct {
	Gateway *Gateway
	// Dial returns a connection to another member.
	Dial func(member string) (grpc.ClientConnInterface, error)
	// Admit says why the caller of a context is not served.
	Admit func(context.Context) error
}

// Inspector shows people the sources as any member sees them. It has both ends of the
// InspectService. Make it with NewInspector, and Attach it before it is used.
type Inspector struct {
	cfg      InspectorConfig
	attached chan struct{}
	// surveys has a token for each that runs here.
	surveys chan struct{}

	mu     sync.Mutex
	drifts map[driftKey]*quoratev1.SourceDrift
}

// NewInspector registers the service. Calls of other members wait for Attach.
func NewInspector(port grpc.ServiceRegistrar) *Inspector {
	in := &Inspector{attached: make(chan struct{}), surveys: make(chan struct{}, maxSurveys)}
	peerv1.RegisterInspectServiceServer(port, inspectServer{in: in})
	return in
}

// Attach gives the inspector its member, once.
func (in *Inspector) Attach(cfg InspectorConfig) {
	in.cfg = cfg
	close(in.attached)
}

// InspectError says why a member could not show a source.
type InspectError struct {
	// Field is that of the request which is wrong, if one is.
	Field, Message string
}

func (e *InspectError) Error() string { return e.Message }

// inspectAt has a member answer a question: this one by here, others by there.
func inspectAt[Q, A any](ctx context.Context, in *Inspector, member string, question Q,
	here func(context.Context, Q) (A, error), there func(peerv1.InspectServiceClient, context.Context, Q, ...grpc.CallOption) (A, error),
) (answer A, err error) {
	if member == in.cfg.Gateway.cfg.Member {
		answer, err = here(ctx, question)
	} else if conn, failed := in.cfg.Dial(member); failed != nil {
		err = failed
	} else {
		answer, err = there(peerv1.NewInspectServiceClient(conn), ctx, question)
	}
	switch st := status.Convert(err); st.Code() {
	case codes.OK:
		return answer, nil
	case codes.InvalidArgument:
		return answer, &InspectError{"node", st.Message()}
	case codes.FailedPrecondition:
		return answer, &InspectError{"", member + ": " + st.Message()}
	default:
		return answer, &InspectError{"", fmt.Sprintf("%s does not answer: %s", member, clipped(st.Message(), maxErrorBytes))}
	}
}

// unreadable is the error of a source that can't be read, as inspectAt knows it.
func unreadable(format string, args ...any) error {
	return status.Error(codes.FailedPrecondition, clipped(fmt.Sprintf(format, args...), maxErrorBytes))
}

// clipped returns a text as valid UTF-8 of at most so many bytes.
func clipped(text string, most int) string {
	const more = "…"
	if text = strings.ToValidUTF8(text, "?"); len(text) > most {
		return strings.ToValidUTF8(text[:most-len(more)], "") + more
	}
	return text
}

// List asks the servers of sets how they reach their sources, after a sign of life if check is set.
func (in *Inspector) List(ctx context.Context, sets []*quoratev1.RedundantSet, check bool) (all []*quoratev1.ListedSource) {
	limit := statesTimeout
	if check {
		limit += checkTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var asking sync.WaitGroup
	defer asking.Wait()
	for _, set := range sets {
		first := len(all)
		for _, settings := range set.GetSources() {
			all = append(all, &quoratev1.ListedSource{Set: set.GetId(), Source: settings, States: make([]*quoratev1.SourceState, len(set.GetServers()))})
		}
		rows := all[first:]
		for i := 0; i < len(set.GetServers()) && len(rows) > 0; i++ {
			member := set.GetServers()[i].GetMember()
			asking.Go(func() {
				answer, err := inspectAt(ctx, in, member, &peerv1.SourceStatesRequest{Check: check}, in.states, peerv1.InspectServiceClient.SourceStates)
				for _, row := range rows {
					state := answer.GetStates()[row.GetSource().GetId()]
					if state == nil || answer.GetSet() != set.GetId() {
						why := cmp.Or(err, errors.New("it has yet to put this topology into effect"))
						state = &quoratev1.SourceState{State: StateUnknown, Error: why.Error()}
					}
					state.Member, row.States[i] = member, state
				}
			})
		}
	}
	return all
}

// States says how this member reaches each of its sources, by their ids.
func (in *Inspector) States() map[string]*quoratev1.SourceState {
	states := map[string]*quoratev1.SourceState{}
	for _, l := range in.cfg.Gateway.links() {
		states[l.settings.GetId()] = in.stateOf(l)
	}
	return states
}

// Lost is States of the sources that this member has tried and fails to reach.
func (in *Inspector) Lost() (lost []*quoratev1.SourceState) {
	states := in.States()
	for _, id := range slices.Sorted(maps.Keys(states)) {
		if s := states[id]; s.GetState() == StateLost || s.GetState() == StateConnecting && s.GetError() != "" {
			s.Source = id
			lost = append(lost, s)
		}
	}
	return lost
}

func (in *Inspector) stateOf(l *link) *quoratev1.SourceState {
	s := l.Status()
	state := &quoratev1.SourceState{
		State: StateConnecting, Since: timestamppb.New(s.Since), Url: s.URL, MonitoredItems: uint32(s.Items),
		Differences: in.differences(l.settings.GetId()),
	}
	switch {
	case s.Connected && s.Relayed:
		state.State, state.Latency = StateRelayed, durationpb.New(s.Latency)
	case s.Connected:
		state.State, state.Latency = StateConnected, durationpb.New(s.Latency)
	case s.Connections > 0:
		state.State = StateLost
	}
	if s.Err != nil {
		state.Error = clipped(s.Err.Error(), maxErrorBytes)
	}
	return state
}

func (in *Inspector) states(ctx context.Context, request *peerv1.SourceStatesRequest) (*peerv1.SourceStatesResponse, error) {
	now := in.cfg.Gateway.current.Load()
	answer := &peerv1.SourceStatesResponse{Set: now.set.GetId(), States: map[string]*quoratev1.SourceState{}}
	var checking sync.WaitGroup
	for _, l := range now.links {
		state := in.stateOf(l)
		if answer.States[l.settings.GetId()] = state; request.GetCheck() && state.GetLatency() != nil {
			checking.Go(func() { checkNow(ctx, l, state) })
		}
	}
	checking.Wait()
	return answer, nil
}

// checkNow finds a source that has fallen silent before its time-out does.
func checkNow(ctx context.Context, l *link, state *quoratev1.SourceState) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	asked := time.Now()
	_, err := source.Call[*ua.ReadResponse](ctx, l.Source, &ua.ReadRequest{NodesToRead: []*ua.ReadValueID{
		attributeOf(ua.NewNumericNodeID(0, id.Server_ServerStatus_State), ua.AttributeIDValue),
	}})
	if state.Latency = durationpb.New(time.Since(asked)); err != nil {
		state.State, state.Latency, state.Since = StateLost, nil, timestamppb.New(asked)
		state.Error = "it did not answer the check: " + statusText(source.StatusOf(err))
	}
}

// inspectServer answers other members.
type inspectServer struct {
	peerv1.UnimplementedInspectServiceServer
	in *Inspector
}

func admitted[Q, A any](ctx context.Context, in *Inspector, question Q, here func(context.Context, Q) (A, error)) (none A, err error) {
	select {
	case <-in.attached:
	case <-ctx.Done():
		return none, ctx.Err()
	}
	if err := in.cfg.Admit(ctx); err != nil {
		return none, err
	}
	return here(ctx, question)
}

func (s inspectServer) SourceStates(ctx context.Context, request *peerv1.SourceStatesRequest) (*peerv1.SourceStatesResponse, error) {
	return admitted(ctx, s.in, request, s.in.states)
}

func (s inspectServer) Tags(ctx context.Context, request *peerv1.TagsRequest) (*peerv1.TagsResponse, error) {
	return admitted(ctx, s.in, request, s.in.tags)
}

func (s inspectServer) Survey(ctx context.Context, request *peerv1.SurveyRequest) (*peerv1.SurveyResponse, error) {
	return admitted(ctx, s.in, request, s.in.survey)
}
