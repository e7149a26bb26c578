package endtoend

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

const (
	mib = 1 << 20
	gib = 1 << 30
)

// content is a file whose bytes follow from its seed and their offset, so that none is held in memory.
type content struct {
	seed uint64
	size int64
}

// at returns n bytes from an offset, in buffer if they fit.
func (c content) at(buffer []byte, offset int64, n int) []byte {
	skip := int(offset % 8)
	buffer = buffer[:0]
	for word := uint64(offset / 8); len(buffer) < skip+n; word++ {
		buffer = binary.LittleEndian.AppendUint64(buffer, (word+c.seed<<40)*0x9e3779b97f4a7c15)
	}
	return buffer[skip : skip+n]
}

// modified is long ago, so that the file is cached, and tells contents apart.
func (c content) modified() time.Time { return time.Date(2020, 1, 1, int(c.seed), 0, 0, 0, time.UTC) }

// put writes a file into the first directory, and links it into the others.
func (p *plant) put(name string, c content, dirs ...string) {
	p.t.Helper()
	aside := filepath.Join(p.storage, "aside")
	f, err := os.Create(aside)
	p.must(err)
	buffer := make([]byte, mib)
	for offset := int64(0); offset < c.size && err == nil; offset += mib {
		_, err = f.Write(c.at(buffer, offset, int(min(mib, c.size-offset))))
	}
	p.must(errors.Join(err, f.Close(), os.Chtimes(aside, c.modified(), c.modified())))
	for _, dir := range dirs {
		p.must(errors.Join(os.RemoveAll(filepath.Join(dir, name)), os.Link(aside, filepath.Join(dir, name))))
	}
	p.must(os.Remove(aside))
}

// receiver compares what is written to it with a content.
type receiver struct {
	want        content
	offset, got int64
	wrong       error
	buffer      []byte
	// halfWay is called once, when half of the content has come.
	halfWay func()
}

func (r *receiver) Write(data []byte) (int, error) {
	if cap(r.buffer) < len(data)+16 {
		r.buffer = make([]byte, len(data)+16)
	}
	if at := r.offset + r.got; r.wrong == nil && !bytes.Equal(data, r.want.at(r.buffer, at, len(data))) {
		r.wrong = fmt.Errorf("the %d bytes from %d are wrong", len(data), at)
	}
	if r.got += int64(len(data)); r.halfWay != nil && r.got >= r.want.size/2 {
		r.halfWay()
		r.halfWay = nil
	}
	return len(data), nil
}

// stream reads over gRPC.
func (c *caller) stream(request *quoratev1.ReadFileRequest, w io.Writer) (info *quoratev1.FileInfo, trailer *quoratev1.ReadTrailer, err error) {
	stream, err := c.files.ReadFile(c.ctx, request, grpc.WaitForReady(true))
	for err == nil {
		var message *quoratev1.ReadFileResponse
		message, err = stream.Recv()
		switch part := message.GetPart().(type) {
		case *quoratev1.ReadFileResponse_File:
			info = part.File
		case *quoratev1.ReadFileResponse_Data:
			_, err = w.Write(part.Data)
		case *quoratev1.ReadFileResponse_Trailer:
			trailer = part.Trailer
		}
	}
	if errors.Is(err, io.EOF) && trailer != nil {
		err = nil
	}
	return info, trailer, err
}

// receive fails the test unless a read gives the rest of the receiver's content.
func (c *caller) receive(request *quoratev1.ReadFileRequest, r *receiver) (*quoratev1.FileInfo, *quoratev1.ReadTrailer) {
	c.t.Helper()
	info, trailer, err := c.stream(request, r)
	if err != nil || r.wrong != nil || r.offset+r.got != r.want.size || trailer.GetBytes() != r.got {
		c.t.Fatalf("%s: %d of %d bytes, %v, %v; trailer %v", request.GetPath(), r.got, r.want.size-r.offset, err, r.wrong, trailer)
	}
	return info, trailer
}

// read fails the test unless a file has a content.
func (c *caller) read(path string, want content) *quoratev1.ReadTrailer {
	c.t.Helper()
	_, trailer := c.receive(&quoratev1.ReadFileRequest{Path: path}, &receiver{want: want})
	return trailer
}

// warm reads a file until all of it comes from the cache.
func (c *caller) warm(path string, want content) {
	c.t.Helper()
	testkit.Eventually(c.t, path+" is cached", func() bool { return c.read(path, want).GetCachedBytes() == want.size })
}

// get asks over HTTP, with headers as names and values. The error is that of the body.
func (c *caller) get(path string, w io.Writer, headers ...string) (*http.Response, error) {
	c.t.Helper()
	request, err := http.NewRequestWithContext(c.ctx, http.MethodGet, c.url+path, nil)
	c.must(err)
	for i := 0; i < len(headers); i += 2 {
		request.Header.Set(headers[i], headers[i+1])
	}
	answer, err := c.web.Do(request)
	c.must(err)
	defer answer.Body.Close()
	_, err = io.Copy(w, answer.Body)
	return answer, err
}

// download is read over HTTP.
func (c *caller) download(path string, want content) http.Header {
	c.t.Helper()
	r := &receiver{want: want}
	answer, err := c.get("/files"+path, r)
	if err != nil || answer.StatusCode != http.StatusOK || r.wrong != nil || r.got != want.size {
		c.t.Fatalf("GET %s: %s, %d of %d bytes, %v, %v", path, answer.Status, r.got, want.size, err, r.wrong)
	}
	return answer.Header
}

// refused fails the test if gRPC gives a byte of a file, or HTTP succeeds. It returns the reason of
// the one, and the status of the other.
func (c *caller) refused(path string) (reason string, code int) {
	c.t.Helper()
	var got bytes.Buffer
	_, _, err := c.stream(&quoratev1.ReadFileRequest{Path: path}, &got)
	if err == nil || got.Len() > 0 {
		c.t.Errorf("%s gives %d bytes over gRPC: %v", path, got.Len(), err)
	}
	answer, _ := c.get("/files"+path, io.Discard)
	if answer.StatusCode < http.StatusBadRequest {
		c.t.Errorf("GET %s: %s", path, answer.Status)
	}
	return reasonOf(err), answer.StatusCode
}

func reasonOf(err error) string {
	for _, detail := range status.Convert(err).Details() {
		if info, ok := detail.(*errdetails.ErrorInfo); ok {
			return info.GetReason()
		}
	}
	return fmt.Sprint(err)
}

// holding returns the files in and below a directory that hold some bytes.
func (p *plant) holding(dir string, needle []byte) (paths []string) {
	p.t.Helper()
	p.must(filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			var data []byte
			if data, err = os.ReadFile(path); bytes.Contains(data, needle) {
				paths = append(paths, path)
			}
		}
		if errors.Is(err, fs.ErrNotExist) {
			return nil // The member removed it meanwhile.
		}
		return err
	}))
	return paths
}

// chunk returns the files of a member that hold the beginning of a chunk of a content.
func (p *plant) chunk(member string, c content, index int64) []string {
	return p.holding(p.dataDir(member), c.at(nil, index*mib, 64))
}

// awaitCurrent waits until a file is read, and is not stale.
func (c *caller) awaitCurrent(path string, want content) {
	c.t.Helper()
	testkit.Eventually(c.t, path+" is current", func() bool {
		r := &receiver{want: want}
		_, trailer, err := c.stream(&quoratev1.ReadFileRequest{Path: path, Fresh: true}, r)
		c.must(r.wrong)
		return err == nil && !trailer.GetStale() && r.got == want.size
	})
}
