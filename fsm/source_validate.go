package fsm

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	quoratev1 "quorate/proto/quorate/v1"
)

// Defaults and limits of the settings of a source.
const (
	// MaxSources is the most sources of one set.
	MaxSources = 64
	// MaxSourceURLs bounds each list of URLs.
	MaxSourceURLs    = 8
	MaxShownNodes    = 256
	MaxSourceDevices = 2048
	// MaxNodeTextBytes is the longest NodeId or browse path.
	MaxNodeTextBytes = 2048
	// MaxInterfaceBytes is the longest name of a network interface in Linux.
	MaxInterfaceBytes = 15

	MinSourceTimeout     = 200 * time.Millisecond
	DefaultSourceTimeout = 3 * time.Second
	MaxSourceTimeout     = time.Minute
	MinWriteTime         = 10 * time.Millisecond
	DefaultWriteTime     = time.Second
	MaxWriteTime         = time.Minute
)

// Values of the settings of a source (quoratev1.Source).
const (
	WhenLostBad        = "bad"
	WhenLostLastUsable = "lastUsable"

	ThroughPeer = "peer"

	WritesForward = "forward"
	WritesPrimary = "primary"
	WritesAny     = "any"
	WritesOff     = "off"
)

// Reasons of refusals that concern the gateway's settings.
const (
	ReasonInvalidSource  = "INVALID_SOURCE"
	ReasonInvalidAddress = "INVALID_ADDRESS"
)

// normalSources checks the sources of a set, and returns copies with their defaults written out.
func normalSources(field string, set *quoratev1.RedundantSet) (sources []*quoratev1.Source, _ *Refusal) {
	if n := len(set.GetSources()); n > MaxSources {
		return nil, invalid(ReasonInvalidSource, field, "%d sources are more than the %d allowed", n, MaxSources)
	}
	for i, from := range set.GetSources() {
		v := &sourceChecker{fieldChecker{reason: ReasonInvalidSource, field: fmt.Sprintf("%s[%d]", field, i)}}
		other := slices.IndexFunc(sources, func(s *quoratev1.Source) bool { return s.GetId() == from.GetId() })
		v.need(other < 0, "id", "sources[%d] is called %s too", other, from.GetId())
		sources = append(sources, v.source(from, set))
		if v.refusal != nil {
			return nil, v.refusal
		}
	}
	return sources, nil
}

type sourceChecker struct{ fieldChecker }

func (v *sourceChecker) source(from *quoratev1.Source, set *quoratev1.RedundantSet) *quoratev1.Source {
	v.need(validID(from.GetId()), "id", "%s is no source id: %s", quote(from.GetId()), idForm)
	s := &quoratev1.Source{
		Id: from.GetId(), Urls: v.urls("urls", from.GetUrls()), Members: v.members(from, set),
		Policy:         v.choice("policy", from.GetPolicy(), "None", "Aes128_Sha256_RsaOaep", "Basic256Sha256", "Aes256_Sha256_RsaPss"),
		Mode:           v.choice("mode", from.GetMode(), "Sign", "SignAndEncrypt"),
		User:           v.text("user", from.GetUser()),
		PasswordSecret: from.GetPasswordSecret(), AllowMismatch: from.GetAllowMismatch(), Show: v.show(from.GetShow()),
		Timeout:  cmp.Or(v.duration("timeout", from.GetTimeout(), MinSourceTimeout, MaxSourceTimeout), durationpb.New(DefaultSourceTimeout)),
		WhenLost: cmp.Or(v.choice("when_lost", from.GetWhenLost(), WhenLostBad, WhenLostLastUsable), WhenLostBad),
		Through:  v.choice("through", from.GetThrough(), ThroughPeer),
		Writes:   cmp.Or(v.choice("writes", from.GetWrites(), WritesForward, WritesPrimary, WritesAny, WritesOff), WritesForward),
		WriteTime: cmp.Or(v.duration("write_time", from.GetWriteTime(), MinWriteTime, MaxWriteTime),
			durationpb.New(DefaultWriteTime)),
		AuditWrites: from.GetAuditWrites(), Devices: v.devices(from.GetDevices()), LevelTo: v.levelTo(from.GetLevelTo()),
	}
	v.need(s.GetPolicy() != "None" || s.GetMode() == "", "mode", "the policy None neither signs nor encrypts: remove the mode, or the policy")
	v.need(s.GetPasswordSecret() == "" || validID(s.GetPasswordSecret()), "password_secret",
		"give the name of a secret in the members' gateway.secrets, never the secret itself: %s", idForm)
	v.need(s.GetPasswordSecret() == "" || s.GetUser() != "", "user", "name the user whose password that is")
	return s
}

// choice is for a setting that is one of some words, or empty.
func (v *sourceChecker) choice(field, given string, words ...string) string {
	v.need(given == "" || slices.Contains(words, given), field, "%s is not known: use %s, or leave it out", quote(given), strings.Join(words, ", "))
	return given
}

func (v *sourceChecker) urls(field string, urls []string) []string {
	v.need(len(urls) <= MaxSourceURLs, field, "%d URLs are more than the %d allowed", len(urls), MaxSourceURLs)
	for i := 0; i < len(urls) && v.refusal == nil; i++ {
		at := fmt.Sprintf("%s[%d]", field, i)
		v.need(!strings.Contains(urls[i], "@"), at,
			"it must hold no user or password: a password goes into each member's gateway.secrets, and its name into password_secret")
		v.need(validEndpointURL(urls[i]), at, "give opc.tcp://HOST:PORT[/PATH], of at most %d bytes", MaxURLBytes)
		v.need(!slices.Contains(urls[:i], urls[i]), at, "it is in the list twice")
	}
	return slices.Clone(urls)
}

// members sees to it that each server of the set has a URL.
func (v *sourceChecker) members(from *quoratev1.Source, set *quoratev1.RedundantSet) (members []*quoratev1.SourceOfMember) {
	named := make(map[string]bool)
	for i, m := range from.GetMembers() {
		field := fmt.Sprintf("members[%d]", i)
		v.need(slices.ContainsFunc(set.GetServers(), func(s *quoratev1.RedundantServer) bool { return s.GetMember() == m.GetMember() }),
			field+".member", "%s is no server of this set", quote(m.GetMember()))
		v.need(!named[m.GetMember()], field+".member", "member %s is named twice", quote(m.GetMember()))
		v.need(len(m.GetUrls()) > 0, field+".urls", "give a URL, or leave the member out")
		named[m.GetMember()] = true
		members = append(members, &quoratev1.SourceOfMember{Member: m.GetMember(), Urls: v.urls(field+".urls", m.GetUrls())})
	}
	for _, server := range set.GetServers() {
		v.need(len(from.GetUrls()) > 0 || named[server.GetMember()], "urls",
			"server %s has no URL of this source: give urls, or its own under members", quote(server.GetMember()))
	}
	return members
}

func (v *sourceChecker) show(from []*quoratev1.ShownNode) (shown []*quoratev1.ShownNode) {
	v.need(len(from) <= MaxShownNodes, "show", "%d nodes are more than the %d allowed: show a folder above them", len(from), MaxShownNodes)
	for i := 0; i < len(from) && v.refusal == nil; i++ {
		field, n := fmt.Sprintf("show[%d]", i), from[i]
		v.need((n.GetPath() == "") != (n.GetNode() == ""), field, "give exactly one of path and node")
		if n.GetNode() != "" {
			v.node(field+".node", n.GetNode())
		}
		shown = append(shown, &quoratev1.ShownNode{
			Path: v.browsePath(field+".path", n.GetPath()), Node: n.GetNode(), At: v.browsePath(field+".at", n.GetAt()),
		})
	}
	return shown
}

func (v *sourceChecker) browsePath(field, path string) string {
	v.need(path == "" || len(path) <= MaxNodeTextBytes && printable(path) && !slices.Contains(strings.Split(path, "/"), ""), field,
		"give browse names with one \"/\" between them and none around them, in at most %d bytes", MaxNodeTextBytes)
	return path
}

func (v *sourceChecker) devices(from []*quoratev1.SourceDevice) (devices []*quoratev1.SourceDevice) {
	v.need(len(from) <= MaxSourceDevices, "devices", "%d entries are more than the %d allowed: end an identifier with *", len(from), MaxSourceDevices)
	for i := 0; i < len(from) && v.refusal == nil; i++ {
		field, d := fmt.Sprintf("devices[%d]", i), from[i]
		v.need(validDeviceID(d.GetDevice()), field+".device", "give the id of a device: 1 to %d bytes without control characters", MaxDeviceIDBytes)
		devices = append(devices, &quoratev1.SourceDevice{Device: d.GetDevice(), Nodes: v.node(field+".nodes", d.GetNodes())})
	}
	return devices
}

func (v *sourceChecker) levelTo(from *quoratev1.LevelTo) *quoratev1.LevelTo {
	if from == nil {
		return nil
	}
	to := &quoratev1.LevelTo{Level: v.node("level_to.level", from.GetLevel()), Counter: from.GetCounter()}
	if to.GetCounter() != "" {
		v.node("level_to.counter", to.GetCounter())
		v.need(to.GetCounter() != to.GetLevel(), "level_to.counter", "the counter needs a node of its own")
	}
	return to
}

func (v *sourceChecker) node(field, text string) string {
	v.need(validSourceNode(text), field, "%s is no NodeId of a source: write nsu=URI;s=NAME, or ns=1;s=NAME for its own namespace "+
		"(or i=, g=, b=), in at most %d bytes", quote(text), MaxNodeTextBytes)
	return text
}

// validSourceNode says whether a text is a NodeId (OPC 10000-6 §5.1.12) that means the same after
// its server has restarted with other indexes.
func validSourceNode(text string) bool {
	namespace, identifier, _ := strings.Cut(text, ";")
	uri, named := strings.CutPrefix(namespace, "nsu=")
	if len(text) > MaxNodeTextBytes || !printable(text) || namespace != "ns=1" && (!named || uri == "") {
		return false
	}
	switch kind, value, _ := strings.Cut(identifier, "="); kind {
	case "s":
		return value != ""
	case "i":
		_, err := strconv.ParseUint(value, 10, 32)
		return err == nil
	case "g":
		groups := strings.Split(value, "-")
		return slices.EqualFunc(groups, []int{8, 4, 4, 4, 12}, func(group string, digits int) bool {
			return len(group) == digits && strings.Trim(group, "0123456789abcdefABCDEF") == ""
		})
	case "b":
		digits := strings.TrimSuffix(strings.TrimSuffix(value, "="), "=")
		return digits != "" && len(value)%4 == 0 && !strings.ContainsFunc(digits, func(r rune) bool {
			return r > 0x7f || !isLetter(byte(r)) && !isDigit(byte(r)) && r != '+' && r != '/'
		})
	}
	return false
}

// address checks the address of a set, and returns it as netip writes it.
func (v *validator) address(field string, set *quoratev1.RedundantSet) (*quoratev1.SetAddress, *Refusal) {
	from := set.GetAddress()
	if from == nil {
		return nil, nil
	}
	host, length, _ := strings.Cut(from.GetIp(), "/")
	ip, err := netip.ParseAddr(host)
	bits, wrong := strconv.ParseUint(length, 10, 8)
	name := from.GetInterface()
	c := fieldChecker{reason: ReasonInvalidAddress, field: field}
	c.need(err == nil && wrong == nil && ip.Zone() == "" && !ip.Is4In6() && bits > 0 && int(bits) <= ip.BitLen(), "address.ip",
		"%s is no IP address with the length of its prefix, such as 10.0.0.50/24", quote(from.GetIp()))
	c.need(!ip.IsUnspecified() && !ip.IsMulticast(), "address.ip", "%s is no address of one host", quote(host))
	c.need(v.addresses[ip] == "", "address.ip", "set %s has %s too", v.addresses[ip], quote(host))
	c.need(graphic(name) && len(name) <= MaxInterfaceBytes && !strings.ContainsAny(name, "/:"), "address.interface",
		"%s is no name of a network interface: give 1 to %d bytes without space, '/' and ':'", quote(name), MaxInterfaceBytes)
	c.need(set.GetPolicies().GetStandIn() != 0, "policies.stand_in",
		"an address moves with the right to serve, which a Backup gets only as a stand-in: set stand_in to %d to %d", MinStandIn, MaxStandIn)
	if c.refusal != nil {
		return nil, c.refusal
	}
	v.addresses[ip] = set.GetId()
	return &quoratev1.SetAddress{Ip: fmt.Sprintf("%s/%d", ip, bits), Interface: name}, nil
}
