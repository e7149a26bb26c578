package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	quoratev1 "quorate/proto/quorate/v1"
)

// healthAnswer is what members say of origins.
type healthAnswer interface {
	proto.Message
	GetMembers() []*quoratev1.MemberOrigins
}

const exitCodeUsage = "end with exit code 3 unless every member answers and finds every enabled origin healthy"

func newOriginHealth(o *options) *cobra.Command {
	cmd := &cobra.Command{
		Use: "health", Short: "Show how each member sees each origin", Args: cobra.NoArgs,
		Long: `Health asks all members what their last checks and reads found, and shows it with the median time to the first byte. A member that does
not reach an origin itself reads through another one, which is marked "relayed".`,
		Example: "  quorate origin health --exit-code   # for a monitor",
	}
	exit := cmd.Flags().Bool("exit-code", false, exitCodeUsage)
	cmd.RunE = o.withFiles(func(ctx context.Context, c originClients, _ []string) error {
		answer, err := c.GetOriginHealth(ctx, &quoratev1.GetOriginHealthRequest{})
		if err != nil {
			return err
		}
		return o.showHealth(answer, "", *exit)
	})
	return cmd
}

func newOriginCheck(o *options) *cobra.Command {
	cmd := &cobra.Command{
		Use: "check [ID]", Short: "Have all members check one origin, or all, now", Example: "  quorate origin check nas --exit-code",
		Args: cobra.MaximumNArgs(1), ValidArgsFunction: o.completeOrigin,
	}
	exit := cmd.Flags().Bool("exit-code", false, exitCodeUsage)
	cmd.RunE = o.withFiles(func(ctx context.Context, c originClients, ids []string) error {
		id := strings.Join(ids, "")
		answer, err := c.CheckOrigins(ctx, &quoratev1.CheckOriginsRequest{Id: id})
		if err != nil {
			return err
		}
		return o.showHealth(answer, id, *exit)
	})
	return cmd
}

// showHealth prints an answer; of one origin if only is not empty.
func (o *options) showHealth(answer healthAnswer, only string, exit bool) error {
	members := answer.GetMembers()
	for _, m := range members {
		m.Origins = slices.DeleteFunc(m.Origins, func(h *quoratev1.OriginHealth) bool { return only != "" && h.GetOrigin() != only })
	}
	err := o.show(answer, func(p *printer) {
		printHealth(p, members)
		if only == "" {
			printDataPlanes(p, members)
		}
	})
	if trouble := healthTrouble(members); err == nil && exit && len(trouble) > 0 {
		return &unmetError{strings.Join(trouble, ", ")}
	}
	return err
}

// healthByOrigin has a row for each origin, with a place for each member.
func healthByOrigin(members []*quoratev1.MemberOrigins) map[string][]*quoratev1.OriginHealth {
	rows := map[string][]*quoratev1.OriginHealth{}
	for i, m := range members {
		for _, h := range m.GetOrigins() {
			if rows[h.GetOrigin()] == nil {
				rows[h.GetOrigin()] = make([]*quoratev1.OriginHealth, len(members))
			}
			rows[h.GetOrigin()][i] = h
		}
	}
	return rows
}

// worstState is the state of an origin for the member that sees it worst.
func worstState(row []*quoratev1.OriginHealth) string {
	order := []string{"disabled", "healthy", "unknown", "degraded", "unhealthy"}
	worst := 0
	for _, h := range row {
		if h != nil {
			worst = max(worst, slices.Index(order, originState(h.GetState()).text))
		}
	}
	return order[worst]
}

// healthTrouble names each origin and member that is not well.
func healthTrouble(members []*quoratev1.MemberOrigins) (trouble []string) {
	rows := healthByOrigin(members)
	for _, id := range sortedKeys(rows) {
		if state := worstState(rows[id]); state != "healthy" && state != "disabled" {
			trouble = append(trouble, "origin "+id+" is "+state)
		}
	}
	for _, m := range members {
		if m.GetError() != "" {
			trouble = append(trouble, "member "+m.GetMember()+" did not answer")
		}
	}
	return trouble
}

// remarks are lines beneath a table. What several members say alike is one line.
type remarks struct {
	order []remark
	by    map[remark][]string
}

type remark struct{ subject, text string }

func (r *remarks) add(member, subject, text string) {
	if text == "" {
		return
	}
	key := remark{subject, text}
	if r.by[key] == nil {
		r.order = append(r.order, key)
	}
	r.by[key] = append(r.by[key], member)
}

func printHealth(p *printer, members []*quoratev1.MemberOrigins) {
	headings, notes := []string{"ORIGIN"}, remarks{by: map[remark][]string{}}
	var rows [][]cell
	byOrigin := healthByOrigin(members)
	for _, id := range sortedKeys(byOrigin) {
		row := text(id)
		for i, h := range byOrigin[id] {
			row = append(row, healthCell(h))
			notes.add(members[i].GetMember(), id, h.GetError())
			if n := int(h.GetAvoidedPaths()); n > 0 && h.GetError() == "" {
				notes.add(members[i].GetMember(), id, "avoided for "+counted(n, "path")+" that failed there")
			}
		}
		rows = append(rows, row)
	}
	for _, m := range members {
		headings = append(headings, m.GetMember())
		notes.add(m.GetMember(), "no answer", m.GetError())
		notes.add(m.GetMember(), "files to keep are missing", m.GetKeepError())
		notes.add(m.GetMember(), "places without a healthy origin", strings.Join(m.GetUnhealthyPlaces(), ", "))
		for _, c := range m.GetConflicts() {
			notes.add(m.GetMember(), "conflict in "+shownName(c.GetPath()), c.GetConflict())
		}
	}
	if len(rows) == 0 {
		p.line("there is no origin that you may read")
	} else {
		p.table(headings, rows)
	}
	if len(notes.order) > 0 {
		p.line("")
	}
	for _, note := range notes.order {
		p.line("%s", singleLine(fmt.Sprintf("%s (%s): %s", note.subject, strings.Join(notes.by[note], ", "), note.text)))
	}
}

func healthCell(h *quoratev1.OriginHealth) cell {
	if h == nil {
		return cell{}
	}
	c := originState(h.GetState())
	if h.GetState() == quoratev1.OriginState_ORIGIN_STATE_HEALTHY {
		c.text = strings.TrimSpace(c.text + " " + latencyText(h))
	}
	if h.GetRelayed() {
		c.text += ", relayed"
	}
	return c
}

func printDataPlanes(p *printer, members []*quoratev1.MemberOrigins) {
	var rows [][]cell
	for _, m := range members {
		if len(m.GetOrigins()) > 0 {
			rows = append(rows, text(m.GetMember(), m.GetReads(), m.GetStaleReads(), m.GetFailedReads(), m.GetFailovers(),
				sizeText(m.GetCacheBytes())+" of "+sizeText(m.GetCacheLimit())))
		}
	}
	if len(rows) > 0 {
		p.line("")
		p.table([]string{"MEMBER", "READS", "STALE", "FAILED", "FAIL-OVERS", "CACHE"}, rows)
	}
}

// statusHealthLimit is how long status waits for the health of origins, for which all members are asked.
const statusHealthLimit = 3 * time.Second

// originOverview is what status says of origins. Its parts are nil where they are not known.
type originOverview struct {
	registry *quoratev1.ListOriginsResponse
	health   *quoratev1.GetOriginHealthResponse
}

func lookAtOrigins(ctx context.Context, group *connection, read *quoratev1.ReadOptions) (s originOverview, err error) {
	s.registry, err = quoratev1.NewOriginServiceClient(group).ListOrigins(ctx, &quoratev1.ListOriginsRequest{Read: read})
	if status.Code(err) == codes.Unimplemented {
		return s, nil // The member is too old to know of any.
	}
	if len(s.registry.GetOrigins()) > 0 {
		ctx, cancel := context.WithTimeout(ctx, statusHealthLimit)
		defer cancel()
		// The rest of the status is wanted all the more if this fails.
		s.health, _ = quoratev1.NewFileServiceClient(group).GetOriginHealth(ctx, &quoratev1.GetOriginHealthRequest{})
	}
	return s, err
}

// print prints nothing where there is no origin.
func (s originOverview) print(p *printer) {
	if len(s.registry.GetOrigins()) == 0 {
		return
	}
	rows, ids := healthByOrigin(s.health.GetMembers()), map[string][]string{}
	for _, r := range s.registry.GetOrigins() {
		id, state := r.GetOrigin().GetId(), "unknown"
		if rows[id] != nil || !r.GetOrigin().GetEnabled() {
			state = worstState(rows[id])
		}
		ids[state] = append(ids[state], id)
	}
	parts := []string{fmt.Sprintf("%d healthy", len(ids["healthy"]))}
	for _, state := range []string{"degraded", "unhealthy", "unknown", "disabled"} {
		if len(ids[state]) > 0 {
			parts = append(parts, fmt.Sprintf("%d %s (%s)", len(ids[state]), state, idsText(ids[state])))
		}
	}
	p.line("")
	p.line("%s: %s", counted(len(s.registry.GetOrigins()), "origin"), strings.Join(parts, ", "))
}
