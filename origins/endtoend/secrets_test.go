package endtoend

import (
	"crypto/ed25519"
	"crypto/rand"
	"encoding/base64"
	"encoding/hex"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"golang.org/x/crypto/ssh"
	"google.golang.org/grpc/status"

	"quorate/devgroup"
	"quorate/origins/testbed"
	quoratev1 "quorate/proto/quorate/v1"
)

// withSecret is the origin of a server with another secret.
func withSecret(s *testbed.Server, id, secret string) *quoratev1.Origin {
	o := placed("/"+id, s.Origin(id))
	switch o.GetType() {
	case "s3":
		o.S3.SecretKeySecret = secret
	case "sftp":
		o.Sftp.KeySecret = secret
	case "smb":
		o.Smb.PasswordSecret = secret
	}
	return o
}

func TestSecretsAppearNowhere(t *testing.T) {
	p := newPlant(t)
	p.members = 3
	dir, file := p.folder("files"), content{1, 1000}
	p.put("file", file, dir)
	_, key, err := ed25519.GenerateKey(nil)
	p.must(err)
	block, err := ssh.MarshalPrivateKey(key, "")
	p.must(err)
	secrets := []string{rand.Text(), string(pem.EncodeToMemory(block))}
	for i, name := range []string{"wrong", "wrong-key"} {
		p.environment = append(p.environment, fmt.Sprintf("STORAGE_SECRET_%d=%s", i, secrets[i]))
		p.secrets = append(p.secrets, object{"name": name, "variable": fmt.Sprint("STORAGE_SECRET_", i), "hosts": []string{testbed.Host}})
	}
	servers := map[string]*testbed.Server{"s3": p.serve(testbed.S3, dir), "sftp": p.serve(testbed.SFTP, dir), "smb": p.serve(testbed.SMB, dir)}
	origins := []*quoratev1.Origin{withSecret(servers["sftp"], "sftp-wrong-key", "wrong-key")}
	for kind, s := range servers {
		secrets = append(secrets, s.Secret)
		// The right secret, which members may give to another host only.
		p.secrets = append(p.secrets, object{"name": kind + "-elsewhere", "file": s.SecretFile, "hosts": []string{"storage.invalid"}})
		origins = append(origins, withSecret(s, kind, s.SecretName), withSecret(s, kind+"-wrong", "wrong"), withSecret(s, kind+"-elsewhere", kind+"-elsewhere"))
		if len(p.holding(filepath.Dir(s.SecretFile), []byte(spellings(s.Secret)[0]))) == 0 {
			t.Fatal("the search does not find a secret where it is")
		}
	}
	for _, o := range origins {
		o.Members = []string{"m1", "m3"}
	}
	p.start(origins...)
	var said devgroup.Output
	var asking sync.WaitGroup
	askers := []*caller{p.at("m1"), p.at("m2")}
	for _, c := range askers {
		for _, o := range origins {
			asking.Go(func() {
				if err := c.askAbout(o, &said); (err == nil) != (servers[o.GetId()] != nil) {
					t.Errorf("a read of %s: %v", o.GetId(), err)
				}
			})
		}
	}
	asking.Wait()
	for _, s := range servers {
		s.Kill() // For the errors of connections that break.
	}
	for _, c := range askers {
		c.askAboutAll(&said)
	}
	p.must(p.Stop())
	for _, secret := range secrets {
		for _, needle := range spellings(secret) {
			for where, text := range map[string]string{"an answer": said.String(), "the log": p.log.String()} {
				if i := strings.Index(text, needle); i >= 0 {
					t.Errorf("%s has a secret: %s", where, text[max(0, i-200):i+len(needle)])
				}
			}
			if paths := p.holding(p.dir, []byte(needle)); len(paths) > 0 {
				t.Errorf("a secret is in %v", paths)
			}
		}
	}
}

// spellings are the forms in which a secret could be written; of a key, its lines.
func spellings(secret string) (all []string) {
	for line := range strings.Lines(secret) {
		if line = strings.TrimSpace(line); len(line) >= 20 && !strings.HasPrefix(line, "-----") {
			b := []byte(line)
			all = append(all, line, hex.EncodeToString(b), base64.StdEncoding.EncodeToString(b[:18]), strings.Trim(fmt.Sprintf("%d", b), "[]"))
		}
	}
	return all
}

// askAbout writes down what a member says of one origin, and returns the error of a read.
func (c *caller) askAbout(o *quoratev1.Origin, said io.Writer) error {
	note := func(answer any, err error) { fmt.Fprintln(said, answer, err, statusText(err)) }
	path := o.GetPlace() + "/file"
	note(c.origins.GetOrigin(c.ctx, &quoratev1.GetOriginRequest{Id: o.GetId()}))
	note(c.files.ListFiles(c.ctx, &quoratev1.ListFilesRequest{Path: o.GetPlace()}))
	note(c.files.RouteFile(c.ctx, &quoratev1.RouteFileRequest{Path: path}))
	verify, err := c.files.VerifyFile(c.ctx, &quoratev1.VerifyFileRequest{Path: path})
	c.must(err)
	note(verify.Recv())
	note(c.get("/files"+path, said))
	info, trailer, err := c.stream(&quoratev1.ReadFileRequest{Path: path}, said)
	note([]any{info, trailer}, err)
	return err
}

// askAboutAll writes down health, registry, pages and metrics.
func (c *caller) askAboutAll(said io.Writer) {
	c.t.Helper()
	checked, err := c.files.CheckOrigins(c.ctx, &quoratev1.CheckOriginsRequest{})
	c.must(err)
	list, err := c.origins.ListOrigins(c.ctx, &quoratev1.ListOriginsRequest{})
	fmt.Fprintln(said, checked, c.status(), list, err)
	for _, path := range []string{"/metrics", "/ui/origins", "/files/"} {
		var page strings.Builder
		answer, err := c.get(path, io.MultiWriter(said, &page))
		if err != nil || answer.StatusCode != http.StatusOK || !strings.Contains(page.String(), "smb-wrong") {
			c.t.Errorf("%s says nothing of the origins: %s, %v", path, answer.Status, err)
		}
	}
}

// statusText has the details of an error too.
func statusText(err error) string { return status.Convert(err).Proto().String() }
