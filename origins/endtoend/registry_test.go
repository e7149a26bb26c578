package endtoend

import (
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"testing"

	"google.golang.org/grpc"

	"quorate/origins/testbed"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

type watch = grpc.ServerStreamingClient[quoratev1.WatchFilesResponse]

// watch returns once changes are told.
func (c *caller) watch(path string) watch {
	c.t.Helper()
	w, err := c.files.WatchFiles(c.ctx, &quoratev1.WatchFilesRequest{Path: path})
	c.must(err)
	c.expect(w, quoratev1.FileEventKind_FILE_EVENT_KIND_STARTED)
	return w
}

// expect returns the next event of a kind.
func (c *caller) expect(w watch, kind quoratev1.FileEventKind) *quoratev1.FileEvent {
	c.t.Helper()
	for {
		message, err := w.Recv()
		if err != nil {
			c.t.Fatalf("no event %v: %v", kind, err)
		}
		if message.GetEvent().GetKind() == kind {
			return message.GetEvent()
		}
	}
}

func (c *caller) watches() (n uint32) {
	for _, m := range c.status() {
		for _, h := range m.GetOrigins() {
			n += h.GetWatches()
		}
	}
	return n
}

func TestUnregisterEndsWatchesAndEmptiesCaches(t *testing.T) {
	p := newPlant(t)
	p.members = 3
	goes, stays := content{1, 2 * mib}, content{2, 2 * mib}
	sftp := p.serve(testbed.SFTP, p.folder("goes"))
	p.put("file", goes, p.folder("goes"))
	p.put("file", stays, p.folder("stays"))
	leaving := placed("/goes", sftp.Origin("goes"))
	leaving.Members = []string{"m1", "m2"}
	admin := p.start(leaving, placed("/stays", local("stays", p.folder("stays"))))
	var ending, lasting []watch
	for _, m := range p.Members {
		c := p.at(m.ID)
		c.warm("/goes/file", goes)
		c.warm("/stays/file", stays)
		ending, lasting = append(ending, c.watch("/goes")), append(lasting, c.watch("/stays"))
		if len(p.chunk(m.ID, goes, 1)) == 0 {
			t.Fatalf("%s has no chunk on its disk", m.ID)
		}
	}
	if n := admin.watches(); n != 6 {
		t.Errorf("%d watches are counted", n)
	}

	p.must(change(admin, admin.origins.UnregisterOrigin, &quoratev1.UnregisterOriginRequest{RequestId: rand.Text(), Id: "goes"}))
	for i, m := range p.Members {
		if event := admin.expect(ending[i], quoratev1.FileEventKind_FILE_EVENT_KIND_ORIGIN_GONE); event.GetOrigin() != "goes" {
			t.Errorf("%s tells %v", m.ID, event)
		}
		if _, err := ending[i].Recv(); reasonOf(err) != "WATCH_ENDED" {
			t.Errorf("the watch at %s: %v", m.ID, err)
		}
		testkit.Eventually(t, m.ID+" has removed the chunks", func() bool { return len(p.chunk(m.ID, goes, 0))+len(p.chunk(m.ID, goes, 1)) == 0 })
		if reason, _ := p.at(m.ID).refused("/goes/file"); reason != "FILE_NOT_FOUND" || len(p.chunk(m.ID, stays, 1)) == 0 {
			t.Errorf("%s says %s, and has the other origin's chunk in %v", m.ID, reason, p.chunk(m.ID, stays, 1))
		}
	}
	testkit.Eventually(t, "three watches are left", func() bool { return admin.watches() == 3 })
	p.put("new", stays, p.folder("stays"))
	for _, w := range lasting {
		if event := admin.expect(w, quoratev1.FileEventKind_FILE_EVENT_KIND_CREATED); event.GetPath() != "/stays/new" {
			t.Errorf("a watch that goes on tells %v", event)
		}
	}
	// A registration of the same name inherits none.
	p.must(admin.register(leaving))
	admin.await("goes", "has no watches", func(h *quoratev1.OriginHealth) bool { return h != nil && h.GetWatches() == 0 })
}

func TestPinHoldsOnAllMembers(t *testing.T) {
	p := newPlant(t)
	p.members = 3
	agreed, other := content{1, 2*mib + 7}, content{2, 2*mib + 7}
	s3 := p.serve(testbed.S3, p.folder("first"))
	p.put("firmware", other, p.folder("first"))
	admin := p.start(s3.Origin("first"), local("second", p.folder("second")))
	var all []*caller
	for _, m := range p.Members {
		all = append(all, p.at(m.ID))
	}
	all[0].warm("/firmware", other)
	all[1].warm("/firmware", other)

	sum := fmt.Sprintf("%x", sha256.Sum256(agreed.at(nil, 0, int(agreed.size))))
	p.must(change(admin, admin.origins.PinFile, &quoratev1.PinFileRequest{RequestId: rand.Text(), Path: "/firmware", Sha256: sum}))
	for i, c := range all {
		testkit.Eventually(t, "the member knows the pin", func() bool {
			answer, err := c.files.StatFile(c.ctx, &quoratev1.StatFileRequest{Path: "/firmware"})
			return answer.GetFile().GetPinned() || reasonOf(err) == "PIN_MISMATCH"
		})
		if reason, _ := c.refused("/firmware"); reason != "PIN_MISMATCH" {
			t.Errorf("m%d: %s", i+1, reason)
		}
	}

	p.put("firmware", agreed, p.folder("second"))
	for i, c := range all {
		_, trailer := c.receive(&quoratev1.ReadFileRequest{Path: "/firmware", Fresh: true}, &receiver{want: agreed})
		if trailer.GetOrigin() != "second" || trailer.GetSha256() != sum {
			t.Errorf("m%d: %v", i+1, trailer)
		}
		c.download("/firmware", agreed)
	}
}
