package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	quoratev1 "quorate/proto/quorate/v1"
)

// fileMember serves files in pieces of four bytes, and fails where a test tells it to: a real
// member can't be made to die at a certain byte.
type fileMember struct {
	quoratev1.UnimplementedFileServiceServer
	// files are the contents by path; a version is named by its content.
	files map[string]string
	// lists are the pages of each directory.
	lists map[string][]*quoratev1.ListFilesResponse
	// failure ends each read before the byte failAt; with ends it does so without an error.
	failure error
	ends    bool
	failAt  int64
	// sum is the SHA-256 that it states of every file.
	sum string

	mu    sync.Mutex
	reads []*quoratev1.ReadFileRequest
	stats int
}

var fileTime = time.Date(2024, 3, 1, 6, 0, 0, 0, time.UTC)

func sumOf(content string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(content))) }

func (m *fileMember) info(file string) *quoratev1.FileInfo {
	content, ok := m.files[file]
	return &quoratev1.FileInfo{
		Path: file, Directory: !ok, Size: int64(len(content)), Modified: timestamppb.New(fileTime), Version: "v-" + content, Sha256: m.sum,
	}
}

func (m *fileMember) StatFile(_ context.Context, r *quoratev1.StatFileRequest) (*quoratev1.StatFileResponse, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.stats++
	return &quoratev1.StatFileResponse{File: m.info(r.GetPath())}, m.failure
}

func (m *fileMember) ListFiles(_ context.Context, r *quoratev1.ListFilesRequest) (*quoratev1.ListFilesResponse, error) {
	pages, at := m.lists[r.GetPath()], len(r.GetPageToken())
	if pages == nil {
		return nil, refusal(codes.PermissionDenied, "PERMISSION_DENIED", "denied", nil, "")
	}
	page := proto.CloneOf(pages[at])
	if at+1 < len(pages) {
		page.NextPageToken = r.GetPageToken() + "+"
	}
	return page, nil
}

func (m *fileMember) ReadFile(r *quoratev1.ReadFileRequest, stream grpc.ServerStreamingServer[quoratev1.ReadFileResponse]) error {
	m.mu.Lock()
	m.reads = append(m.reads, r)
	m.mu.Unlock()
	info := m.info(r.GetPath())
	if info.GetDirectory() {
		return refusal(codes.NotFound, "FILE_NOT_FOUND", "no such file", nil, "")
	}
	if r.GetVersion() != "" && r.GetVersion() != info.GetVersion() {
		return refusal(codes.Aborted, "VERSION_CHANGED", "the file has changed", nil, "")
	}
	end := info.GetSize()
	if r.GetLength() > 0 {
		end = min(end, r.GetOffset()+r.GetLength())
	}
	_ = stream.Send(&quoratev1.ReadFileResponse{Part: &quoratev1.ReadFileResponse_File{File: info}})
	for at := r.GetOffset(); ; at += 4 {
		if (m.failure != nil || m.ends) && at >= m.failAt {
			return m.failure
		}
		if at >= end {
			return stream.Send(&quoratev1.ReadFileResponse{Part: &quoratev1.ReadFileResponse_Trailer{Trailer: &quoratev1.ReadTrailer{Origin: "nas"}}})
		}
		_ = stream.Send(&quoratev1.ReadFileResponse{Part: &quoratev1.ReadFileResponse_Data{Data: []byte(m.files[r.GetPath()][at:min(at+4, end)])}})
	}
}

// asked says how each read began, in the order of the texts.
func (m *fileMember) asked() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	var all []string
	for _, r := range m.reads {
		all = append(all, fmt.Sprintf("%d+%d %s", r.GetOffset(), r.GetLength(), r.GetVersion()))
	}
	slices.Sort(all)
	return strings.Join(all, "; ")
}

func pageOf(dir string, names ...string) *quoratev1.ListFilesResponse {
	page := &quoratev1.ListFilesResponse{}
	for _, name := range names {
		page.Files = append(page.Files, &quoratev1.FileInfo{Path: dir + "/" + strings.TrimSuffix(name, "/"), Directory: strings.HasSuffix(name, "/")})
	}
	return page
}

// typedAt runs quorate origin against members, which are asked in their order, and demands an exit code.
func typedAt(t *testing.T, members []*fileMember, code int, arguments ...string) (stdout, stderr string) {
	t.Helper()
	arguments = append([]string{"origin"}, arguments...)
	for _, m := range members {
		arguments = append(arguments, "--addr", serveFor(t, func(s *grpc.Server) { quoratev1.RegisterFileServiceServer(s, m) }))
	}
	var out, errs bytes.Buffer
	if got := run(arguments, streams{in: strings.NewReader(""), out: &out, err: &errs}); got != code {
		t.Fatalf("%v: exit code %d, want %d\n%s%s", arguments, got, code, &out, &errs)
	}
	return out.String(), errs.String()
}

func mustHave(t *testing.T, got string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(got, part) {
			t.Errorf("%q is not in\n%s", part, got)
		}
	}
}
