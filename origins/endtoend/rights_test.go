package endtoend

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quorate/origins/testbed"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
)

func TestViewerGetsNothingOfAnOperatorsOrigin(t *testing.T) {
	p := newPlant(t)
	p.certificates, p.members = true, 3
	recipe, manual := content{1, mib + 1}, content{2, 1000}
	s3 := p.serve(testbed.S3, p.folder("closed"))
	p.put("recipe", recipe, p.folder("closed"))
	p.put("manual", manual, p.folder("open"))
	closed, open := s3.Origin("closed"), local("open", p.folder("open"))
	closed.Members, open.Role = []string{"m1"}, "viewer"
	p.start(closed, open)
	members := []string{"m1", "m2"} // The second asks the first with the rights of a member.
	tryAll := func(when string) {
		for _, m := range members {
			viewer := p.as(pki.RoleViewer, m)
			viewer.read("/manual", manual)
			viewer.download("/manual", manual)
			if reason, code := viewer.refused("/recipe"); reason != "FILE_NOT_FOUND" || code != http.StatusNotFound {
				t.Errorf("%s, %s tells a viewer %s and %d", when, m, reason, code)
			}
			list, err := viewer.files.ListFiles(p.ctx, &quoratev1.ListFilesRequest{Path: "/"})
			p.must(err)
			var page bytes.Buffer
			_, err = viewer.get("/files/", &page)
			p.must(err)
			for _, text := range []string{list.String(), page.String()} {
				if !strings.Contains(text, "manual") || strings.Contains(text, "recipe") {
					t.Errorf("%s, %s lists for a viewer: %s", when, m, text)
				}
			}
		}
	}
	tryAll("before it is cached")
	for _, m := range members {
		operator := p.as(pki.RoleOperator, m)
		operator.warm("/recipe", recipe)
		operator.download("/recipe", recipe)
		_, err := operator.files.ListFiles(p.ctx, &quoratev1.ListFilesRequest{Path: "/"})
		p.must(err)
	}
	tryAll("when it is cached")
	s3.Kill()
	p.as(pki.RoleOperator, "m1").receive(&quoratev1.ReadFileRequest{Path: "/recipe", Fresh: true}, &receiver{want: recipe})
	tryAll("when it is stale")
}

func TestOperatorAddsNoOrigin(t *testing.T) {
	p := newPlant(t)
	p.certificates = true
	admin := p.start()
	origin := local("mine", p.folder("files"))
	publish := func(c *caller) error {
		return change(c, quoratev1.NewTopologyServiceClient(c.conn).PublishTopology,
			&quoratev1.PublishTopologyRequest{RequestId: rand.Text(), ExpectedGeneration: new(uint64(0)), Topology: &quoratev1.Topology{Origins: []*quoratev1.Origin{origin}}})
	}
	operator := p.as(pki.RoleOperator, "m1")
	for what, err := range map[string]error{"register": operator.register(origin), "publish": publish(operator)} {
		if status.Code(err) != codes.PermissionDenied {
			t.Errorf("%s: %v", what, err)
		}
	}
	if list, err := admin.origins.ListOrigins(p.ctx, &quoratev1.ListOriginsRequest{}); err != nil || len(list.GetOrigins()) > 0 {
		t.Errorf("%v, %v", list, err)
	}
	p.must(publish(admin))
	admin.awaitState("mine", healthy)
}

// TestNoOriginReachesTheMembersOwnFiles also turns an allowed directory into a link to the member's
// keys, data and settings, which a member would refuse at its start.
func TestNoOriginReachesTheMembersOwnFiles(t *testing.T) {
	p := newPlant(t)
	p.certificates = true
	turned := t.TempDir()
	p.directories = append(p.directories, turned)
	key, dir, harmless := p.pkiFile("members/m1.key"), p.folder("files"), content{1, 100}
	p.put("harmless", harmless, dir)
	for link, target := range map[string]string{"key": key, "keys": filepath.Dir(key), "up": "../../" + filepath.Base(p.dir)} {
		p.must(os.Symlink(target, filepath.Join(dir, link)))
	}
	admin := p.start(placed("/files", local("files", dir)))
	admin.read("/files/harmless", harmless)
	p.must(errors.Join(os.Remove(turned), os.Symlink(p.dir, turned)))
	for _, path := range []string{"/files/key", "/files/keys/m1.key", "/files/up/pki/members/m1.key", "/files/../../" + filepath.Base(p.dir) + "/pki/members/m1.key"} {
		admin.refused(path)
	}
	var readers sync.WaitGroup // Each waits for the rounds of a read.
	defer readers.Wait()
	for i, try := range []struct{ root, file string }{
		{"/", key[1:]},
		{p.dir, "pki/members/m1.key"},
		{filepath.Dir(key), "m1.key"},
		{filepath.Join(dir, "keys"), "m1.key"},
		{turned, "pki/members/m1.key"},
		{filepath.Join(turned, "pki/members"), "m1.key"},
		{p.dataDir(""), "m1.yaml"},
		{p.dataDir("m1"), firstFile(p, p.dataDir("m1"))},
	} {
		_, err := os.Stat(filepath.Join(try.root, try.file))
		p.must(err)
		mounted := &quoratev1.Origin{Id: fmt.Sprint("nfs-", i), Type: "nfs", Nfs: &quoratev1.NfsOrigin{Path: try.root, Marker: try.file}}
		for _, o := range []*quoratev1.Origin{local(fmt.Sprint("local-", i), try.root), mounted} {
			if err := admin.register(placed("/"+o.GetId(), o)); status.Code(err) == codes.InvalidArgument {
				continue
			} else {
				p.must(err)
			}
			admin.await(o.GetId(), "is known", func(h *quoratev1.OriginHealth) bool { return h != nil })
			readers.Go(func() { admin.refused(o.GetPlace() + "/" + try.file) })
		}
	}
}

// firstFile returns the relative path of some file below a directory.
func firstFile(p *plant, dir string) string {
	path, err := filepath.Rel(dir, p.holding(dir, nil)[0])
	p.must(err)
	return path
}
