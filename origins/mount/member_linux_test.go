package mount

import (
	"context"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	quoratev1 "quorate/proto/quorate/v1"
)

const (
	piece    = 100_000 // no multiple of a page
	pageSize = 100
)

var modified = time.Date(2024, 5, 6, 7, 8, 9, 0, time.UTC)

// storage is the tree that scripted members serve. All versions of a file have the same time.
type storage struct {
	mu       sync.Mutex
	files    map[string][]byte
	versions map[string]string
	stale    atomic.Bool
}

func newStorage(files map[string][]byte) *storage {
	s := &storage{files: map[string][]byte{}, versions: map[string]string{}}
	for name, data := range files {
		s.put(name, data)
	}
	return s
}

// put removes a file if data is nil.
func (s *storage) put(name string, data []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.files[name], s.versions[name] = data, fmt.Sprintf("%x", sha256.Sum256(data))
	if data == nil {
		delete(s.files, name)
	}
}

func (s *storage) get(name string) (*quoratev1.FileInfo, []byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	data, file := s.files[name]
	if !file && len(s.children(name)) == 0 {
		return nil, nil, refusal(codes.NotFound, "FILE_NOT_FOUND")
	}
	return &quoratev1.FileInfo{
		Path: name, Directory: !file, Size: int64(len(data)), Version: s.versions[name],
		Modified: timestamppb.New(modified), Origins: []string{"first", "second"}, Stale: s.stale.Load(),
	}, data, nil
}

func (s *storage) children(dir string) []string {
	found := map[string]bool{}
	for name := range s.files {
		if below, ok := strings.CutPrefix(name, strings.TrimSuffix(dir, "/")+"/"); ok {
			first, _, _ := strings.Cut(below, "/")
			found[path.Join(dir, first)] = true
		}
	}
	return slices.Sorted(maps.Keys(found))
}

func refusal(code codes.Code, reason string) error {
	st, _ := status.New(code, "scripted").WithDetails(&errdetails.ErrorInfo{Reason: reason})
	return st.Err()
}

// script is asked before each step: "stat", "list", "read", "data" and "trailer".
type script func(ctx context.Context, step, path string, offset int64) error

// member is a FileService on loopback that fails as its script says.
type member struct {
	quoratev1.UnimplementedFileServiceServer
	*storage
	server                       *grpc.Server
	client                       quoratev1.FileServiceClient
	script                       atomic.Pointer[script]
	stats, lists, reads, reading atomic.Int64
	asked                        atomic.Int64 // bytes
}

func dial(t testing.TB, address string) *grpc.ClientConn {
	conn, err := grpc.NewClient("passthrough:///"+address, grpc.WithNoProxy(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	must(t, err)
	t.Cleanup(func() { conn.Close() })
	return conn
}

func newMember(t testing.TB, s *storage) *member {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	m := &member{storage: s, server: grpc.NewServer()}
	quoratev1.RegisterFileServiceServer(m.server, m)
	go m.server.Serve(listener)
	t.Cleanup(m.server.Stop)
	m.client = quoratev1.NewFileServiceClient(dial(t, listener.Addr().String()))
	return m
}

func (m *member) follow(s script) { m.script.Store(&s) }

// failAt makes a step fail from an offset on.
func (m *member) failAt(at string, from int64, err error) {
	m.follow(func(_ context.Context, step, _ string, offset int64) error {
		if step == at && offset >= from {
			return err
		}
		return nil
	})
}

func (m *member) step(ctx context.Context, step, path string, offset int64) error {
	if s := m.script.Load(); s != nil {
		return (*s)(ctx, step, path, offset)
	}
	return nil
}

func (m *member) StatFile(ctx context.Context, r *quoratev1.StatFileRequest) (*quoratev1.StatFileResponse, error) {
	m.stats.Add(1)
	if err := m.step(ctx, "stat", r.Path, 0); err != nil {
		return nil, err
	}
	info, _, err := m.get(r.Path)
	return &quoratev1.StatFileResponse{File: info}, err
}

func (m *member) ListFiles(ctx context.Context, r *quoratev1.ListFilesRequest) (*quoratev1.ListFilesResponse, error) {
	m.lists.Add(1)
	if err := m.step(ctx, "list", r.Path, int64(len(r.PageToken))); err != nil {
		return nil, err
	}
	m.mu.Lock()
	names := m.children(r.Path)
	m.mu.Unlock()
	page := &quoratev1.ListFilesResponse{}
	for _, name := range names {
		if name <= r.PageToken || !r.Hidden && path.Base(name) == "Thumbs.db" {
			continue
		}
		if len(page.Files) == pageSize {
			page.NextPageToken = page.Files[pageSize-1].Path
			break
		}
		info, _, _ := m.get(name)
		info.Version = ""
		page.Files = append(page.Files, info)
	}
	return page, nil
}

func (m *member) ReadFile(r *quoratev1.ReadFileRequest, out quoratev1.FileService_ReadFileServer) error {
	m.reads.Add(1)
	m.asked.Add(r.Length)
	m.reading.Add(1)
	defer m.reading.Add(-1)
	info, data, err := m.get(r.Path)
	switch {
	case err != nil:
		return err
	case r.Version != "" && r.Version != info.Version:
		return refusal(codes.Aborted, "VERSION_CHANGED")
	case r.RefuseStale && info.Stale:
		return refusal(codes.Unavailable, "ORIGINS_UNAVAILABLE")
	}
	send := func(step string, offset int64, message *quoratev1.ReadFileResponse) {
		if err == nil {
			err = m.step(out.Context(), step, r.Path, offset)
		}
		if err == nil {
			err = out.Send(message)
		}
	}
	send("read", r.Offset, &quoratev1.ReadFileResponse{Part: &quoratev1.ReadFileResponse_File{File: info}})
	for at, end := r.Offset, r.Offset+r.Length; at < end; at += piece {
		send("data", at, &quoratev1.ReadFileResponse{Part: &quoratev1.ReadFileResponse_Data{Data: data[at:min(end, at+piece)]}})
	}
	send("trailer", 0, &quoratev1.ReadFileResponse{Part: &quoratev1.ReadFileResponse_Trailer{Trailer: &quoratev1.ReadTrailer{}}})
	return err
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func random(seed byte, n int) []byte {
	p := make([]byte, n)
	rand.NewChaCha8([32]byte{seed}).Read(p)
	return p
}

func needFUSE(t testing.TB) {
	t.Helper()
	_, err := exec.LookPath("fusermount3")
	if err == nil {
		var device *os.File
		device, err = os.OpenFile("/dev/fuse", os.O_RDWR, 0)
		device.Close()
	}
	if err != nil && os.Getenv("CI") != "true" {
		t.Skipf("needs /dev/fuse and the package fuse3: %v", err)
	}
	must(t, err)
}

// serve mounts until the test ends or stop is called.
func serve(t testing.TB, cfg Config, members ...*member) (dir string, stop func() error) {
	t.Helper()
	needFUSE(t)
	cfg.Dir, cfg.Logger = t.TempDir(), slog.New(slog.NewTextHandler(t.Output(), nil))
	for _, m := range members {
		cfg.Members = append(cfg.Members, m.client)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ready, ended := make(chan struct{}), make(chan error, 1)
	go func() { ended <- Serve(ctx, cfg, func() { close(ready) }) }()
	stop = sync.OnceValue(func() error { cancel(); return <-ended })
	select {
	case <-ready:
	case err := <-ended:
		t.Fatal(err)
	}
	t.Cleanup(func() { must(t, stop()) })
	return cfg.Dir, stop
}
