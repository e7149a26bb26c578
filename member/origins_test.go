package member

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// writeFile writes a file that has been at rest for long enough to be cached.
func writeFile(t *testing.T, name string, data []byte) {
	t.Helper()
	must(t, os.MkdirAll(filepath.Dir(name), 0o755))
	must(t, os.WriteFile(name, data, 0o644))
	must(t, os.Chtimes(name, time.Time{}, time.Now().Add(-time.Minute)))
}

func connectAs(t *testing.T, m *Member, role pki.Role) grpc.ClientConnInterface {
	t.Helper()
	conn, err := m.rpc.InProcess(pki.Identity{Name: "test", Role: role}, "test")
	must(t, err)
	return conn
}

func filesOf(t *testing.T, m *Member) quoratev1.FileServiceClient {
	t.Helper()
	return quoratev1.NewFileServiceClient(connectAs(t, m, pki.RoleOperator))
}

// registerLocal registers a directory of m1 at /ID, and waits until the members have it.
func registerLocal(t *testing.T, id, dir string, members ...*Member) {
	t.Helper()
	origins := quoratev1.NewOriginServiceClient(connectAs(t, members[0], pki.RoleAdministrator))
	request := &quoratev1.RegisterOriginRequest{Origin: &quoratev1.Origin{
		Id: id, Type: "local", Place: "/" + id, Members: []string{"m1"}, Local: &quoratev1.LocalOrigin{Path: dir},
	}}
	testkit.Eventually(t, "all have the origin", func() bool {
		// It is refused until all members have announced themselves.
		request.RequestId = rand.Text()
		_, _ = origins.RegisterOrigin(t.Context(), request)
		return !slices.ContainsFunc(members, func(m *Member) bool {
			_, ok := m.node.Local().State.Origin(id)
			return !ok
		})
	})
}

func readFile(ctx context.Context, files quoratev1.FileServiceClient, path string) (data []byte, trailer *quoratev1.ReadTrailer, err error) {
	stream, err := files.ReadFile(ctx, &quoratev1.ReadFileRequest{Path: path, Fresh: true})
	for err == nil {
		var message *quoratev1.ReadFileResponse
		if message, err = stream.Recv(); err == nil {
			data, trailer = append(data, message.GetData()...), message.GetTrailer()
		}
	}
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return data, trailer, err
}

func getFile(t *testing.T, s *Settings, path string) (int, string) {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+s.HTTP.Address+"/files"+path, nil)
	must(t, err)
	request.Close = true
	response, err := http.DefaultClient.Do(request)
	must(t, err)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	must(t, err)
	return response.StatusCode, string(body)
}

// openAll opens members that a test may stop itself.
func openAll(t *testing.T, all ...*Settings) (members []*Member) {
	t.Helper()
	for _, s := range all {
		m := open(t, s)
		t.Cleanup(func() { stopMember(t, m) })
		members = append(members, m)
	}
	return members
}

func stopMember(t *testing.T, m *Member) {
	t.Helper()
	if !m.Stopping() {
		ctx, cancel := context.WithTimeout(context.Background(), testkit.Patience)
		defer cancel()
		must(t, m.Stop(ctx))
	}
}

// It runs alone: the search for chunks has a time limit, and is slow under the race detector.
func TestOriginOfOneMemberIsReadAtAnother(t *testing.T) {
	dir := t.TempDir()
	all := devSettings(t, 3, "origins.directories="+dir)
	members := openAll(t, all...)
	data := make([]byte, 40<<20)
	_, _ = rand.Read(data)
	writeFile(t, dir+"/image", data)
	writeFile(t, dir+"/recipe", []byte("flour"))
	registerLocal(t, "a", dir, members...)
	files := filesOf(t, members[1])

	if code, body := getFile(t, all[1], "/a/recipe"); code != http.StatusOK || body != "flour" {
		t.Errorf("by HTTP: %d %q", code, body)
	}
	read := func() (fetched uint64) {
		t.Helper()
		if got, _, err := readFile(t.Context(), files, "/a/image"); err != nil || !bytes.Equal(got, data) {
			t.Fatalf("got %d bytes that are not the file's %d, and %v", len(got), len(data), err)
		}
		health, err := files.GetOriginHealth(t.Context(), &quoratev1.GetOriginHealthRequest{})
		must(t, err)
		seen := health.GetMembers()[1].GetOrigins()[0]
		if !seen.GetRelayed() {
			t.Errorf("m2 sees %v", seen)
		}
		return seen.GetFetchedBytes()
	}
	first := read()
	data = slices.Insert(data, 10<<20+17, bytes.Repeat([]byte{'x'}, 1<<10)...)
	writeFile(t, dir+"/image", data)
	second := read() - first
	if t.Logf("fetched %d bytes, and %d after the insertion", first, second); first < 40<<20 || second == 0 || second >= first/10 {
		t.Error("want the whole file, and then less than a tenth")
	}

	stopMember(t, members[2])
	testkit.Eventually(t, "m1 and m2 see the origin healthy, and m3 has an error", func() bool {
		checked, err := files.CheckOrigins(t.Context(), &quoratev1.CheckOriginsRequest{Id: "a"})
		must(t, err)
		seen := checked.GetMembers()
		return len(seen) == 3 && strings.Contains(seen[2].GetError(), "does not answer") && !slices.ContainsFunc(seen[:2], func(m *quoratev1.MemberOrigins) bool {
			return len(m.GetOrigins()) != 1 || m.GetOrigins()[0].GetState() != quoratev1.OriginState_ORIGIN_STATE_HEALTHY
		})
	})
}

// The registry is in the log alone, which a member without a leader does not replay.
func TestCachedFilesAreServedAfterARestartWithoutQuorumAndOrigins(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	all := devSettings(t, 2, "origins.directories="+dir)
	members := openAll(t, all...)
	writeFile(t, dir+"/recipe", []byte("flour"))
	registerLocal(t, "a", dir, members...)
	served := func(m *Member, stale bool) {
		t.Helper()
		if data, trailer, err := readFile(t.Context(), filesOf(t, m), "/a/recipe"); err != nil || string(data) != "flour" || trailer.GetStale() != stale {
			t.Fatalf("got %q, %v, %v; want stale to be %t", data, trailer, err, stale)
		}
	}
	served(members[1], false)
	stopMember(t, members[0])
	stopMember(t, members[1])

	m2 := openAll(t, all[1])[0]
	if _, replayed := m2.node.Local().State.Origin("a"); replayed {
		t.Fatal("the state has the origin, so that the test shows nothing")
	}
	served(m2, true)
	viewer := quoratev1.NewFileServiceClient(connectAs(t, m2, pki.RoleViewer))
	if data, _, err := readFile(t.Context(), viewer, "/a/recipe"); err == nil {
		t.Errorf("a viewer reads %q", data)
	}
	stopMember(t, m2)

	// Without its copy of the registry the member serves nothing, and keeps its cache.
	must(t, os.WriteFile(filepath.Join(all[1].DataDir, registryFile), []byte("damaged"), 0o600))
	m2 = openAll(t, all[1])[0]
	if _, _, err := readFile(t.Context(), filesOf(t, m2), "/a/recipe"); status.Code(err) != codes.Unavailable {
		t.Errorf("without a registry: %v", err)
	}
	if code, body := getFile(t, all[1], "/a/recipe"); code != http.StatusServiceUnavailable {
		t.Errorf("without a registry, by HTTP: %d %q", code, body)
	}
	must(t, os.RemoveAll(dir))
	openAll(t, all[0])
	testkit.Eventually(t, "m2 has caught up", func() bool { return m2.registry.fed.Load().confirmed })
	served(m2, true)
}

func TestMemberServesFilesWithoutACache(t *testing.T) {
	t.Parallel()
	dir, occupied := t.TempDir(), filepath.Join(t.TempDir(), "file")
	writeFile(t, occupied, nil)
	writeFile(t, dir+"/recipe", []byte("flour"))
	m := run(t, devSettings(t, 1, "origins.directories="+dir, "origins.cache.dir="+occupied)[0])
	registerLocal(t, "a", dir, m)
	if data, _, err := readFile(t.Context(), filesOf(t, m), "/a/recipe"); err != nil || string(data) != "flour" {
		t.Errorf("got %q, %v", data, err)
	}
	if seen := m.tree.Status(pki.RoleViewer); seen.GetCacheLimit() != 0 || seen.GetCacheBytes() != 0 {
		t.Errorf("the member sees %v", seen)
	}
}

func TestOriginCannotReachTheMembersOwnFiles(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := devSettings(t, 1, "origins.directories="+dir)[0]
	m := run(t, s)
	writeFile(t, s.DataDir+"/own", []byte("private"))
	must(t, os.Symlink(s.DataDir, dir+"/link"))
	for id, root := range map[string]string{"data": s.DataDir, "link": dir + "/link"} {
		registerLocal(t, id, root, m)
		if data, _, err := readFile(t.Context(), filesOf(t, m), "/"+id+"/own"); err == nil || len(data) > 0 {
			t.Errorf("the origin %s gives %q, %v", id, data, err)
		}
	}
}
