package admin

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"quorate/input"
	quoratev1 "quorate/proto/quorate/v1"
)

// The editor keeps nothing: its form holds what was entered, and the generation from which it began. Each post makes the draft of these anew,
// on top of whatever was published since. The confirmation beside it carries the same fields hidden, so that what is published is what was planned.
const (
	// editField is what the button that was pressed asks for; a form that has it is shown again, and not published.
	editField = "edit"
	fromField = "from"
	// documentField is the whole topology as YAML; a form that has it has no fields of a set.
	documentField = "document"
)

// editorChange is the editor at a path, where it begins with the form that open makes of the current topology.
func editorChange(pattern string, open func(arguments, *quoratev1.Topology) (url.Values, error)) change {
	return change{
		pattern: pattern, params: []string{"set"}, method: publishMethod, edited: true, make: makeEdit,
		plan: func(ctx context.Context, r *reader) (plan, error) {
			o, err := r.overview(ctx, "", 0)
			if err != nil {
				return plan{}, err
			}
			form := r.form
			if len(form) == 0 {
				if form, err = open(r.arguments, o.GetGeneration().GetTopology()); err != nil {
					return plan{}, err
				}
				form.Set(fromField, fmt.Sprint(o.GetGeneration().GetNumber()))
			}
			e, err := newEditor(form)
			if err != nil {
				return plan{}, err
			}
			e.group = o
			p := plan{Template: "topology.plan", Around: "topology.editor", Inputs: "topology.carried", Data: e, Back: root + topologyPath}
			if len(r.form) > 0 {
				err = e.plan(ctx, r, &p)
			}
			p.Title = e.title()
			return p, err
		},
	}
}

// editor is a form with what came of it.
type editor struct {
	Form url.Values
	from uint64
	// Problems are what is wrong, by field.
	Problems map[string]string
	// focus is the id of the element at which the page opens, unless something is wrong.
	focus string
	group *quoratev1.GetOverviewResponse

	Meanwhile *meanwhile
	// Draft is the plan, nil while there is nothing to publish. Document is the file that its command needs, if any.
	Draft    *draftView
	Document string
}

// meanwhile is what was published since a form began.
type meanwhile struct {
	Generation *quoratev1.Generation
	Changes    []*quoratev1.TopologyChange
	More       int
	// Clashes are where the form changes the same in another way.
	Clashes []string
}

// maxMeanwhile is how many of the changes of others are listed.
const maxMeanwhile = 20

// newEditor takes of a form what is the editor's.
func newEditor(form url.Values) (*editor, error) {
	from, err := strconv.ParseUint(form.Get(fromField), 10, 64)
	if err != nil {
		return nil, invalid(fromField, "is not the generation from which the form began")
	}
	if len(form[serverField]) > maxSetServers {
		return nil, invalid(serverField, fmt.Sprintf("a set has at most %d servers", maxSetServers))
	}
	e := &editor{Form: url.Values{}, from: from, Problems: make(map[string]string)}
	names := []string{documentField}
	if !form.Has(documentField) {
		names = setFields(form)
	}
	for _, name := range append(names, fromField) {
		if form.Has(name) {
			e.Form[name] = slices.Clone(form[name])
		}
	}
	return e, nil
}

// YAML tells whether the whole document is edited.
func (e *editor) YAML() bool { return e.Form.Has(documentField) }

// set is the id of the set that is edited, empty for YAML.
func (e *editor) set() string { return strings.TrimSpace(e.Form.Get(idField)) }

func (e *editor) title() string {
	switch {
	case e.YAML():
		return "The topology as YAML"
	case e.Form.Has(newField):
		return "Add a set"
	}
	return "Edit set " + e.set()
}

func documentOf(t *quoratev1.Topology) (string, error) {
	text, err := input.FormatMessage(t, input.AsYAML)
	return string(text), err
}

func documentForm(t *quoratev1.Topology) (url.Values, error) {
	text, err := documentOf(t)
	return url.Values{documentField: {text}}, err
}

// draft returns what was entered, on top of the topology of a generation.
func (e *editor) draft(ctx context.Context, r *reader, generation uint64, current *quoratev1.Topology) (draft *quoratev1.Topology, clashes []string, err error) {
	base := current
	if generation != e.from {
		if base, err = topologyAt(ctx, r, e.from); err != nil {
			return nil, nil, err
		}
	}
	draft = &quoratev1.Topology{}
	if !e.YAML() {
		draft = withSet(base, e.Form, e.Problems)
	} else if _, err := input.ParseMessage([]byte(e.Form.Get(documentField)), "topology", draft); err != nil {
		e.Problems[documentField] = err.Error()
	}
	if name := e.firstProblem(); name != "" {
		return nil, nil, invalid(name, e.Problems[name])
	}
	draft, clashes = merge(base, draft, current)
	return draft, clashes, nil
}

func (e *editor) firstProblem() string {
	if len(e.Problems) == 0 {
		return ""
	}
	return slices.Min(slices.Collect(maps.Keys(e.Problems)))
}

// plan does what the button asks for, and fills in what publishing would bring.
func (e *editor) plan(ctx context.Context, r *reader, p *plan) error {
	action, member, _ := strings.Cut(r.form.Get(editField), ":")
	e.focus = "plan"
	switch action {
	case "add":
		e.add(r.form.Get(memberField))
	case "remove":
		e.Form[serverField], e.focus = slices.DeleteFunc(e.Form[serverField], func(id string) bool { return id == member }), serverField
	}
	current := e.group.GetGeneration()
	draft, clashes, err := e.draft(ctx, r, current.GetNumber(), current.GetTopology())
	if err != nil {
		return err
	}
	// Whoever overrules another has to have seen what: the button names the generation that was shown.
	if action == "overrule" && member == fmt.Sprint(current.GetNumber()) || (action == "update" || action == "yaml") && len(clashes) == 0 {
		if err := e.restart(draft, e.YAML() || action == "yaml"); err != nil {
			return err
		}
		clashes, e.focus = nil, ""
	}
	if e.from != current.GetNumber() {
		if e.Meanwhile, err = readMeanwhile(ctx, r, e.from, current, clashes); err != nil || len(clashes) > 0 {
			return err
		}
	}
	view, err := planDraft(ctx, r, draft, current.GetNumber())
	if err != nil {
		return e.place(err, draft)
	}
	if len(view.Changes) == 0 {
		return nil
	}
	e.Draft, p.Outages = &view, view.Outages
	p.Button, p.Based = fmt.Sprintf("Publish generation %d", view.Next), view.Based
	p.Ask, p.Danger = summary(current.GetTopology(), draft)
	if member := e.onlyAdds(draft); member != "" {
		p.Command = commandLine("topology", "add-server", e.set(), member, "--expect", fmt.Sprint(view.Based))
		return nil
	}
	p.Command = publishCommand(view.Based)
	e.Document, err = documentOf(draft)
	return err
}

// add puts a member into the form of a set. One that is no longer to be had is said, and costs no input.
func (e *editor) add(id string) {
	free := e.Free()
	i := slices.IndexFunc(free, func(m *quoratev1.Member) bool { return m.GetId() == id })
	if i < 0 {
		e.Problems[serverField] = fmt.Sprintf("%q can't be added: it is in a set already or no member, or this set is full", input.Clip(id, input.MaxQuoted))
		return
	}
	addServer(e.Form, free[i])
	e.focus = ofServer(id)
}

// restart fills the form with a draft, and has it begin from the current generation.
func (e *editor) restart(draft *quoratev1.Topology, yaml bool) (err error) {
	current := e.group.GetGeneration()
	var form url.Values
	if yaml {
		form, err = documentForm(draft)
	} else if form, err = setForm(draft, e.set()); err == nil && findSet(current.GetTopology(), e.set()) == nil {
		form.Set(newField, "true")
	}
	if err != nil {
		return err
	}
	e.Form, e.from = form, current.GetNumber()
	e.Form.Set(fromField, fmt.Sprint(e.from))
	return nil
}

func readMeanwhile(ctx context.Context, r *reader, from uint64, current *quoratev1.Generation, clashes []string) (*meanwhile, error) {
	diff, err := quoratev1.NewTopologyServiceClient(r.conn).DiffTopology(ctx, &quoratev1.DiffTopologyRequest{From: from, To: current.GetNumber()})
	if err != nil {
		return nil, err
	}
	n := min(len(diff.GetChanges()), maxMeanwhile)
	return &meanwhile{Generation: current, Changes: diff.GetChanges()[:n], More: len(diff.GetChanges()) - n, Clashes: clashes}, nil
}

// place puts a refusal of the group beside its field, and returns it with names in its path.
func (e *editor) place(err error, draft *quoratev1.Topology) error {
	refused := pageErrorOf(err)
	if refused.Field == "" || refused.Current != 0 {
		return err
	}
	path, field := locate(refused, draft, e.set())
	message := refused.Message
	if refused.Reason == "TOO_MANY_SERVERS" {
		message += fmt.Sprintf(": raise max_servers, which may be up to %d", maxSetServers)
	}
	switch {
	case e.YAML():
		e.Problems[documentField] = path + ": " + message
	case slices.Contains(setFields(e.Form), field):
		e.Problems[field] = message
	default:
		message += ". This form doesn't show that field: go on with “Edit as YAML”, which keeps what you entered"
	}
	return refusal(refused.status, path, message)
}

// onlyAdds returns the member that a draft adds, if `quorate topology add-server` makes the same draft.
func (e *editor) onlyAdds(draft *quoratev1.Topology) string {
	servers := findSet(draft, e.set()).GetServers()
	added := proto.CloneOf(e.group.GetGeneration().GetTopology())
	set := findSet(added, e.set())
	if set.GetPolicies() == nil || len(servers) == 0 {
		return ""
	}
	member := servers[len(servers)-1].GetMember()
	set.Servers = append(set.Servers, serverOf(memberOf(e.group, member)))
	set.Policies.MaxServers = max(set.Policies.MaxServers, uint32(len(set.Servers)))
	if !proto.Equal(added, draft) {
		return ""
	}
	return member
}

// maxSummary is how many changes the last question names; the plan has all.
const maxSummary = 8

// summary says what a draft does to servers, and whether it takes any away.
func summary(current, draft *quoratev1.Topology) (text string, removes bool) {
	type server struct{ member, set string }
	roles := func(t *quoratev1.Topology) map[server]string {
		all := make(map[server]string)
		for _, set := range t.GetSets() {
			for _, s := range set.GetServers() {
				all[server{s.GetMember(), set.GetId()}] = s.GetRole()
			}
		}
		return all
	}
	before, after := roles(current), roles(draft)
	var leaving, others []string
	for s := range before {
		if after[s] == "" {
			leaving = append(leaving, fmt.Sprintf("%s leaves %s.", s.member, s.set))
		}
	}
	for s, role := range after {
		if before[s] != role {
			others = append(others, fmt.Sprintf("%s becomes %s of %s.", s.member, role, s.set))
		}
	}
	slices.Sort(leaving)
	slices.Sort(others)
	said := slices.Concat(leaving, others)
	if more := len(said) - maxSummary; more > 0 {
		said = append(said[:maxSummary], fmt.Sprintf("And %d more.", more))
	}
	return cmp.Or(strings.Join(said, " "), "Servers and roles stay as they are; the plan has the settings that change."), len(leaving) > 0
}

// makeEdit publishes what was planned: the form on top of the generation that the plan was based on.
func makeEdit(ctx context.Context, r *reader, o order) (done, error) {
	e, err := newEditor(o.form)
	if err != nil {
		return done{}, err
	}
	based, err := topologyAt(ctx, r, o.based)
	if err != nil {
		return done{}, err
	}
	draft, clashes, err := e.draft(ctx, r, o.based, based)
	if err != nil {
		return done{}, err
	}
	if len(clashes) > 0 {
		return done{}, refusal(codes.Aborted, clashes[0], "it was changed meanwhile. Nothing was published.")
	}
	made, err := publishEdited(ctx, r, o, draft, e.set())
	if err != nil && pageErrorOf(err).Current != 0 {
		return done{}, refusal(codes.Aborted, "", "Another generation came first, and yours was not published. What you entered is kept, and planned anew.")
	}
	return made, err
}
