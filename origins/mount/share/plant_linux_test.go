// Package share holds no code. Its tests follow docs/smb.conf: real members read two SFTP servers,
// `quorate origin mount` shows their tree, Samba shares it, and smbclient copies as Windows does.
package share

import (
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"quorate/devgroup"
	"quorate/origins/testbed"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

func TestMain(m *testing.M) { os.Exit(devgroup.RunTests(m)) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// plant is two origins with the same files, three members, a mount and its share.
type plant struct {
	binary, source, mounted string
	origins                 map[string]*testbed.Server
	group                   *devgroup.Group
	files                   map[string]quoratev1.FileServiceClient
	mount                   *exec.Cmd
	samba                   *testbed.Server
}

// write makes a file that has been at rest for long.
func write(t *testing.T, path string, size int) []byte {
	data := make([]byte, size)
	rand.NewChaCha8([32]byte{byte(len(path)), byte(size)}).Read(data)
	must(t, os.MkdirAll(filepath.Dir(path), 0o755))
	must(t, os.WriteFile(path, data, 0o644))
	then := time.Now().Add(-time.Hour)
	must(t, os.Chtimes(path, then, then))
	return data
}

func newPlant(t *testing.T, source string) *plant {
	_, err := exec.LookPath("fusermount3")
	if _, device := os.Stat("/dev/fuse"); err != nil || device != nil || os.Geteuid() != 0 {
		if os.Getenv("CI") == "true" {
			t.Fatal("needs root, /dev/fuse and the package fuse3")
		}
		t.Skip("needs root, /dev/fuse and the package fuse3")
	}
	p := &plant{source: source, origins: map[string]*testbed.Server{
		"first": testbed.Start(t, testbed.SFTP, source), "second": testbed.Start(t, testbed.SFTP, source),
	}}
	p.binary, err = devgroup.Built()
	must(t, err)
	p.startGroup(t)
	p.mounted, p.mount = p.startMount(t, "--allow-other", "--path", "/plant")

	conf, err := os.ReadFile("../../../docs/smb.conf")
	must(t, err)
	before, after, ok := strings.Cut(string(conf), "\npath = /srv/quorate\n")
	if !ok {
		t.Fatal("docs/smb.conf has another path")
	}
	p.samba = testbed.Start(t, testbed.Samba, before+"\npath = "+p.mounted+"\n"+after)
	return p
}

func (p *plant) startGroup(t *testing.T) {
	var secrets []map[string]any
	for _, s := range p.origins {
		secrets = append(secrets, map[string]any{"name": s.SecretName, "file": s.SecretFile, "hosts": []string{testbed.Host}})
	}
	log := &devgroup.Output{}
	options := devgroup.Options{Binary: p.binary, Data: t.TempDir(), BasePort: testkit.Ports(t), Log: log}
	var err error
	p.group, err = devgroup.Serve(t.Context(), options, 3, func(string) map[string]any {
		return map[string]any{"origins": map[string]any{"secrets": secrets}}
	})
	if err != nil {
		t.Fatalf("%v\n%s", err, log)
	}
	t.Cleanup(func() {
		if p.group.Stop(); t.Failed() {
			t.Logf("the members said:\n%s", log)
		}
	})
	p.files = map[string]quoratev1.FileServiceClient{}
	var registry quoratev1.OriginServiceClient
	for _, m := range p.group.Members {
		conn, err := devgroup.Dial(m)
		must(t, err)
		t.Cleanup(func() { conn.Close() })
		p.files[m.ID], registry = quoratev1.NewFileServiceClient(conn), quoratev1.NewOriginServiceClient(conn)
	}
	for priority, id := range []string{"first", "second"} {
		origin := p.origins[id].Origin(id)
		origin.Place, origin.Priority = "/plant", new(uint32(priority+1))
		testkit.Eventually(t, id+" is registered", func() bool {
			_, err := registry.RegisterOrigin(t.Context(), &quoratev1.RegisterOriginRequest{RequestId: id, Origin: origin})
			return err == nil
		})
	}
	testkit.Eventually(t, "all members find both origins healthy", func() bool {
		answer, _ := p.files["m1"].CheckOrigins(t.Context(), &quoratev1.CheckOriginsRequest{})
		healthy := 0
		for _, m := range answer.GetMembers() {
			for _, o := range m.GetOrigins() {
				if o.GetState() == quoratev1.OriginState_ORIGIN_STATE_HEALTHY {
					healthy++
				}
			}
		}
		return healthy == len(p.group.Members)*len(p.origins)
	})
}

// startMount returns when the command has mounted. It asks m1 first.
func (p *plant) startMount(t *testing.T, flags ...string) (string, *exec.Cmd) {
	dir, err := os.MkdirTemp("", "quorate-mount") // where other users get to
	must(t, err)
	var addresses []string
	for _, m := range p.group.Members {
		addresses = append(addresses, m.GRPC)
	}
	log := &devgroup.Output{}
	cmd := exec.Command(p.binary, append([]string{"origin", "mount", dir, "--addr", strings.Join(addresses, ",")}, flags...)...)
	cmd.Stderr, cmd.SysProcAttr = log, &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
	must(t, cmd.Start())
	t.Cleanup(func() {
		cmd.Process.Signal(os.Interrupt)
		cmd.Wait()
		if err := os.Remove(dir); err != nil || t.Failed() {
			t.Errorf("%v; the mount said:\n%s", err, log)
		}
	})
	testkit.Eventually(t, "it is mounted", func() bool { return strings.Contains(log.String(), "mounted /") })
	return dir, cmd
}

// client returns smbclient, which works in a new directory.
func (p *plant) client(t *testing.T, commands string) *exec.Cmd {
	cmd, err := p.samba.SMBClient("files", commands)
	must(t, err)
	cmd.Dir = t.TempDir()
	return cmd
}

// counts returns what a member says of itself.
func (p *plant) counts(t *testing.T, member string) *quoratev1.MemberOrigins {
	answer, err := p.files[member].GetOriginHealth(t.Context(), &quoratev1.GetOriginHealthRequest{})
	must(t, err)
	for _, m := range answer.GetMembers() {
		if m.GetMember() == member {
			return m
		}
	}
	t.Fatalf("%s is not in %v", member, answer)
	return nil
}
