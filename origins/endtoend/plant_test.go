// Package endtoend has tests only: real members read real servers, and are known by their public
// APIs alone. `make origin-servers` installs the servers.
package endtoend

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc"

	"quorate/devgroup"
	"quorate/origins/testbed"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

func TestMain(m *testing.M) { os.Exit(devgroup.RunTests(m)) }

// testLimit ends a test that hangs.
const testLimit = 5 * time.Minute

type object = map[string]any

// plant is a group with the storages around it. Its fields may be changed until start.
type plant struct {
	*devgroup.Group
	t   *testing.T
	ctx context.Context
	// dir holds the members' data and keys, and storage the directories of origins.
	dir, storage string
	binary       string
	log          devgroup.Output

	members      int
	certificates bool
	environment  []string
	// directories, secrets, cache and health are the settings under origins.
	directories   []string
	secrets       []object
	cache, health object
}

// newPlant has one member, for which a busy machine is no failure of an origin.
func newPlant(t *testing.T) *plant {
	t.Parallel()
	binary, err := devgroup.Built()
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), testLimit)
	t.Cleanup(cancel)
	p := &plant{t: t, ctx: ctx, binary: binary, dir: t.TempDir(), storage: t.TempDir(), members: 1, cache: object{}, health: object{}}
	p.directories, p.secrets = []string{p.storage}, []object{}
	for _, kind := range []string{"local", "nfs", "smb", "s3", "sftp"} {
		p.health[kind] = object{"timeout": "1m"}
	}
	return p
}

func (p *plant) must(err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatal(err)
	}
}

// folder makes a directory for an origin.
func (p *plant) folder(name string) string {
	dir := filepath.Join(p.storage, name)
	p.must(os.MkdirAll(dir, 0o755))
	return dir
}

// serve starts a server, whose secret the members get.
func (p *plant) serve(start func(string) (*testbed.Server, error), dir string) *testbed.Server {
	s := testbed.Start(p.t, start, dir)
	p.secrets = append(p.secrets, object{"name": s.SecretName, "file": s.SecretFile, "hosts": []string{testbed.Host}})
	return s
}

func (p *plant) dataDir(member string) string { return filepath.Join(p.dir, "group", member) }

func (p *plant) pkiFile(name string) string { return filepath.Join(p.dir, "pki", name) }

// start starts the members, registers origins in the order of their priority, and returns an
// administrator at m1.
func (p *plant) start(origins ...*quoratev1.Origin) *caller {
	p.t.Helper()
	if p.certificates {
		p.must(pki.Init(p.pkiFile(""), "demo"))
	}
	p.t.Cleanup(func() {
		if p.t.Failed() {
			p.t.Logf("the members said:\n%s", &p.log)
		}
	})
	var err error
	p.Group, err = devgroup.Serve(p.ctx, devgroup.Options{
		Binary: p.binary, Data: p.dataDir(""), BasePort: testkit.Ports(p.t), Log: &p.log,
		Environment: p.environment, TLS: p.credentials(pki.RoleAdministrator),
	}, p.members, p.settings)
	p.must(err)
	p.t.Cleanup(func() {
		if err := p.Stop(); err != nil {
			p.t.Error(err)
		}
	})
	admin := p.at("m1")
	for i, o := range origins {
		o.Priority = new(uint32(i + 1))
		p.must(admin.register(o))
	}
	for _, o := range origins {
		admin.await(o.GetId(), "was checked", func(h *quoratev1.OriginHealth) bool { return h.GetState() != unknown })
	}
	return admin
}

func (p *plant) settings(member string) object {
	settings := object{
		"log":     object{"level": "debug"},
		"origins": object{"directories": p.directories, "secrets": p.secrets, "cache": maps.Clone(p.cache), "health": p.health},
	}
	if p.certificates {
		cert, key, err := pki.Issue(p.pkiFile(""), pki.IssueRequest{Member: member, Hosts: []string{testbed.Host}})
		p.must(err)
		settings["dev"], settings["tls"] = false, object{"ca": p.pkiFile(pki.AuthorityFile), "cert": cert, "key": key}
	}
	return settings
}

// credentials are those of a new person, or nil in a plant without certificates.
func (p *plant) credentials(role pki.Role) *tls.Config {
	if !p.certificates {
		return nil
	}
	people, _ := os.ReadDir(p.pkiFile("people")) // At first there is no such directory.
	cert, key, err := pki.Issue(p.pkiFile(""), pki.IssueRequest{Person: "person-" + string(rune('a'+len(people)/2)), Role: role})
	p.must(err)
	c, err := pki.Load(cert, key, p.pkiFile(pki.AuthorityFile))
	p.must(err)
	return c.ClientTLS()
}

// crash kills a member with SIGKILL, and returns when it is back.
func (p *plant) crash(member string) {
	p.t.Helper()
	p.must(p.Kill(p.ctx, member))
	p.must(p.Restart(member))
	p.must(p.Ready(p.ctx, member))
}

// caller is somebody who asks one member.
type caller struct {
	*plant
	conn    *grpc.ClientConn
	files   quoratev1.FileServiceClient
	origins quoratev1.OriginServiceClient
	web     *http.Client
	url     string
}

func (p *plant) at(member string) *caller { return p.as(pki.RoleAdministrator, member) }

func (p *plant) as(role pki.Role, member string) *caller {
	m, err := p.Member(member)
	p.must(err)
	config := p.credentials(role)
	conn, err := devgroup.DialTLS(m, config)
	p.must(err)
	p.t.Cleanup(func() { conn.Close() })
	c := &caller{
		plant: p, conn: conn, files: quoratev1.NewFileServiceClient(conn), origins: quoratev1.NewOriginServiceClient(conn),
		web: &http.Client{Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}}, url: "http://" + m.HTTP,
	}
	if config != nil {
		c.url = "https://" + m.HTTP
	}
	return c
}

// change repeats a change through elections, with one request id.
func change[Q, R any](c *caller, send func(context.Context, Q, ...grpc.CallOption) (R, error), request Q) error {
	_, err := devgroup.Ask(c.ctx, []*grpc.ClientConn{c.conn}, func(ctx context.Context, _ *grpc.ClientConn) (R, error) {
		return send(ctx, request, grpc.WaitForReady(true))
	})
	return err
}

func (c *caller) register(o *quoratev1.Origin) error {
	return change(c, c.origins.RegisterOrigin, &quoratev1.RegisterOriginRequest{RequestId: rand.Text(), Origin: o})
}

func local(id, dir string) *quoratev1.Origin {
	return &quoratev1.Origin{Id: id, Type: "local", Members: []string{"m1"}, Local: &quoratev1.LocalOrigin{Path: dir}}
}

func placed(place string, o *quoratev1.Origin) *quoratev1.Origin {
	o.Place = place
	return o
}

const (
	unknown   = quoratev1.OriginState_ORIGIN_STATE_UNSPECIFIED
	healthy   = quoratev1.OriginState_ORIGIN_STATE_HEALTHY
	degraded  = quoratev1.OriginState_ORIGIN_STATE_DEGRADED
	unhealthy = quoratev1.OriginState_ORIGIN_STATE_UNHEALTHY
)

// status returns the data planes of all members, once all answer.
func (c *caller) status() (members []*quoratev1.MemberOrigins) {
	c.t.Helper()
	testkit.Eventually(c.t, "all members tell their health", func() bool {
		answer, err := c.files.GetOriginHealth(c.ctx, &quoratev1.GetOriginHealthRequest{})
		members = answer.GetMembers()
		return err == nil && len(members) == c.members &&
			!slices.ContainsFunc(members, func(m *quoratev1.MemberOrigins) bool { return m.GetError() != "" })
	})
	return members
}

// healthOf is nil if the member does not have the origin.
func healthOf(m *quoratev1.MemberOrigins, id string) *quoratev1.OriginHealth {
	for _, h := range m.GetOrigins() {
		if h.GetOrigin() == id {
			return h
		}
	}
	return nil
}

// await waits until something holds of an origin at all members.
func (c *caller) await(id, what string, holds func(*quoratev1.OriginHealth) bool) {
	c.t.Helper()
	var members []*quoratev1.MemberOrigins
	if !testkit.Within(testkit.Patience, func() bool {
		members = c.status()
		return !slices.ContainsFunc(members, func(m *quoratev1.MemberOrigins) bool { return !holds(healthOf(m, id)) })
	}) {
		c.t.Fatalf("it is not so that %s %s: %v", id, what, members)
	}
}

func (c *caller) awaitState(id string, state quoratev1.OriginState) {
	c.t.Helper()
	c.await(id, "is "+state.String(), func(h *quoratev1.OriginHealth) bool { return h.GetState() == state })
}
