package admin

import (
	"cmp"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"

	"quorate/input"
	quoratev1 "quorate/proto/quorate/v1"
)

// Fields of a set's form, beside its settings. The form has one set, however many the topology has.
const (
	idField = "id"
	// newField marks a set that is added.
	newField = "new"
	// serverField is there once for each server, with its member.
	serverField  = "server"
	primaryField = "primary"
	// memberField is the member that was chosen to be added.
	memberField     = "member"
	maxServersField = "max_servers"
)

// maxSetServers is the most servers that the group allows a set.
const maxSetServers = 8

// setting is a field of a message of the topology, as the form asks for it. It has the name that the document gives it.
type setting struct {
	Name, Label, Help string
	// Choices are its values, if it has only some; "" is the default.
	Choices []choice
}

type choice struct{ Value, Label string }

var modeSettings = []setting{{Name: "mode", Label: "Mode", Help: "What clients read as RedundancySupport (OPC UA Part 4 §6.6.2).", Choices: []choice{
	{"WARM", "WARM"}, {"HOT", "HOT"}, {"COLD", "COLD"}, {"NONE", "NONE"},
}}}

var serverSettings = []setting{
	{Name: "endpoint_url", Label: "Endpoint URL"}, {Name: "application_uri", Label: "ApplicationUri"}, {Name: "health_url", Label: "Health URL"},
}

var policySettings = []setting{
	{Name: maxServersField, Label: "Servers at most", Help: "1 to 8. Adding a server raises it."},
	{Name: "failover", Label: "Failover", Help: "Who swaps the roles when the Primary is gone.", Choices: []choice{{"", "manual"}, {"automatic", "automatic"}}},
	{Name: "failover_after", Label: "Automatic failover after", Help: "1s to 1h; empty is 10s."},
	{Name: "stand_in", Label: "Level of a stand-in", Help: "200 to 254: a Backup shows it once the Primary is gone. Empty is off."},
	{Name: "apply", Label: "Apply changes", Help: "With handover the Primary gives its role away before it applies.",
		Choices: []choice{{"", "in place"}, {"handover", "handover"}}},
	{Name: "quorum_loss", Label: "Without a majority", Help: "With hold, servers keep their levels, and two may be Healthy at once.",
		Choices: []choice{{"", "degrade"}, {"hold", "hold"}}},
	{Name: "evict_clients", Label: "Close the sessions of", Help: "For clients that ignore ServiceLevel.",
		Choices: []choice{{"", "no server"}, {"maintenance", "servers in maintenance"}, {"backups", "those, and Backups"}}},
	{Name: "hot_backups_healthy", Label: "Backups are Healthy", Help: "Mode HOT only: a fit Backup shows 200.", Choices: []choice{{"", "no"}, {"true", "yes"}}},
	{Name: "lease_time", Label: "Serving lease lasts", Help: "1s to 5s: how long a hung Primary stays Healthy. Empty is 5s, or 2.5s with an address."},
}

// ofServer is what the names of a server's fields begin with.
func ofServer(member string) string { return member + ":" }

// showSettings puts settings of a message into a form.
func showSettings(form url.Values, prefix string, settings []setting, from proto.Message) {
	m := from.ProtoReflect()
	for _, s := range settings {
		f := input.FieldOf(m.Descriptor(), s.Name)
		switch {
		case !m.Has(f):
		case input.IsDuration(f):
			form.Set(prefix+s.Name, m.Get(f).Message().Interface().(*durationpb.Duration).AsDuration().String())
		default:
			form.Set(prefix+s.Name, m.Get(f).String())
		}
	}
}

// takeSettings sets settings of a message from a form, and notes those that are no number or duration. All other judging is the group's.
func takeSettings(form url.Values, prefix string, settings []setting, into proto.Message, problems map[string]string) {
	m := into.ProtoReflect()
	for _, s := range settings {
		f, text := input.FieldOf(m.Descriptor(), s.Name), strings.TrimSpace(form.Get(prefix+s.Name))
		m.Clear(f)
		var value protoreflect.Value
		var err error
		var wanted string
		switch {
		case text == "":
			continue
		case input.IsDuration(f):
			var d time.Duration
			d, err = time.ParseDuration(text)
			value, wanted = protoreflect.ValueOfMessage(durationpb.New(d).ProtoReflect()), "a duration with its unit, such as 3s"
		case f.Kind() == protoreflect.Uint32Kind:
			var n uint64
			n, err = strconv.ParseUint(text, 10, 32)
			value, wanted = protoreflect.ValueOfUint32(uint32(n)), "a whole number"
		case f.Kind() == protoreflect.BoolKind:
			var yes bool
			yes, err = strconv.ParseBool(text)
			value, wanted = protoreflect.ValueOfBool(yes), "true or false"
		default:
			value = protoreflect.ValueOfString(text)
		}
		if err != nil {
			problems[prefix+s.Name] = fmt.Sprintf("must be %s, got %q", wanted, input.Clip(text, input.MaxQuoted))
			continue
		}
		m.Set(f, value)
	}
}

func newSetForm(arguments, *quoratev1.Topology) (url.Values, error) {
	return url.Values{newField: {"true"}, "mode": {"WARM"}, maxServersField: {"2"}}, nil
}

// setForm is the form of a set as it is.
func setForm(t *quoratev1.Topology, id string) (url.Values, error) {
	set := findSet(t, id)
	if set == nil {
		return nil, notFound("set", "the topology has no set "+id)
	}
	form := url.Values{idField: {id}}
	showSettings(form, "", modeSettings, set)
	showSettings(form, "", policySettings, set.GetPolicies())
	for _, server := range set.GetServers() {
		form.Add(serverField, server.GetMember())
		showSettings(form, ofServer(server.GetMember()), serverSettings, server)
		if server.GetRole() == rolePrimary {
			form.Set(primaryField, server.GetMember())
		}
	}
	return form, nil
}

// setFields are the names of all fields that the form of a set has.
func setFields(form url.Values) []string {
	names := []string{idField, newField, serverField, primaryField}
	for _, s := range slices.Concat(modeSettings, policySettings) {
		names = append(names, s.Name)
	}
	for _, member := range form[serverField] {
		for _, s := range serverSettings {
			names = append(names, ofServer(member)+s.Name)
		}
	}
	return names
}

// withSet returns a topology with its set as the form has it. What the form doesn't show stays as it is.
func withSet(base *quoratev1.Topology, form url.Values, problems map[string]string) *quoratev1.Topology {
	draft := &quoratev1.Topology{}
	proto.Merge(draft, base)
	id := strings.TrimSpace(form.Get(idField))
	set := findSet(draft, id)
	switch {
	case id == "":
		problems[idField] = "give the set a name"
	case set != nil && form.Has(newField):
		problems[idField] = "there is a set of this name already"
	}
	if set == nil {
		set = &quoratev1.RedundantSet{Id: id}
		draft.Sets = append(draft.Sets, set)
	}
	set.Policies = cmp.Or(set.GetPolicies(), &quoratev1.RedundancyPolicies{})
	takeSettings(form, "", modeSettings, set, problems)
	takeSettings(form, "", policySettings, set.GetPolicies(), problems)
	before := set.GetServers()
	set.Servers = nil
	for _, member := range form[serverField] {
		server := &quoratev1.RedundantServer{Member: member}
		if i := slices.IndexFunc(before, func(s *quoratev1.RedundantServer) bool { return s.GetMember() == member }); i >= 0 {
			server = before[i]
		}
		if server.Role = roleBackup; member == form.Get(primaryField) {
			server.Role = rolePrimary
		}
		takeSettings(form, ofServer(member), serverSettings, server, problems)
		set.Servers = append(set.Servers, server)
	}
	return draft
}

// serverOf is a member as a Backup, with what it says of itself.
func serverOf(m *quoratev1.Member) *quoratev1.RedundantServer {
	return &quoratev1.RedundantServer{
		Member: m.GetId(), ApplicationUri: m.GetApplicationUri(), EndpointUrl: m.GetOpcuaUrl(), HealthUrl: m.GetHealthUrl(), Role: roleBackup,
	}
}

// addServer adds a member to the form, and makes room for it. The first server is the Primary.
func addServer(form url.Values, m *quoratev1.Member) {
	form.Add(serverField, m.GetId())
	showSettings(form, ofServer(m.GetId()), serverSettings, serverOf(m))
	n := len(form[serverField])
	if n == 1 {
		form.Set(primaryField, m.GetId())
	}
	if limit, _ := strconv.Atoi(form.Get(maxServersField)); limit < n { // What is no number is replaced too.
		form.Set(maxServersField, strconv.Itoa(n))
	}
}

// refusedPath is how the group names a field of a set: by the places of set and server in the draft.
var refusedPath = regexp.MustCompile(`^topology\.sets\[(\d+)\](?:\.servers\[(\d+)\])?\.(.+)$`)

// locate turns the field of a refusal into a path with names, and into the field of the form of a set; that is empty if the form doesn't have it.
func locate(refused *pageError, draft *quoratev1.Topology, id string) (path, field string) {
	parts := refusedPath.FindStringSubmatch(refused.Field)
	if parts == nil {
		return refused.Field, ""
	}
	i, _ := strconv.Atoi(parts[1])
	if i >= len(draft.GetSets()) {
		return refused.Field, ""
	}
	set, name := draft.GetSets()[i], parts[3]
	path, field = "sets["+set.GetId()+"].", strings.TrimPrefix(name, "policies.")
	switch j, err := strconv.Atoi(parts[2]); {
	case err == nil && j < len(set.GetServers()):
		member := set.GetServers()[j].GetMember()
		path += "servers[" + member + "]."
		if field = ofServer(member) + name; name == "member" || name == "role" {
			field = serverField
		}
	case refused.Reason == "TOO_MANY_SERVERS":
		field = maxServersField
	case name == "servers":
		field = serverField
	}
	if set.GetId() != id {
		field = ""
	}
	return path + name, field
}
