package rpc

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quorate/fsm"
	"quorate/origins"
	"quorate/origins/cache"
	"quorate/origins/drivers"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
)

// serveFiles serves a directory, which operators may read, at /a. The member has no group: its
// node answers no read and takes no proposal.
func serveFiles(t testing.TB, config Config, files map[string][]byte) (h *harness, dir string) {
	t.Helper()
	dir = t.TempDir()
	for name, data := range files {
		file := filepath.Join(dir, name)
		if err := errors.Join(os.WriteFile(file, data, 0o644), os.Chtimes(file, time.Time{}, time.Now().Add(-time.Minute))); err != nil {
			t.Fatal(err)
		}
	}
	chunks, err := cache.Open(cache.Config{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	tree := origins.New(origins.Config{Member: "m1", Open: (&drivers.Opener{Directories: []string{dir}}).Open, Cache: chunks})
	t.Cleanup(func() { tree.Close(); _ = chunks.Close() })
	tree.Apply(origins.Registry{Pin: func(string) string { return "" }, Origins: []*quoratev1.Origin{{
		Id: "a", Type: "local", Place: "/a", Role: "operator", Members: []string{"m1"}, Enabled: new(true), Local: &quoratev1.LocalOrigin{Path: dir},
	}}})
	config.Node = &scripted{}
	config.Files = &Files{
		Tree: tree,
		Health: func(_ context.Context, who pki.Role, check *string) []*quoratev1.MemberOrigins {
			return []*quoratev1.MemberOrigins{{Member: fmt.Sprint(who, " checks: ", check != nil)}}
		},
	}
	return serve(t, config), dir
}

// drain returns all messages of a stream.
func drain[T any](stream grpc.ServerStreamingClient[T], err error) (all []*T, _ error) {
	for err == nil {
		var message *T
		if message, err = stream.Recv(); err == nil {
			all = append(all, message)
		}
	}
	if errors.Is(err, io.EOF) {
		return all, nil
	}
	return all, err
}

func TestReadFileSendsDescriptionBytesAndTrailer(t *testing.T) {
	data := make([]byte, 2<<20+5)
	_, _ = rand.Read(data)
	h, _ := serveFiles(t, Config{}, map[string][]byte{"f": data})
	files, size := quoratev1.NewFileServiceClient(h.dial(t, nil)), int64(len(data))
	for _, test := range []struct {
		offset, length int64
		want           []byte
	}{
		{0, 0, data}, {3, 4, data[3:7]}, {1, cache.ChunkSize + 1, data[1 : cache.ChunkSize+2]},
		{size - 2, 1<<63 - 1, data[size-2:]}, {size, 0, nil}, {1<<63 - 1, 1<<63 - 1, nil},
	} {
		all, err := drain(files.ReadFile(testContext(t), &quoratev1.ReadFileRequest{Path: "/a/f", Offset: test.offset, Length: test.length}))
		if err != nil || len(all) < 2 {
			t.Fatalf("%d from %d: %d messages, %v", test.length, test.offset, len(all), err)
		}
		var got []byte
		for _, message := range all[1 : len(all)-1] {
			if got = append(got, message.GetData()...); len(message.GetData()) > cache.ChunkSize {
				t.Errorf("a message has %d bytes", len(message.GetData()))
			}
		}
		first, trailer := all[0], all[len(all)-1].GetTrailer()
		if !bytes.Equal(got, test.want) || first.GetFile().GetSize() != size || first.GetHeader().GetMember() != "m1" ||
			trailer == nil || trailer.GetBytes() != int64(len(got)) {
			t.Errorf("%d from %d: %v, %d bytes, %v", test.length, test.offset, first, len(got), trailer)
		}
	}
}

func TestFileServiceNeedsNoLeader(t *testing.T) {
	h, _ := serveFiles(t, Config{}, map[string][]byte{"f": []byte("flour")})
	files, ctx, sum := quoratev1.NewFileServiceClient(h.dial(t, nil)), testContext(t), sha256.Sum256([]byte("flour"))
	if page, err := files.ListFiles(ctx, &quoratev1.ListFilesRequest{Path: "/a"}); len(page.GetFiles()) != 1 || page.GetHeader() == nil {
		t.Errorf("list: %v, %v", page, err)
	}
	if route, err := files.RouteFile(ctx, &quoratev1.RouteFileRequest{Path: "/a/f"}); route.GetOrigin() != "a" || route.GetHeader() == nil {
		t.Errorf("route: %v, %v", route, err)
	}
	if all, err := drain(files.VerifyFile(ctx, &quoratev1.VerifyFileRequest{Path: "/a/f"})); len(all) != 1 || all[0].GetSha256() != hex.EncodeToString(sum[:]) {
		t.Errorf("verify: %v, %v", all, err)
	}
	for _, test := range []struct{ method, path, body, want string }{
		{"GET", "/v1/files:stat?path=/a/f", "", "size:5"},
		{"GET", "/v1/origins:health", "", "administrator checks: false"},
		{"POST", "/v1/origins:check", "{}", "administrator checks: true"},
	} {
		if code, _, answer := h.restCall(t, test.method, test.path, test.body); code != http.StatusOK || !strings.Contains(fmt.Sprint(answer), test.want) {
			t.Errorf("%s: %d %v", test.path, code, answer)
		}
	}
	_, err := files.CheckOrigins(ctx, &quoratev1.CheckOriginsRequest{Id: "b"})
	assertRefused(t, err, codes.NotFound, fsm.ReasonUnknownOrigin, "id")
	_, err = drain(files.ReadFile(ctx, &quoratev1.ReadFileRequest{Path: "/a/absent"}))
	assertRefused(t, err, codes.NotFound, ReasonFileNotFound, "")
	_, err = drain(files.ReadFile(ctx, &quoratev1.ReadFileRequest{Path: "/a/../f"}))
	assertRefused(t, err, codes.InvalidArgument, ReasonInvalidArgument, "")
	_, err = drain(files.ReadFile(ctx, &quoratev1.ReadFileRequest{Path: "/a/f", Offset: -1}))
	assertRefused(t, err, codes.InvalidArgument, ReasonInvalidArgument, "offset")
}

func TestErrorsOfTheTree(t *testing.T) {
	for err, want := range map[error]string{
		origins.ErrInvalid: "InvalidArgument INVALID_ARGUMENT", origins.ErrDenied: "PermissionDenied PERMISSION_DENIED",
		origins.ErrNotFound: "NotFound FILE_NOT_FOUND", origins.ErrNotProven: "Unavailable ABSENCE_NOT_PROVEN",
		origins.ErrUnavailable: "Unavailable ORIGINS_UNAVAILABLE", origins.ErrVersionChanged: "Aborted VERSION_CHANGED",
		origins.ErrPinMismatch: "DataLoss PIN_MISMATCH", origins.ErrCorrupt: "DataLoss FILE_CORRUPT",
		origins.ErrIsDirectory: "FailedPrecondition IS_DIRECTORY", origins.ErrNotDirectory: "FailedPrecondition NOT_A_DIRECTORY",
		origins.ErrWatchEnded: "FailedPrecondition WATCH_ENDED", origins.ErrTooSlow: "ResourceExhausted WATCH_TOO_SLOW",
	} {
		// An origin's time-out is not the caller's.
		st, known := toStatus(fmt.Errorf("%w: \xff: %w", err, context.DeadlineExceeded))
		if got := fmt.Sprint(st.Code(), " ", detailsOf(st.Err()).info.GetReason()); got != want || !known {
			t.Errorf("%v is %s, want %s", err, got, want)
		}
	}
}

func TestFilesAreReadByRole(t *testing.T) {
	people := newSite(t)
	h, _ := serveFiles(t, Config{Credentials: people.member}, map[string][]byte{"f": []byte("flour")})
	read := func(who *pki.Credentials) ([]*quoratev1.ReadFileResponse, error) {
		return drain(quoratev1.NewFileServiceClient(h.dial(t, who)).ReadFile(testContext(t), &quoratev1.ReadFileRequest{Path: "/a/f"}))
	}
	if all, err := read(people.operator); err != nil || len(all) != 3 {
		t.Fatalf("an operator: %v, %v", all, err)
	}
	for _, who := range []*pki.Credentials{people.viewer, people.member, people.adapter} {
		if all, err := read(who); err == nil || len(all) > 0 {
			t.Errorf("%v reads what is cached: %v, %v", who.Identity(), all, err)
		}
	}
	conn := h.dial(t, people.adapter)
	for _, method := range methodsOf([]service{{desc: &quoratev1.FileService_ServiceDesc}}) {
		assertRefused(t, callEmpty(t, conn, method), codes.PermissionDenied, ReasonPermissionDenied, "")
	}
}

func TestWatchOfFilesOutlastsTheWriteTimeoutOfREST(t *testing.T) {
	t.Parallel()
	limits := Limits{MaxDeadline: time.Millisecond, WriteTimeout: time.Second}
	h, dir := serveFiles(t, Config{Limits: limits}, nil)
	client, base := h.httpClient(t, nil)
	request, err := http.NewRequestWithContext(testContext(t), http.MethodGet, base+"/v1/files:watch?path=/a", nil)
	if err != nil {
		t.Fatal(err)
	}
	response, err := client.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	lines := bufio.NewScanner(response.Body)
	if !lines.Scan() || !strings.Contains(lines.Text(), "FILE_EVENT_KIND_STARTED") {
		t.Fatalf("got %q, %v", lines.Text(), lines.Err())
	}
	<-time.After(limits.MaxDeadline + limits.WriteTimeout) // The deadline of the whole answer has passed.
	if err := os.WriteFile(filepath.Join(dir, "new"), nil, 0o644); err != nil {
		t.Fatal(err)
	}
	if !lines.Scan() || !strings.Contains(lines.Text(), "/a/new") {
		t.Fatalf("got %q, %v", lines.Text(), lines.Err())
	}
}

// A member that waited for them would have no time left to hand over its leadership.
func TestShutdownDoesNotWaitForPausedDownloads(t *testing.T) {
	t.Parallel()
	endless := func(w http.ResponseWriter, _ *http.Request, _ pki.Identity) {
		for piece, err := make([]byte, 1<<20), error(nil); err == nil; {
			_, err = w.Write(piece)
		}
	}
	config := Config{Routes: map[string]func(http.ResponseWriter, *http.Request, pki.Identity){"GET /files/": endless}}
	h, _ := serveFiles(t, config, map[string][]byte{"f": make([]byte, 32<<20)})
	stream, err := quoratev1.NewFileServiceClient(h.dial(t, nil)).ReadFile(t.Context(), &quoratev1.ReadFileRequest{Path: "/a/f"})
	if err == nil {
		_, err = stream.Recv()
	}
	if err != nil {
		t.Fatal(err)
	}
	client, base := h.httpClient(t, nil)
	client.Timeout = 0
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, base+"/files/f", nil)
	if err != nil {
		t.Fatal(err)
	}
	response, err := client.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if err := h.Shutdown(testContext(t)); err != nil {
		t.Error(err)
	}
	_, err = drain(stream, nil)
	if _, cut := io.Copy(io.Discard, response.Body); status.Code(err) != codes.Unavailable || cut == nil {
		t.Errorf("the downloads end with %v and %v", err, cut)
	}
}
