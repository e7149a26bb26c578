package rpc

import (
	"errors"
	"net/http"
	"path"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"quorate/fsm"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// The state machine puts what it applies into the audit trail. Config.Trail is told of the rest.

// appliedRefusal marks a refusal that the state machine has given to an entry of the log.
type appliedRefusal struct{ error }

func (a appliedRefusal) Unwrap() error { return a.error }

// refusedInLog is the refusal in the outcome of a proposal, marked unless it was not admitted.
func refusedInLog(o *logv1.Outcome) error {
	err := refused(o)
	if err == nil || o.GetRefusal().GetReason() == fsm.ReasonNotYetSupported {
		return err
	}
	return appliedRefusal{err}
}

// wasApplied says whether the answer to a change is the state machine's. err is the service's own.
func wasApplied(request any, err error) bool {
	if err != nil {
		return errors.As(err, new(appliedRefusal))
	}
	switch request.(type) {
	case interface{ GetRequestId() string }, *quoratev1.AnswerAuditRequest:
		return true
	}
	return false
}

// trailChange tells the trail of a change that the state machine has not recorded.
func (s *Server) trailChange(r AuditRecord) {
	record := &quoratev1.AuditRecord{
		Actor: r.Actor, Method: path.Base(r.Method), Result: string(r.Outcome), Reason: r.Reason, RequestId: r.RequestID,
	}
	if r.Reason == "" && r.Code != codes.OK {
		record.Reason = r.Code.String()
	}
	record.Object, record.Detail = fsm.AuditSubject(r.Request)
	s.trail(record)
}

// trailDenial tells the trail of a read or a stream, if it was refused because of who asked.
func (s *Server) trailDenial(c *call, request any, err error) {
	if code := status.Code(err); code != codes.PermissionDenied && code != codes.Unauthenticated {
		return
	}
	record := &quoratev1.AuditRecord{
		Actor: c.caller.actor(), Method: path.Base(c.method), Result: fsm.AuditRefused, Reason: reasonOf(status.Convert(err)),
	}
	if message, ok := request.(proto.Message); ok {
		record.Object, _ = fsm.AuditSubject(message)
	}
	s.trail(record)
}

// trailRequest tells the trail of an HTTP request that no service has seen, if it was refused
// because of who asked. The query is left out: it may hold anything.
func (s *Server) trailRequest(r *http.Request, st *status.Status) {
	if st.Code() != codes.PermissionDenied && st.Code() != codes.Unauthenticated {
		return
	}
	// Without a time it names a caller whose certificate has expired, too.
	who, _ := restCaller(r.TLS, s.config.Credentials != nil, r.RemoteAddr, time.Time{})
	who.address = r.RemoteAddr
	s.trail(&quoratev1.AuditRecord{
		Actor: who.actor(), Method: "HTTP", Object: r.Method + " " + r.URL.EscapedPath(), Result: fsm.AuditRefused, Reason: reasonOf(st),
	})
}

// trail gives a record its class, and hands it over.
func (s *Server) trail(r *quoratev1.AuditRecord) {
	switch {
	case r.GetActor().GetName() == "":
		r.Class, r.Actor = fsm.AuditStrangers, &quoratev1.Actor{Address: r.GetActor().GetAddress()}
	case r.GetResult() == fsm.AuditRefused || r.GetResult() == fsm.AuditFailed:
		r.Class = fsm.AuditRefusals
	default:
		r.Class = fsm.AuditClassOf(r.GetMethod())
	}
	s.config.Trail(r)
}
