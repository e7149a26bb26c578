package web

import (
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"mime"
	"net/http"
	"path"
	"strconv"

	"quorate/origins"
)

// serveFile returns an error only if nothing was sent.
func (q *request) serveFile() error {
	file, err := q.openRequired()
	if err != nil {
		return err
	}
	if tag, unchanged := q.clientHas(file); unchanged {
		q.describe(file, tag)
		q.w.WriteHeader(http.StatusNotModified)
		return nil
	}
	size := file.Info().GetSize()
	part, err := parseRange(q.rangeOf(file), size)
	if err != nil {
		q.w.Header().Set("Content-Range", fmt.Sprintf("bytes */%d", size))
		return err
	}
	d := &download{request: q, file: file, part: part}
	if q.Method != http.MethodHead {
		err = file.Copy(q.Context(), d, part.offset, part.length)
	}
	switch {
	case err == nil:
		d.begin()
	case d.begun:
		q.body.abort()
	}
	return err
}

// describe sets the headers that say which version an answer is about, and who says so.
func (q *request) describe(file *origins.File, version string) {
	h, trailer := q.w.Header(), file.Trailer()
	h.Set("ETag", `"`+version+`"`)
	h.Set("Quorate-Origin", trailer.GetOrigin())
	if modified, ok := lastModified(file); ok {
		h.Set("Last-Modified", modified.Format(http.TimeFormat))
	}
	if trailer.GetStale() {
		q.markStale(trailer.GetAge().AsDuration())
	}
}

// download sends its headers with the first bytes, so that a read that can't begin has a status.
type download struct {
	*request
	file  *origins.File
	part  part
	begun bool
}

// Write implements io.Writer.
func (d *download) Write(p []byte) (int, error) {
	d.begin()
	return d.body.Write(p)
}

func (d *download) begin() {
	if d.begun {
		return
	}
	d.begun = true
	h, info := d.w.Header(), d.file.Info()
	d.describe(d.file, info.GetVersion())
	h.Set("Accept-Ranges", "bytes")
	h.Set("Content-Type", "application/octet-stream")
	h.Set("Content-Disposition", mime.FormatMediaType("attachment", map[string]string{"filename": path.Base(info.GetPath())}))
	h.Set("Content-Length", strconv.FormatInt(d.part.length, 10))
	if sum, err := hex.DecodeString(info.GetSha256()); err == nil && len(sum) > 0 {
		h.Set("Repr-Digest", "sha-256=:"+base64.StdEncoding.EncodeToString(sum)+":")
	}
	status := http.StatusOK
	if d.part.partial {
		status = http.StatusPartialContent
		h.Set("Content-Range", fmt.Sprintf("bytes %d-%d/%d", d.part.offset, d.part.offset+d.part.length-1, info.GetSize()))
	}
	d.w.WriteHeader(status)
}
