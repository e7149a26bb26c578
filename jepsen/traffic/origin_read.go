package traffic

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"time"

	"quorate/client"
	"quorate/jepsen/history"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	// downloadLimit is for all parts of a download, and partLimit for one.
	downloadLimit = 12 * time.Second
	partLimit     = 6 * time.Second
	maxParts      = 3
	// maxRuns bounds what is recorded of bytes that are of no version at all.
	maxRuns = 16
)

var (
	errChanged  = errors.New("VERSION_CHANGED: the version is gone")
	errBrokeOff = errors.New("the reader broke off")
)

// download is one operation: a range of one version of a file, read in one part or in several.
type download struct {
	Offset int64 `json:"offset"`
	// Length 0 is up to the end.
	Length int64 `json:"length"`
	Fresh  bool  `json:"fresh"`

	file   *sharedFile
	member int
	// grpcOnly is for a download whose trailer is wanted.
	grpcOnly bool
	// After halt bytes, if not 0, the reader rests for pause, and then goes on or breaks off.
	halt     int64
	pause    time.Duration
	breakOff bool
}

// part is one request of a download, and what came of it.
type part struct {
	Member string `json:"member"`
	HTTP   bool   `json:"http"`
	Offset int64  `json:"offset"`
	// Version, Size and Modified are what the member said that it sends.
	Version  string    `json:"version"`
	Size     int64     `json:"size"`
	Modified time.Time `json:"modified"`
	Runs     []stamped `json:"runs"`
	// Origin and Attempts are from the trailer of gRPC.
	Origin   string `json:"origin,omitempty"`
	Attempts uint32 `json:"attempts,omitempty"`
	Error    string `json:"error,omitempty"`

	of  *download
	got int64
}

// stamped is bytes in a row that have one stamp.
type stamped struct {
	Stamp byte  `json:"stamp"`
	Bytes int64 `json:"bytes"`
}

// Write notes the stamps of the next bytes.
func (p *part) Write(data []byte) (int, error) {
	noise := p.of.file.noise
	for _, b := range data {
		stamp := b - noise[(p.Offset+p.got)%int64(len(noise))]
		if n := len(p.Runs); n == 0 || p.Runs[n-1].Stamp != stamp && n < maxRuns {
			p.Runs = append(p.Runs, stamped{Stamp: stamp})
		}
		p.Runs[len(p.Runs)-1].Bytes++
		p.got++
	}
	if d := p.of; d.halt > 0 && p.got >= d.halt {
		d.halt = 0
		time.Sleep(d.pause)
		if d.breakOff {
			return len(data), errBrokeOff
		}
	}
	return len(data), nil
}

func (l *library) keepReading(ctx context.Context, as string) error {
	for r := l.random(as); Rest(ctx, between(r, 100*time.Millisecond, 700*time.Millisecond)); {
		l.download(ctx, as, r, l.someDownload(r))
	}
	return nil
}

// someDownload is mostly short, since every packet goes through the switch of the laboratory.
func (l *library) someDownload(r *rand.Rand) download {
	d := download{file: l.files[r.IntN(len(l.files))], member: r.IntN(len(l.direct)), Fresh: r.IntN(4) == 0}
	if r.IntN(6) > 0 {
		d.Offset, d.Length = r.Int64N(fileSize), 1+r.Int64N(200<<10)
	}
	if r.IntN(2) == 0 {
		d.halt, d.pause, d.breakOff = 1, between(r, 0, 1500*time.Millisecond), r.IntN(3) > 0
	}
	return d
}

// download reads, and where a part ends early, resumes by the version at another member.
func (l *library) download(ctx context.Context, as string, r *rand.Rand, d download) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), downloadLimit)
	defer cancel()
	op := l.Log.Begin(history.Op{Client: as, Member: l.shape.members[d.member].ID, Resource: "origin", Kind: "read", Key: "/" + d.file.name}, d)
	request := &quoratev1.ReadFileRequest{Path: op.Key, Offset: d.Offset, Length: d.Length, Fresh: d.Fresh}
	var parts []*part
	var err error
	outcome := history.Failed
	for len(parts) < maxParts && outcome == history.Failed && ctx.Err() == nil {
		p := &part{of: &d, Member: l.shape.members[d.member].ID, HTTP: !d.grpcOnly && r.IntN(2) == 0, Offset: request.Offset}
		parts = append(parts, p)
		if err = l.readPart(ctx, request, p); err != nil {
			p.Error = err.Error()
		}
		rest := p.Size - p.Offset
		if request.Length > 0 {
			rest = min(rest, request.Length)
		}
		switch {
		case err == nil, p.got > 0 && p.got >= rest:
			outcome, err = history.OK, nil
		case errors.Is(err, errChanged):
			outcome = history.Refused
		case p.got > 0:
			request.Version, request.Offset, request.Length = p.Version, p.Offset+p.got, rest-p.got
		}
		d.member = (d.member + 1 + r.IntN(len(l.direct)-1)) % len(l.direct)
	}
	l.Log.End(op, outcome, map[string]any{"parts": parts}, err)
}

func (l *library) readPart(ctx context.Context, request *quoratev1.ReadFileRequest, p *part) error {
	ctx, cancel := context.WithTimeout(ctx, partLimit)
	defer cancel()
	if p.HTTP {
		return l.readByHTTP(ctx, request, p)
	}
	stream, err := quoratev1.NewFileServiceClient(l.direct[p.of.member]).ReadFile(ctx, request)
	for err == nil {
		var message *quoratev1.ReadFileResponse
		if message, err = stream.Recv(); err != nil {
			break
		}
		if info := message.GetFile(); info != nil {
			p.Version, p.Size, p.Modified = info.GetVersion(), info.GetSize(), info.GetModified().AsTime()
		}
		if trailer := message.GetTrailer(); trailer != nil {
			p.Origin, p.Attempts = trailer.GetOrigin(), trailer.GetAttempts()
			return nil
		}
		if len(message.GetData()) > 0 {
			_, err = p.Write(message.GetData())
		}
	}
	if client.ReasonOf(err) == "VERSION_CHANGED" {
		return errChanged
	}
	return explain(err)
}

func (l *library) readByHTTP(ctx context.Context, request *quoratev1.ReadFileRequest, p *part) error {
	url := fmt.Sprintf("https://%s/files%s?fresh=%t", l.shape.members[p.of.member].HTTP, request.GetPath(), request.GetFresh())
	get, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	want := http.StatusOK
	if request.GetLength() > 0 {
		want = http.StatusPartialContent
		get.Header.Set("Range", fmt.Sprintf("bytes=%d-%d", request.GetOffset(), request.GetOffset()+request.GetLength()-1))
	}
	if request.GetVersion() != "" {
		get.Header.Set("If-Match", strconv.Quote(request.GetVersion()))
	}
	answer, err := l.web.Do(get)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	switch answer.StatusCode {
	case want:
	case http.StatusPreconditionFailed:
		return errChanged
	default:
		return errors.New(answer.Status)
	}
	p.Version, p.Size = strings.Trim(answer.Header.Get("ETag"), `"`), answer.ContentLength
	// What can't be parsed stays zero, and is no version that was written.
	if _, total, ok := strings.Cut(answer.Header.Get("Content-Range"), "/"); ok {
		p.Size, _ = strconv.ParseInt(total, 10, 64)
	}
	p.Modified, _ = http.ParseTime(answer.Header.Get("Last-Modified"))
	_, err = io.Copy(p, answer.Body)
	return err
}
