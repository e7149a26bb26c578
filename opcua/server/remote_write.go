package server

import (
	"context"

	"github.com/gopcua/opcua/ua"
)

// RemoteWriter changes the nodes of a [Remote], under the same rules as its methods. It also decides
// who may: it gets the requests of every role.
type RemoteWriter interface {
	Write(ctx context.Context, by RemoteCaller, values []*ua.WriteValue) []ua.StatusCode
	// Call calls methods of remote objects.
	Call(ctx context.Context, by RemoteCaller, methods []*ua.CallMethodRequest) []*ua.CallMethodResult
}

// RemoteCaller is who asks for a change.
type RemoteCaller struct {
	Identity
	// Address is that of the client: HOST:PORT.
	Address string
}

func (s *session) remoteCaller() RemoteCaller {
	bound := s.bound.Load()
	return RemoteCaller{Identity: bound.identity, Address: bound.ch.RemoteAddr().String()}
}

// writeTrip is the trip of a Write, or nil.
func (v *services) writeTrip(s *session, r *ua.WriteRequest) *trip {
	if v.cfg.RemoteWriter == nil || v.engine.operations(len(r.NodesToWrite)) != ua.StatusOK {
		return nil
	}
	var by RemoteCaller
	t := split[*ua.WriteValue, ua.StatusCode]{
		ops: r.NodesToWrite, ordered: true,
		node: func(w *ua.WriteValue) *ua.NodeID { return w.NodeID },
		remote: func(ctx context.Context, values []*ua.WriteValue) []ua.StatusCode {
			return v.cfg.RemoteWriter.Write(ctx, by, values)
		},
		own: func(values []*ua.WriteValue) ua.Request {
			return &ua.WriteRequest{RequestHeader: r.RequestHeader, NodesToWrite: values}
		},
		results: func(resp ua.Response) []ua.StatusCode { return resp.(*ua.WriteResponse).Results },
		failed:  func(status ua.StatusCode) ua.StatusCode { return status },
		respond: func(results []ua.StatusCode) ua.Response { return &ua.WriteResponse{Results: results} },
	}.trip(v.cfg.Remote)
	if t != nil {
		by = s.remoteCaller() // Now: the session may have another user when the trip's turn comes.
	}
	return t
}

// callTrip is the trip of a Call, or nil. A method is called where its object is (Part 4 §5.12.2).
func (v *services) callTrip(s *session, r *ua.CallRequest) *trip {
	if v.cfg.RemoteWriter == nil || len(r.MethodsToCall) > v.limits.MaxMethodsPerCall {
		return nil
	}
	var by RemoteCaller
	t := split[*ua.CallMethodRequest, *ua.CallMethodResult]{
		ops: r.MethodsToCall, ordered: true,
		node: func(m *ua.CallMethodRequest) *ua.NodeID { return m.ObjectID },
		remote: func(ctx context.Context, methods []*ua.CallMethodRequest) []*ua.CallMethodResult {
			return v.cfg.RemoteWriter.Call(ctx, by, methods)
		},
		own: func(methods []*ua.CallMethodRequest) ua.Request {
			return &ua.CallRequest{RequestHeader: r.RequestHeader, MethodsToCall: methods}
		},
		results: func(resp ua.Response) []*ua.CallMethodResult { return resp.(*ua.CallResponse).Results },
		failed:  func(status ua.StatusCode) *ua.CallMethodResult { return &ua.CallMethodResult{StatusCode: status} },
		respond: func(results []*ua.CallMethodResult) ua.Response { return &ua.CallResponse{Results: results} },
	}.trip(v.cfg.Remote)
	if t != nil {
		by = s.remoteCaller()
	}
	return t
}
