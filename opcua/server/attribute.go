package server

import (
	"github.com/gopcua/opcua/ua"

	"quorate/opcua/space"
)

// The Attribute service set (Part 4 §5.10).

// checkRead says what is wrong with a Read as a whole.
func (v *services) checkRead(r *ua.ReadRequest) ua.StatusCode {
	switch status := v.engine.operations(len(r.NodesToRead)); {
	case status != ua.StatusOK:
		return status
	case !(r.MaxAge >= 0): // NaN too
		return ua.StatusBadMaxAgeInvalid
	case !validTimestamps(r.TimestampsToReturn):
		return ua.StatusBadTimestampsToReturnInvalid
	}
	return ua.StatusOK
}

// read reads attributes. Values are always read from their source, so every MaxAge is satisfied.
func (v *services) read(in scope, s *session, r *ua.ReadRequest) (ua.Response, ua.StatusCode) {
	if status := v.checkRead(r); status != ua.StatusOK {
		return nil, status
	}
	ctx := space.ReadContext{Now: v.engine.wall(), Access: s.access()}
	if len(r.NodesToRead) > 1 {
		ctx.Shared = new(any)
	}
	block := make([]ua.DataValue, len(r.NodesToRead))
	results := make([]*ua.DataValue, len(block))
	arrays := 0
	for i, n := range r.NodesToRead {
		results[i] = &block[i]
		key := space.KeyOf(n.NodeID)
		if isDiagnosticsArray(key, n.AttributeID) {
			if arrays++; arrays > maxArraysPerRead {
				block[i] = ua.DataValue{EncodingMask: ua.DataValueStatusCode, Status: ua.StatusBadTooManyOperations}
				continue
			}
			v.renewSurvey()
		}
		in.space.Read(ctx, &block[i], key, n.AttributeID, n.IndexRange, n.DataEncoding, r.TimestampsToReturn)
		if status := in.status(ua.StatusOK); isBad(status) {
			block[i] = ua.DataValue{EncodingMask: ua.DataValueStatusCode, Status: status}
		}
	}
	return &ua.ReadResponse{Results: results}, ua.StatusOK
}

// write writes values.
func (v *services) write(in scope, s *session, r *ua.WriteRequest) (ua.Response, ua.StatusCode) {
	if status := v.engine.operations(len(r.NodesToWrite)); status != ua.StatusOK {
		return nil, status
	}
	bound := s.bound.Load()
	if bound == nil {
		return nil, ua.StatusBadSessionNotActivated
	}
	ctx := space.WriteContext{Now: v.engine.wall(), User: bound.identity, Access: s.access()}
	results := make([]ua.StatusCode, len(r.NodesToWrite))
	for i, w := range r.NodesToWrite {
		results[i] = in.status(in.space.Write(ctx, space.KeyOf(w.NodeID), w.AttributeID, w.IndexRange, w.Value))
	}
	return &ua.WriteResponse{Results: results}, ua.StatusOK
}

// checkHistoryRead says what is wrong with a HistoryRead as a whole.
func (v *services) checkHistoryRead(r *ua.HistoryReadRequest) ua.StatusCode {
	status := v.engine.operations(len(r.NodesToRead))
	if status == ua.StatusOK && !validTimestamps(r.TimestampsToReturn) {
		return ua.StatusBadTimestampsToReturnInvalid
	}
	return status
}

// historyRead says of every own node that it has no history.
func (v *services) historyRead(in scope, r *ua.HistoryReadRequest) (ua.Response, ua.StatusCode) {
	if status := v.checkHistoryRead(r); status != ua.StatusOK {
		return nil, status
	}
	results := make([]*ua.HistoryReadResult, len(r.NodesToRead))
	for i, n := range r.NodesToRead {
		results[i] = &ua.HistoryReadResult{StatusCode: in.status(noHistory(in.space, n.NodeID))}
	}
	return &ua.HistoryReadResponse{Results: results}, ua.StatusOK
}

// historyUpdate says so too. What an update wants with which node is not looked at.
func (v *services) historyUpdate(r *ua.HistoryUpdateRequest) (ua.Response, ua.StatusCode) {
	if status := v.engine.operations(len(r.HistoryUpdateDetails)); status != ua.StatusOK {
		return nil, status
	}
	results := make([]*ua.HistoryUpdateResult, len(r.HistoryUpdateDetails))
	for i := range results {
		results[i] = &ua.HistoryUpdateResult{StatusCode: ua.StatusBadHistoryOperationUnsupported}
	}
	return &ua.HistoryUpdateResponse{Results: results}, ua.StatusOK
}

func noHistory(sp *space.Space, node *ua.NodeID) ua.StatusCode {
	if _, ok := sp.Node(space.KeyOf(node)); !ok {
		return ua.StatusBadNodeIDUnknown
	}
	return ua.StatusBadHistoryOperationUnsupported
}
