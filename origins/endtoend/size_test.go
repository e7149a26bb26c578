package endtoend

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"quorate/origins/testbed"
	quoratev1 "quorate/proto/quorate/v1"
)

// TestHundredThousandEntriesByPages has every tenth name on a second origin too.
func TestHundredThousandEntriesByPages(t *testing.T) {
	const entries, linksOfOne = 100_000, 10_000
	p := newPlant(t)
	all, some := p.folder("all"), p.folder("some")
	sftp := p.serve(testbed.SFTP, some)
	name := func(i int) string { return fmt.Sprintf("batch-%06d", i) }
	for i := range entries {
		// A link is made much faster than a file.
		first := filepath.Join(all, name(i-i%linksOfOne))
		if i%linksOfOne == 0 {
			p.must(os.WriteFile(first, nil, 0o644))
		} else {
			p.must(os.Link(first, filepath.Join(all, name(i))))
		}
		if i%10 == 0 {
			p.must(os.Link(first, filepath.Join(some, name(i))))
		}
	}
	c := p.start(local("all", all), sftp.Origin("some"))
	request, next := &quoratev1.ListFilesRequest{Path: "/"}, 0
	for more := true; more; more = request.PageToken != "" {
		page, err := c.files.ListFiles(c.ctx, request)
		if err != nil || len(page.GetFiles()) > 1000 || len(page.GetSilent()) > 0 {
			t.Fatalf("the page from %d has %d entries: %v, %v", next, len(page.GetFiles()), err, page.GetSilent())
		}
		for _, f := range page.GetFiles() {
			if f.GetPath() != "/"+name(next) || (len(f.GetOrigins()) == 2) != (next%10 == 0) {
				t.Fatalf("entry %d is %v", next, f)
			}
			next++
		}
		request.PageToken, request.Fresh = page.GetNextPageToken(), next == entries/2
		if request.Fresh {
			p.must(os.Remove(filepath.Join(all, name(next-1)))) // The token outlives the entry that it follows.
		}
	}
	if next != entries {
		t.Errorf("%d entries", next)
	}
}

func TestFarEndOfFiveGibibytes(t *testing.T) {
	p := newPlant(t)
	dir, file := p.folder("files"), content{1, 5 * gib}
	const tail = mib + 1001
	f, err := os.Create(filepath.Join(dir, "sparse"))
	p.must(err)
	_, err = f.WriteAt(file.at(nil, file.size-tail, tail), file.size-tail)
	p.must(errors.Join(err, f.Close(), os.Chtimes(f.Name(), file.modified(), file.modified())))
	origins := []*quoratev1.Origin{
		local("local", dir), p.serve(testbed.S3, dir).Origin("s3"), p.serve(testbed.SFTP, dir).Origin("sftp"), p.serve(testbed.SMB, dir).Origin("smb"),
	}
	for _, o := range origins {
		o.Place = "/" + o.GetId()
	}
	p.members = 3 // For m2 the local origin lies behind m1.
	p.start(origins...)
	c := p.at("m2")
	for _, o := range origins {
		path := o.GetPlace() + "/sparse"
		c.receive(&quoratev1.ReadFileRequest{Path: path, Offset: file.size - tail}, &receiver{want: file, offset: file.size - tail})
		c.receive(&quoratev1.ReadFileRequest{Path: path, Offset: file.size}, &receiver{want: file, offset: file.size})
		r := &receiver{want: file, offset: file.size - 100}
		answer, err := c.get("/files"+path, r, "Range", "bytes=-100")
		if err != nil || r.wrong != nil || r.got != 100 || answer.Header.Get("Content-Range") != "bytes 5368709020-5368709119/5368709120" {
			t.Errorf("the end of %s: %d bytes, %v, %v, %v", path, r.got, err, r.wrong, answer.Header)
		}
		if answer, _ = c.get("/files"+path, io.Discard, "Range", "bytes=5368709120-"); answer.StatusCode != http.StatusRequestedRangeNotSatisfiable {
			t.Errorf("past the end of %s: %s", path, answer.Status)
		}
		if fetched := healthOf(c.status()[1], o.GetId()).GetFetchedBytes(); fetched < tail || fetched > 4*mib {
			t.Errorf("%d bytes of %s were fetched", fetched, path)
		}
	}
}
