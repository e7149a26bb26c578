package admin

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"

	quoratev1 "quorate/proto/quorate/v1"
)

// originCheckChange has all members check all origins.
var originCheckChange = change{
	pattern: originPath + "/check", method: quoratev1.FileService_CheckOrigins_FullMethodName,
	plan: func(context.Context, *reader) (plan, error) {
		return plan{
			Title: "Check all origins now", Template: "origin.check", Button: "Check now", Back: root + originPath, Command: commandLine("origin", "check"),
		}, nil
	},
	make: makeOriginCheck,
}

// makeOriginCheck needs no request id: a second check does no harm.
func makeOriginCheck(ctx context.Context, r *reader, _ order) (done, error) {
	answer, err := quoratev1.NewFileServiceClient(r.conn).CheckOrigins(ctx, &quoratev1.CheckOriginsRequest{})
	if err != nil {
		return done{}, err
	}
	var checked, silent []string
	for _, m := range answer.GetMembers() {
		if m.GetError() == "" {
			checked = append(checked, m.GetMember())
		} else {
			silent = append(silent, m.GetMember())
		}
	}
	var said []string
	if len(checked) > 0 {
		said = append(said, strings.Join(checked, ", ")+" checked the origins.")
	}
	if len(silent) > 0 {
		said = append(said, strings.Join(silent, ", ")+" did not answer.")
	}
	return done{text: strings.Join(said, " "), revision: answer.GetHeader().GetRevision(), back: root + originPath}, nil
}

// originEnabledChange takes an origin out of the tree, or back into it.
var originEnabledChange = change{
	pattern: originPath + "/enabled", params: []string{"origin", "enabled"}, method: quoratev1.OriginService_SetOriginEnabled_FullMethodName,
	plan: planOriginEnabled, make: makeOriginEnabled,
}

// switchOrigin leads to disabling an origin that is enabled, and the other way round.
func switchOrigin(o *quoratev1.Origin) *action {
	a, enabled := &action{ID: "switch-" + o.GetId(), Label: "Enable…", Of: o.GetId(), Dialog: true}, "true"
	if o.GetEnabled() {
		a.Label, enabled = "Disable…", "false"
	}
	a.Path = root + originPath + "/enabled?" + url.Values{"origin": {o.GetId()}, "enabled": {enabled}}.Encode()
	return a
}

// switchView is what enabling or disabling an origin brings.
type switchView struct {
	*quoratev1.Origin
	Enable, Declared bool
	// Others are the enabled origins at its place or above it, which may hold the same files.
	Others []string
}

// wantsEnabled returns what the argument says.
func (r *reader) wantsEnabled() (bool, error) {
	choice, err := r.choice("enabled", []string{"true", "false"})
	if err == nil && choice == 0 {
		err = invalid("enabled", "is missing: give true or false")
	}
	return choice == 1, err
}

func planOriginEnabled(ctx context.Context, r *reader) (plan, error) {
	enable, err := r.wantsEnabled()
	if err != nil {
		return plan{}, err
	}
	all, err := r.origins(ctx)
	if err != nil {
		return plan{}, err
	}
	id := r.arguments["origin"]
	i := slices.IndexFunc(all, func(o *quoratev1.RegisteredOrigin) bool { return o.GetOrigin().GetId() == id })
	if i < 0 {
		return plan{}, notFound("origin", fmt.Sprintf("there is no origin %q", id))
	}
	view := switchView{Origin: all[i].GetOrigin(), Enable: enable, Declared: all[i].GetDeclared()}
	for _, registered := range all {
		o := registered.GetOrigin()
		if o.GetId() != id && o.GetEnabled() && strings.HasPrefix(view.GetPlace()+"/", strings.TrimSuffix(o.GetPlace(), "/")+"/") {
			view.Others = append(view.Others, o.GetId())
		}
	}
	p := plan{Title: "Disable origin " + id, Template: "origin.switch", Data: view, Danger: !enable, Back: root + originPath}
	p.Command = commandLine("origin", "disable", id)
	if enable {
		p.Title, p.Command = "Enable origin "+id, commandLine("origin", "enable", id)
	}
	if !view.Declared {
		p.Button = p.Title
	}
	return p, nil
}

func makeOriginEnabled(ctx context.Context, r *reader, o order) (done, error) {
	enable, err := r.wantsEnabled()
	if err != nil {
		return done{}, err
	}
	id := r.arguments["origin"]
	answer, err := quoratev1.NewOriginServiceClient(r.conn).SetOriginEnabled(ctx, &quoratev1.SetOriginEnabledRequest{RequestId: o.id, Id: id, Enabled: enable})
	if err != nil {
		return done{}, err
	}
	text := "Origin " + id + " is disabled."
	if enable {
		text = "Origin " + id + " is enabled."
	}
	return done{text: text, revision: answer.GetHeader().GetRevision(), back: root + originPath}, nil
}
