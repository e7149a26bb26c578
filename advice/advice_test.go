package advice

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	quoratev1 "quorate/proto/quorate/v1"
)

var (
	update = flag.Bool("update", false, "rewrite testdata/cases.golden")
	night  = time.Date(2026, 11, 28, 3, 0, 0, 0, time.UTC)
)

// plant is an overview that a test breaks.
type plant struct{ *quoratev1.GetOverviewResponse }

// newPlant has sets of two servers, m1 and m2 in the first. Those two vote, and so does m3, which leads and is asked.
func newPlant(sets int) plant {
	p := plant{&quoratev1.GetOverviewResponse{
		Header:     &quoratev1.ResponseHeader{Member: "m3", Revision: 40, Generation: 2},
		Generation: &quoratev1.Generation{Number: 2, Topology: &quoratev1.Topology{}}, Concerns: &quoratev1.Concerns{},
	}}
	for i := range sets {
		set, ids := &quoratev1.RedundantSet{Id: "line-a", Policies: &quoratev1.RedundancyPolicies{}}, []string{"m1", "m2"}
		if i > 0 {
			set.Id, ids = fmt.Sprintf("s%03d", i), []string{fmt.Sprintf("p%03d", i), fmt.Sprintf("q%03d", i)}
		}
		for j, id := range ids {
			set.Servers = append(set.Servers, &quoratev1.RedundantServer{Member: id, Role: []string{"Primary", "Backup"}[j], EndpointUrl: "opc.tcp://" + id})
			p.add(id, i == 0)
			p.level(id, []uint32{255, 100}[j], bandAuthoritative)
		}
		p.Generation.Topology.Sets = append(p.Generation.Topology.Sets, set)
	}
	p.add("m3", true).Leader = true
	return p
}

func (p plant) add(id string, voter bool) *quoratev1.Member {
	m := &quoratev1.Member{Id: id, Reachable: true, RecoverDwell: durationpb.New(time.Minute), ProbePatience: durationpb.New(6 * time.Second)}
	if voter {
		m.Suffrage = quoratev1.Suffrage_SUFFRAGE_VOTER
	}
	p.Members = append(p.Members, m)
	return m
}

func (p plant) member(id string) *quoratev1.Member {
	return p.Members[slices.IndexFunc(p.Members, func(m *quoratev1.Member) bool { return m.GetId() == id })]
}

func (p plant) set() *quoratev1.RedundantSet { return p.Generation.GetTopology().GetSets()[0] }

func (p plant) level(id string, level uint32, band string, reasons ...string) *quoratev1.Member {
	m := p.member(id)
	m.ServiceLevel, m.Band, m.Reasons = &level, band, reasons
	return m
}

func (p plant) hang(id string) *quoratev1.Member {
	m := p.member(id)
	m.Reachable, m.Leader, m.ServiceLevel, m.Band, m.RecoverDwell, m.ProbePatience = false, false, nil, "", nil, nil
	return m
}

func (p plant) kill(id string, ago time.Duration) { p.hang(id).EndedAge = durationpb.New(ago) }

// probed is what m2 last saw of m1.
func (p plant) probed(ago time.Duration, failures uint32) {
	p.member("m2").Peers = []*quoratev1.PeerStatus{{Server: "m1", Reachable: failures < 3, ServiceLevel: 255, ConsecutiveFailures: failures, LastSeenAge: durationpb.New(ago)}}
}

func (p plant) gateway() {
	p.set().Sources, p.set().Policies.StandIn = []*quoratev1.Source{{Id: "tanks"}}, 210
}

func (p plant) loseSource(id string) {
	p.member(id).LostSources = []*quoratev1.SourceState{{Source: "tanks", Url: "opc.tcp://plc", Error: "connection refused", Since: timestamppb.New(night.Add(-time.Minute))}}
}

func (p plant) maintain(id string, back time.Duration) {
	p.level(id, 0, bandMaintenance)
	p.Maintenance = append(p.Maintenance, &quoratev1.Maintenance{Server: id, Active: true, Reason: "new disk", Actor: &quoratev1.Actor{Name: "ada"},
		Since: timestamppb.New(night.Add(-time.Hour)), EstimatedReturn: timestamppb.New(night.Add(back))})
}

func (p plant) rollOut(state quoratev1.RolloutState, of quoratev1.ApplyState) {
	p.Rollouts = []*quoratev1.Rollout{{Set: "line-a", Generation: 2, State: state, Servers: []*quoratev1.ServerApply{
		{Server: "m2", State: of, Outcome: "exit status 1"}, {Server: "m1", State: quoratev1.ApplyState_APPLY_STATE_PENDING},
	}}}
}

// told is all that a person reads.
func (p plant) told() string {
	var b strings.Builder
	line := func(indent string, parts ...string) {
		b.WriteString(indent + strings.Join(strings.Fields(strings.Join(parts, " ")), " ") + "\n")
	}
	trouble := func(indent string, t Trouble) {
		if !t.Since.IsZero() {
			t.Title += " since " + t.Since.Format(time.TimeOnly)
		}
		line(indent, t.Severity.String(), t.Title+":", t.Text, t.Wait.Sentence(night))
	}
	verdicts, rest := Foremost(Verdicts(p.GetOverviewResponse, night), "")
	for _, v := range verdicts {
		line("", v.Set+":", v.Text, v.Wait.Sentence(night))
	}
	if rest != "" {
		line("", rest)
	}
	for _, e := range Brief(Troubles(p.GetOverviewResponse, night)) {
		trouble("", e.Trouble)
		for _, t := range e.Follows {
			trouble("  - ", t)
		}
		for _, s := range e.Next {
			if s.Command != "" {
				s.Text += " $ " + s.Command
			}
			if s.Action != "" {
				s.Text += " [" + string(s.Action) + "]"
			}
			line("  > ", s.Text)
		}
	}
	return b.String()
}

var cases = []struct {
	name string
	do   func(plant)
}{
	{"all is well", func(plant) {}},
	{"the Primary is killed", func(p plant) { p.probed(time.Second, 0); p.kill("m1", 0) }},
	{"the Primary is killed, with a stand-in", func(p plant) { p.set().Policies.StandIn = 210; p.kill("m1", 3*time.Second) }},
	{"the stand-in is long overdue", func(p plant) { p.set().Policies.StandIn = 210; p.kill("m1", time.Minute) }},
	{"the Primary is killed, with automatic failover", func(p plant) { p.set().Policies.Failover = "automatic"; p.kill("m1", 7*time.Second) }},
	{"the Primary of a gateway is killed, and it led", func(p plant) { p.gateway(); p.kill("m1", 0); p.member("m3").Leader = false }},
	{"the Primary of a gateway hangs", func(p plant) { p.gateway(); p.hang("m1"); p.probed(3*time.Second, 1) }},
	{"the Backup stands in", func(p plant) { p.gateway(); p.kill("m1", time.Minute); p.level("m2", 210, bandIsolated) }},
	{"the Primary is cut off only from who is asked", func(p plant) { p.hang("m1"); p.probed(time.Second, 0) }},
	{"the Primary is back", func(p plant) {
		p.level("m1", 180, bandRecovering).RecoveryLeft = durationpb.New(42 * time.Second)
		p.level("m2", 80, bandIsolated)
	}},
	{"the Primary is back, and stood in for", func(p plant) {
		p.gateway()
		p.level("m1", 180, bandRecovering).RecoveryLeft = durationpb.New(42 * time.Second)
		p.level("m2", 210, bandAuthoritative)
	}},
	{"the self-test fails", func(p plant) { p.level("m2", 30, bandRecovering).RecoveryLeft = durationpb.New(0) }},
	{"the Backup is killed during a roll-out", func(p plant) {
		p.kill("m2", time.Minute)
		p.level("m1", 230, bandIsolated)
		p.rollOut(quoratev1.RolloutState_ROLLOUT_STATE_RUNNING, quoratev1.ApplyState_APPLY_STATE_PENDING)
	}},
	{"both servers are killed", func(p plant) {
		p.kill("m1", time.Minute)
		p.kill("m2", time.Minute)
		p.member("m3").Leader, p.Header.LeaderContactAge = false, durationpb.New(time.Minute)
	}},
	{"a member has lost its disk, and another is down", func(p plant) {
		p.hang("m2")
		p.level("m1", 1, bandNoData, "not initialised").DataState = quoratev1.DataState_DATA_STATE_LOST
		p.member("m1").WaitsFor, p.member("m3").Leader = "it waits to be replaced", false
	}},
	{"a member is refused, and another has diverged", func(p plant) {
		p.hang("m2").Refused = "m3 does not accept it"
		p.level("m1", 1, bandNoData).Diverged = true
	}},
	{"the Primary is in maintenance", func(p plant) { p.maintain("m1", 119*time.Minute) }},
	{"the Backup is switched off for maintenance, and late", func(p plant) { p.maintain("m2", -time.Minute); p.kill("m2", time.Hour) }},
	{"an apply fails", func(p plant) {
		p.rollOut(quoratev1.RolloutState_ROLLOUT_STATE_STOPPED, quoratev1.ApplyState_APPLY_STATE_FAILED)
		p.level("m2", 30, bandRecovering).RecoveryLeft = durationpb.New(time.Minute)
	}},
	{"an apply has failed, and the Primary is dead", func(p plant) {
		p.rollOut(quoratev1.RolloutState_ROLLOUT_STATE_STOPPED, quoratev1.ApplyState_APPLY_STATE_FAILED)
		p.kill("m1", time.Minute)
	}},
	{"a roll-out goes well", func(p plant) {
		p.rollOut(quoratev1.RolloutState_ROLLOUT_STATE_RUNNING, quoratev1.ApplyState_APPLY_STATE_APPLYING)
		p.level("m2", 50, bandMidApply)
	}},
	{"somebody holds an apply lease", func(p plant) { p.level("m1", 200, bandMidApply) }},
	{"servers contradict each other", func(p plant) { p.level("m2", 2, bandInvalid, "m1 claims Primary too") }},
	{"one server loses the source", func(p plant) {
		p.gateway()
		p.loseSource("m1")
		p.level("m1", 20, bandNoSource, "no source")
		p.level("m2", 210, bandAuthoritative)
	}},
	{"the source is dead", func(p plant) { p.gateway(); p.loseSource("m1"); p.loseSource("m2") }},
	{"certificates end", func(p plant) {
		p.member("m1").Certificates = []*quoratev1.MemberCertificate{{Use: "tls", NotAfter: timestamppb.New(night.AddDate(0, 0, 20)), EndsWithinDays: 30}}
		p.member("m2").Certificates = []*quoratev1.MemberCertificate{{Use: "opcua", NotAfter: timestamppb.New(night.Add(time.Hour)), EndsWithinDays: 1}}
	}},
	{"adapters fail", func(p plant) {
		p.Concerns.Adapters = []*quoratev1.Adapter{
			{Name: "north", Suspect: true, Devices: &quoratev1.LevelCounts{None: 90, Complete: 10}},
			{Name: "south", State: quoratev1.AdapterState_ADAPTER_STATE_UNAVAILABLE, Silent: true, Devices: &quoratev1.LevelCounts{None: 100}},
		}
	}},
	{"an origin fails, and another goes with its member", func(p plant) {
		p.kill("m2", time.Minute)
		p.Concerns.Origins = []*quoratev1.Origin{{Id: "archive", Place: "/archive"}, {Id: "plant-a", Members: []string{"m1"}}, {Id: "plant-b", Members: []string{"m2"}}}
		p.member("m1").UnhealthyOrigins = []*quoratev1.OriginHealth{{Origin: "archive", Error: "no such directory"}, {Origin: "plant-b", Relayed: true}}
	}},
	{"migrations are stuck", func(p plant) {
		p.Concerns.StuckMigrations = 1000
		p.Concerns.LongestStuck = &quoratev1.Partition{Id: "tank-1", Migration: &quoratev1.Migration{From: "hall-a", To: "hall-b", CutoverAt: timestamppb.New(night.Add(-time.Hour))}}
	}},
	{"a hundred sets are down", func(p plant) {
		*p.GetOverviewResponse = quoratev1.GetOverviewResponse{Header: p.Header, Generation: newPlant(101).Generation, Members: newPlant(101).Members}
		for i := 1; i <= 100; i++ {
			p.hang(fmt.Sprintf("p%03d", i))
			p.hang(fmt.Sprintf("q%03d", i))
		}
	}},
}

// The golden file is what people read at night: read what changes in it.
func TestWhatPeopleAreTold(t *testing.T) {
	var b strings.Builder
	for _, c := range cases {
		p := newPlant(1)
		c.do(p)
		b.WriteString("# " + c.name + "\n" + p.told() + "\n")
	}
	if *update {
		if err := os.WriteFile("testdata/cases.golden", []byte(b.String()), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	golden, err := os.ReadFile("testdata/cases.golden")
	if err != nil {
		t.Fatal(err)
	}
	if want := string(golden); b.String() != want {
		for told := range strings.SplitSeq(b.String(), "\n\n") {
			if !strings.Contains(want, told+"\n\n") {
				t.Logf("now:\n%s", told)
			}
		}
		t.Error("testdata/cases.golden differs; if that is meant, run with -update")
	}
}

func TestEachTroubleHasAKeyOfItsOwnAndComesAfterItsCause(t *testing.T) {
	seen := map[Kind]bool{}
	for _, c := range cases {
		p := newPlant(1)
		c.do(p)
		keys, cause := map[string]bool{}, Trouble{Severity: Critical}
		for _, tr := range Troubles(p.GetOverviewResponse, night) {
			if keys[tr.Key] || tr.Severity > cause.Severity || tr.Cause != "" && tr.Cause != cause.Key {
				t.Errorf("%s: %+v comes after %+v", c.name, tr, cause)
			}
			if keys[tr.Key], seen[tr.Kind] = true, true; tr.Cause == "" {
				cause = tr
			}
		}
		for _, e := range Brief(Troubles(p.GetOverviewResponse, night)) {
			if len(e.Next) == 0 && e.Wait.What == "" {
				t.Errorf("%s: %q has neither a step nor an end", c.name, e.Title)
			}
		}
	}
	for _, kind := range Kinds {
		if !seen[kind] {
			t.Errorf("no case has %s", kind)
		}
	}
}

func TestTheSetThatIsLookedAtComesFirst(t *testing.T) {
	p := newPlant(10)
	p.hang("p005")
	first, rest := Foremost(Verdicts(p.GetOverviewResponse, night), "s009")
	if len(first) != MaxForemost || first[0].Set != "s009" || first[1].Set != "s005" || rest != "6 more sets have a Healthy server." {
		t.Errorf("%+v, %q", first, rest)
	}
}
