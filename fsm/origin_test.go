package fsm

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"quorate/origins/driver"
	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// Valid origins, in protobuf's text format.
const (
	localOrigin = `id: "disk" type: "local" members: "m1" local { path: "/srv/files" }`
	nfsOrigin   = `id: "nas" type: "nfs" nfs { path: "/mnt/nas" }`
	smbOrigin   = `id: "office" type: "smb" smb { address: "files" share: "plant" user: "q" password_secret: "office" }`
	s3Origin    = `id: "store" type: "s3" s3 { endpoint: "https://s3.example:9000" bucket: "plant" }`
	sftpOrigin  = `id: "far" type: "sftp" sftp { address: "[::1]:22" path: "/" user: "q" key_secret: "far" known_hosts: "far ssh-ed25519 AAAAC3" }`
)

// originCommand is an administrator's command, whose request id follows from its text.
func originCommand(t testing.TB, text string) *logv1.Command {
	c := parseCommand(t, text)
	public(fmt.Sprintf("%x", fingerprint(c)), c).Actor.Role = roleAdministrator
	return c
}

// parseOrigin merges texts into one origin.
func parseOrigin(t *testing.T, texts ...string) *quoratev1.Origin {
	t.Helper()
	o := &quoratev1.Origin{}
	for _, text := range texts {
		part := &quoratev1.Origin{}
		if err := prototext.Unmarshal([]byte(text), part); err != nil {
			t.Fatal(err)
		}
		proto.Merge(o, part)
	}
	return o
}

func formatRegistry(out *strings.Builder, s *State) {
	fmt.Fprintf(out, "revision %d\n", s.OriginsRevision())
	for _, o := range s.Origins() {
		fmt.Fprintf(out, "origin %s of revision %d, priority %d, enabled %t, declared %t\n", o.GetOrigin().GetId(), o.GetRevision(),
			o.GetOrigin().GetPriority(), o.GetOrigin().GetEnabled(), o.GetDeclared())
	}
	for _, subtree := range s.Subtrees() {
		fmt.Fprintf(out, "subtree %s\n", subtree.GetPath())
	}
	for key, pin := range s.Pins("") {
		fmt.Fprintf(out, "pin %s as %s: %.8s\n", pin.GetPath(), key, s.PinOf(key))
	}
}

// TestOriginRules changes one thing of a valid origin. No refusal shows what may be a secret.
func TestOriginRules(t *testing.T) {
	const secret = "Hush"
	long := func(n int) string { return strings.Repeat("a", n) }
	const pem = "-----BEGIN CERTIFICATE-----"
	for _, c := range []struct{ base, change, field string }{
		{nfsOrigin, `id: "Nas"`, "id"},
		{nfsOrigin, `type: "ftp"`, "type"},
		{nfsOrigin, `type: "s3"`, "nfs"},
		{nfsOrigin, `local {}`, "local"},
		{`id: "a" type: "s3"`, ``, "s3"},
		{nfsOrigin, `place: "recipes"`, "place"},
		{nfsOrigin, `place: "/recipes/"`, "place"},
		{nfsOrigin, `place: "/a/../b"`, "place"},
		{nfsOrigin, `role: "member"`, "role"},
		{nfsOrigin, `members: ["m1", "M2"]`, "members[1]"},
		{nfsOrigin, `members: ["m1", "m1"]`, "members[1]"},
		{nfsOrigin, strings.Repeat(`members: "m" `, MaxOriginMembers+1), "members"},
		{localOrigin, `members: "m2"`, "members"},
		{`id: "a" type: "local" local { path: "/a" }`, ``, "members"},
		{nfsOrigin, `health { interval { nanos: 100000000 } timeout { seconds: 60 } failures: 100 } relist_interval { seconds: 86400 }`, ""},
		{nfsOrigin, `health { interval { seconds: 3600 } timeout { nanos: 100000000 } } relist_interval { seconds: 1 }`, ""},
		{nfsOrigin, `health { interval { nanos: 99999999 } }`, "health.interval"},
		{nfsOrigin, `health { interval { seconds: 3601 } }`, "health.interval"},
		{nfsOrigin, `health { interval { seconds: 2 nanos: -1 } }`, "health.interval"},
		{nfsOrigin, `health { timeout {} }`, "health.timeout"},
		{nfsOrigin, `health { timeout { seconds: 61 } }`, "health.timeout"},
		{nfsOrigin, `health { failures: 101 }`, "health.failures"},
		{nfsOrigin, `relist_interval { nanos: 999999999 }`, "relist_interval"},
		{nfsOrigin, `relist_interval { seconds: 86401 }`, "relist_interval"},
		{localOrigin, `local { path: "/srv/aux." }`, ""},
		{localOrigin, `local { path: "srv" }`, "local.path"},
		{localOrigin, `local { path: "/srv/../etc" }`, "local.path"},
		{localOrigin, `local { path: "/srv\000" }`, "local.path"},
		{localOrigin, `local { path: "/` + long(MaxPathBytes+1) + `" }`, "local.path"},
		{nfsOrigin, `nfs { path: "/mnt/" }`, "nfs.path"},
		{nfsOrigin, `nfs { marker: "../x" }`, "nfs.marker"},
		{smbOrigin, `smb { path: "/a/b/" connections: 64 share: "c$" }`, ""},
		{smbOrigin, `smb { address: "q:Hush@files" }`, "smb.address"},
		{smbOrigin, `smb { address: "files:0" }`, "smb.address"},
		{smbOrigin, `smb { share: "a/b" }`, "smb.share"},
		{smbOrigin, `smb { path: "a\\b" }`, "smb.path"},
		{smbOrigin, `smb { domain: "` + long(MaxTextBytes+1) + `" }`, "smb.domain"},
		{smbOrigin, `smb { user: "Hush\n" }`, "smb.user"},
		{smbOrigin, `smb { password_secret: "Hush!" }`, "smb.password_secret"},
		{smbOrigin, `smb { connections: 65 }`, "smb.connections"},
		{`id: "a" type: "smb" smb { address: "a" share: "a" }`, ``, "smb.user"},
		{`id: "a" type: "smb" smb { address: "a" share: "a" user: "a" }`, ``, "smb.password_secret"},
		{s3Origin, `s3 { endpoint: "http://store/" prefix: "a/" access_key: "AK" secret_key_secret: "sk" }`, ""},
		{s3Origin, `s3 { endpoint: "https://AK:Hush@store" }`, "s3.endpoint"},
		{s3Origin, `s3 { endpoint: "https://store/?token=Hush" }`, "s3.endpoint"},
		{s3Origin, `s3 { endpoint: "store" }`, "s3.endpoint"},
		{s3Origin, `s3 { bucket: "a/b" }`, "s3.bucket"},
		{s3Origin, `s3 { prefix: "a//b" }`, "s3.prefix"},
		{s3Origin, `s3 { region: "a b" }`, "s3.region"},
		{s3Origin, `s3 { access_key: "AK" }`, "s3.secret_key_secret"},
		{s3Origin, `s3 { access_key: "AK" secret_key_secret: "wJalr/Hush" }`, "s3.secret_key_secret"},
		{s3Origin, `s3 { authority: "` + pem + long(MaxTrustBytes-len(pem)) + `" }`, ""},
		{s3Origin, `s3 { authority: "` + pem + long(MaxTrustBytes-len(pem)+1) + `" }`, "s3.authority"},
		{s3Origin, `s3 { authority: "/etc/ca.pem" }`, "s3.authority"},
		{s3Origin, `s3 { authority: "` + pem + `\n-----BEGIN PRIVATE KEY-----\nHush" }`, "s3.authority"},
		{sftpOrigin, `sftp { known_hosts: "# far:22 SSH-2.0\r\n@cert-authority * ssh-rsa AAAAB3\n" }`, ""},
		{sftpOrigin, `sftp { known_hosts: "Hush" }`, "sftp.known_hosts[1]"},
		{sftpOrigin, `sftp { known_hosts: "ssh-ed25519 AAAAC3 root@far" }`, "sftp.known_hosts[1]"},
		{sftpOrigin, `sftp { known_hosts: "a b AAAA` + long(MaxTrustBytes) + `" }`, "sftp.known_hosts"},
		{sftpOrigin, `sftp { path: "files" }`, "sftp.path"},
		{sftpOrigin, `sftp { password_secret: "both" }`, "sftp.key_secret"},
		{sftpOrigin, `sftp { key_secret: "Hush Hush" }`, "sftp.key_secret"},
		{`id: "a" type: "sftp" sftp { address: "a" path: "/" user: "a" key_secret: "a" known_hosts: "# a" }`, ``, "sftp.known_hosts"},
		{`id: "a" type: "sftp" sftp { address: "a" path: "/" user: "a" known_hosts: "a b AAAA" }`, ``, "sftp.key_secret"},
		{`id: "a" type: "sftp" sftp { address: "a" path: "/" key_secret: "a" known_hosts: "a b AAAA" }`, ``, "sftp.user"},
	} {
		normal, r := normalOrigin("origin", parseOrigin(t, c.base, c.change))
		switch {
		case (r == nil) != (c.field == ""), r != nil && (r.GetField() != "origin."+c.field || strings.Contains(r.Error(), secret)):
			t.Errorf("%s with %.80s: %v, want a refusal of %q", c.base, c.change, r, c.field)
		case r == nil:
			if again, _ := normalOrigin("origin", normal); !proto.Equal(again, normal) {
				t.Errorf("%.80s: the normal form %v has another, %v", c.change, normal, again)
			}
		}
	}
}

// TestNormalOriginKeepsEveryField fails when a field is added to an origin and not to its copy.
func TestNormalOriginKeepsEveryField(t *testing.T) {
	const common = `priority: 0 enabled: false place: "/a" role: "viewer" ignore_case: true relist_interval { seconds: 5 }
		health { interval { seconds: 1 } timeout { seconds: 2 } failures: 3 }`
	set, all := map[string]bool{}, map[string]bool{}
	for _, o := range []*quoratev1.Origin{
		parseOrigin(t, localOrigin, common),
		parseOrigin(t, nfsOrigin, common, `nfs { marker: "here" }`),
		parseOrigin(t, smbOrigin, common, `smb { path: "a" domain: "D" connections: 2 }`),
		parseOrigin(t, s3Origin, common, `s3 { prefix: "a" region: "r" access_key: "k" secret_key_secret: "s" authority: "-----BEGIN CERTIFICATE-----" }`),
		parseOrigin(t, sftpOrigin, common, `sftp { connections: 2 }`),
		parseOrigin(t, strings.Replace(sftpOrigin, "key_secret", "password_secret", 1), common, `sftp { connections: 2 }`),
	} {
		flatten(o.ProtoReflect(), "", 0, func(_ int, name, _ string) { set[name] = true })
		want := proto.CloneOf(o)
		o.ProtoReflect().SetUnknown([]byte{0xf8, 0x07, 1})
		if normal, r := normalOrigin("origin", o); !proto.Equal(normal, want) {
			t.Errorf("%v became %v, %v", want, normal, r)
		}
	}
	full := &quoratev1.Origin{}
	fill(full.ProtoReflect(), "")
	flatten(full.ProtoReflect(), "", 0, func(_ int, name, _ string) { all[name] = true })
	for name := range all {
		if !set[name] {
			t.Errorf("no origin of this test has %s", name)
		}
	}
}

// FuzzPathRules holds the rules for paths to those of the drivers.
func FuzzPathRules(f *testing.F) {
	name := strings.Repeat("a", MaxNameBytes)
	longest := strings.Repeat(name[1:]+"/", 3) + name
	for _, path := range []string{
		"", "a/b", "/a", "a/", "a//b", ".", "a/../b", "...", `a\b`, "c:", "C:x", "1:x", "ä:", "a:$DATA", "a.", "a ", " a", "a\x00", "a\x7f", "\u0085", "\u00a0",
		"\xff", "nul", "Nul .txt", "con:x", "conın$", "CONOUT$", "com1", "COM0", "lpt²", "com12", "console", name, name + "a", longest, "a" + longest,
	} {
		f.Add(path)
	}
	f.Fuzz(func(t *testing.T, path string) {
		if why, err := wrongRelativePath(path), driver.CheckPath(path); (why == "") != (err == nil) {
			t.Errorf("%q: the state machine says %q, and drivers %v", path, why, err)
		}
	})
}

// TestPlainPublishIgnoresOrigins applies what an older member lets into the log: the state must be
// the one that it comes to itself, the remembered request included.
func TestPlainPublishIgnoresOrigins(t *testing.T) {
	draft := pair("m1", "m2")
	draft.Origins, draft.Subtrees = []*quoratev1.Origin{parseOrigin(t, nfsOrigin), {}}, []*quoratev1.Subtree{{Path: "/a"}}
	older, newer := New(), New()
	for s, topology := range map[*State]*quoratev1.Topology{older: pair("m1", "m2"), newer: draft} {
		apply(t, s, 0, sync("m1", "m2"), announce("m1", OriginVersion), announce("m2", OriginVersion-1))
		accepted(t, s, 0, publish("p1", 0, topology))
	}
	if older.Digest() != newer.Digest() || len(draft.GetOrigins()) != 2 {
		t.Error("the members differ, or the command was changed")
	}
	for _, c := range []*logv1.Command{publish("p2", 1, draft), public("p2", PublishCommand(&logv1.PublishTopology{Topology: draft}))} {
		if r := refusedAtAdmission(newer, c); r.GetReason() != ReasonNotYetSupported {
			t.Errorf("%s in a mixed group: %v", bodyName(c), r)
		}
	}
	if r := refusedAtAdmission(newer, public("p2", PublishCommand(&logv1.PublishTopology{Topology: pair("m2", "m1")}))); r != nil {
		t.Errorf("a draft without origins: %v", r)
	}
}

// TestDiffHasEveryFieldOfOrigins holds plans to digests: what changes one shows in the other.
func TestDiffHasEveryFieldOfOrigins(t *testing.T) {
	before := &quoratev1.Topology{Origins: []*quoratev1.Origin{{}}, Subtrees: []*quoratev1.Subtree{{}}}
	fill(before.GetOrigins()[0].ProtoReflect(), "")
	fill(before.GetSubtrees()[0].ProtoReflect(), "")
	after := proto.CloneOf(before)
	change(after.ProtoReflect(), "", func(path string) {
		// A valid document has no origin or subtree twice.
		if path != ".origins" && path != ".subtrees" && len(Diff(before, after)) == 0 {
			t.Errorf("no diff shows a change of %s", path)
		}
	})

	got := &strings.Builder{}
	formatChanges(got, Diff(
		&quoratev1.Topology{Origins: []*quoratev1.Origin{parseOrigin(t, nfsOrigin, `priority: 100 members: "m1"`)}},
		&quoratev1.Topology{
			Origins:  []*quoratev1.Origin{parseOrigin(t, nfsOrigin, `priority: 0 members: ["m1", "m2"] health { timeout { seconds: 2 } }`)},
			Subtrees: []*quoratev1.Subtree{{Path: "/a"}},
		}))
	const want = `origins[nas].priority: "100" → "0"
origins[nas].members[1]: "" → "m2"
origins[nas].health.timeout: "" → "2s"
subtrees[/a].path: "" → "/a"
`
	if got.String() != want {
		t.Errorf("the diff is\n%swant\n%s", got, want)
	}
}

func TestRefoundingMayDeclareOrigins(t *testing.T) {
	topology := &quoratev1.Topology{Origins: []*quoratev1.Origin{parseOrigin(t, nfsOrigin, `members: "m9"`)}}
	s, err := sampleRegistry(t).Refound(Refounding{GroupID: "new", Member: "m1", RaftAddress: "m1:7301", Bump: 10, Topology: topology})
	if err != nil {
		t.Fatal(err)
	}
	if o, _ := s.Origin("nas"); len(o.GetOrigin().GetMembers()) != 1 || len(s.Origins()) != 2 || s.PinOf("/a") == "" {
		t.Errorf("the new group has %v, and the pin %q", s.Origins(), s.PinOf("/a"))
	}
}
