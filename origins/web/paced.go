package web

import (
	"net/http"
	"slices"
	"time"
)

// A client that takes longer than stallTimeout for pacedBytes is dropped.
const (
	stallTimeout = 30 * time.Second
	pacedBytes   = 128 << 10
)

// pacedWriter gives each piece of an answer its own deadline, in place of the server's for the
// whole. Between writes there is none: HTTP/2 would end a stream that only waits for an origin.
// Where deadlines can't be set, the server's stay.
type pacedWriter struct {
	w       http.ResponseWriter
	control *http.ResponseController
}

func newPacedWriter(w http.ResponseWriter) *pacedWriter {
	p := &pacedWriter{w, http.NewResponseController(w)}
	_ = p.control.SetReadDeadline(time.Time{})
	_ = p.control.SetWriteDeadline(time.Time{})
	return p
}

// Write implements io.Writer.
func (p *pacedWriter) Write(data []byte) (written int, err error) {
	for piece := range slices.Chunk(data, pacedBytes) {
		p.pace()
		n, err := p.w.Write(piece)
		if written += n; err != nil {
			return written, err
		}
	}
	_ = p.control.SetWriteDeadline(time.Time{})
	return written, nil
}

// pace bounds the next write, also the server's own once the handler has returned.
func (p *pacedWriter) pace() { _ = p.control.SetWriteDeadline(time.Now().Add(stallTimeout)) }

// abort sends what was written, from which the client can resume, and breaks the answer off, so
// that nobody takes it for whole. It does not return.
func (p *pacedWriter) abort() {
	p.pace()
	_ = p.control.Flush()
	panic(http.ErrAbortHandler)
}
