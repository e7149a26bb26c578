package admin

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net/url"
	"strings"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	quoratev1 "quorate/proto/quorate/v1"
)

// outageField is the box that who wants an outage has to tick.
const outageField = "outage"

// reasonOutage is the page's own reason for a form whose box is not ticked.
const reasonOutage = "OUTAGE_NOT_ACCEPTED"

// outages are the sets that a change leaves without a Healthy server. A plan shows them first, and the change is made only if its order accepts them.
type outages []*quoratev1.Outage

// Mark is the value of the box. It is of these very outages, so that a tick does not cover what has gone wrong since.
func (all outages) Mark() string {
	sum := sha256.New()
	for _, outage := range all {
		_, _ = fmt.Fprintf(sum, "%q%q", outage.GetSet(), outage.GetText())
	}
	return hex.EncodeToString(sum.Sum(nil)[:8])
}

// Instead leads to the swap that avoids an outage; nil if none does.
func (outages) Instead(outage *quoratev1.Outage) *action {
	if outage.GetSwapTo() == "" {
		return nil
	}
	return &action{ID: "instead-" + outage.GetSet(), Path: swapPath(outage.GetSet(), outage.GetSwapTo()), Label: "Make " + outage.GetSwapTo() + " the Primary…"}
}

func swapPath(set, to string) string {
	return setPath(set) + "/swap?" + url.Values{"to": {to}}.Encode()
}

// accept refuses outages that the form has not accepted. They are to be of a plan that was made after the form was posted.
func (o order) accept(all outages) error {
	if len(all) == 0 || o.form.Get(outageField) == all.Mark() {
		return nil
	}
	var reasons []string
	for _, outage := range all {
		reasons = append(reasons, outage.GetText())
	}
	st, err := status.New(codes.FailedPrecondition, strings.Join(reasons, ". ")+".").WithDetails(&errdetails.ErrorInfo{Reason: reasonOutage})
	if err != nil {
		return err
	}
	return st.Err()
}

// planChange asks what a change would bring, for showing it: of this member's own state, as pages are.
func (r *reader) planChange(ctx context.Context, request *quoratev1.PlanChangeRequest) (*quoratev1.PlanChangeResponse, error) {
	request.Read = r.local()
	return quoratev1.NewTopologyServiceClient(r.conn).PlanChange(ctx, request)
}

// replan plans a change once more as its form is posted, since a server may have died meanwhile, and refuses outages that were not accepted.
func (r *reader) replan(ctx context.Context, o order, request *quoratev1.PlanChangeRequest) (*quoratev1.PlanChangeResponse, error) {
	planned, err := quoratev1.NewTopologyServiceClient(r.conn).PlanChange(ctx, request)
	if err != nil {
		return nil, err
	}
	return planned, o.accept(planned.GetPlan().GetOutages())
}

// replanDraft does so for a document. Of a draft that was overtaken the publish itself tells whether that was by this very form.
func (r *reader) replanDraft(ctx context.Context, o order, draft *quoratev1.Topology) error {
	planned, err := planDraft(ctx, r, draft, o.based)
	switch {
	case overtaken(err):
		return nil
	case err != nil:
		return err
	}
	return o.accept(planned.Outages)
}

// overtaken tells whether a plan failed because the generation that it is based on is no longer current.
func overtaken(err error) bool { return err != nil && pageErrorOf(err).Current != 0 }
