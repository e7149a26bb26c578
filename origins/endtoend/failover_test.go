package endtoend

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strconv"
	"strings"
	"testing"
	"time"

	"quorate/origins/testbed"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

func TestS3IsKilledInTheMiddleOfAGibibyte(t *testing.T) {
	p := newPlant(t)
	p.cache["contentBytes"] = 64 * mib
	first, second, image := p.folder("first"), p.folder("second"), content{1, gib}
	s3 := p.serve(testbed.S3, first)
	p.put("image", image, first, second)
	c := p.start(s3.Origin("s3"), local("next", second))
	info, trailer := c.receive(&quoratev1.ReadFileRequest{Path: "/image"}, &receiver{want: image, halfWay: s3.Kill})
	if info.GetOrigins()[0] != "s3" || trailer.GetOrigin() != "next" || trailer.GetAttempts() < 2 || trailer.GetStale() {
		t.Errorf("it began with %v, and ended with %v", info, trailer)
	}
	m := c.status()[0]
	if healthOf(m, "s3").GetFetchedBytes() < gib/2 || healthOf(m, "next").GetFetchedBytes() > gib/2 || m.GetFailovers() == 0 {
		t.Errorf("the second origin did not go on where the first ended: %v", m)
	}
}

// differing has a file of one size and two contents, too large for the buffers on its way.
func differing(t *testing.T) (c *caller, preferred *testbed.Server, first, second content) {
	p := newPlant(t)
	first, second = content{1, 128 * mib}, content{2, 128 * mib}
	preferred = p.serve(testbed.S3, p.folder("first"))
	p.put("image", first, p.folder("first"))
	p.put("image", second, p.folder("second"))
	return p.start(preferred.Origin("s3"), local("next", p.folder("second"))), preferred, first, second
}

func TestReplicaThatDiffersEndsARead(t *testing.T) {
	c, s3, first, second := differing(t)
	testkit.Eventually(t, "the conflict is shown", func() bool {
		answer, _ := c.files.StatFile(c.ctx, &quoratev1.StatFileRequest{Path: "/image"})
		return answer.GetFile().GetConflict() != ""
	})
	r := &receiver{want: first, halfWay: s3.Kill}
	info, _, err := c.stream(&quoratev1.ReadFileRequest{Path: "/image"}, r)
	if reasonOf(err) != "VERSION_CHANGED" || r.wrong != nil || r.got < first.size/2 || r.got >= first.size {
		t.Fatalf("after %d bytes: %v, %v", r.got, err, r.wrong)
	}
	r = &receiver{want: first, offset: first.size - 10}
	if _, _, err = c.stream(&quoratev1.ReadFileRequest{Path: "/image", Offset: r.offset, Version: info.GetVersion()}, r); reasonOf(err) != "VERSION_CHANGED" || r.got > 0 {
		t.Errorf("a resumption gives %d bytes: %v", r.got, err)
	}
	if _, trailer := c.receive(&quoratev1.ReadFileRequest{Path: "/image", Fresh: true}, &receiver{want: second}); trailer.GetOrigin() != "next" {
		t.Errorf("a new read: %v", trailer)
	}
}

func TestReplicaThatDiffersBreaksADownload(t *testing.T) {
	c, s3, first, _ := differing(t)
	r := &receiver{want: first, halfWay: s3.Kill}
	answer, err := c.get("/files/image", r)
	if err == nil || r.wrong != nil || r.got < first.size/2 || r.got >= first.size {
		t.Fatalf("after %d bytes: %v, %v", r.got, err, r.wrong)
	}
	var rest bytes.Buffer
	from := "bytes=" + strconv.FormatInt(first.size-10, 10) + "-"
	answer, _ = c.get("/files/image", &rest, "Range", from, "If-Match", answer.Header.Get("ETag"))
	// The version is not known to be gone: its origin may come back.
	if answer.StatusCode != http.StatusServiceUnavailable {
		t.Errorf("a resumption: %s, %d bytes", answer.Status, rest.Len())
	}
}

func TestAllOriginsDown(t *testing.T) {
	p := newPlant(t)
	dir, recipe := p.folder("files"), content{1, 3*mib + 5}
	servers := []*testbed.Server{p.serve(testbed.SFTP, dir), p.serve(testbed.SMB, dir)}
	p.put("recipe", recipe, dir)
	p.put("never-read", content{2, 100}, dir)
	began := time.Now()
	c := p.start(servers[0].Origin("sftp"), servers[1].Origin("smb"))
	c.warm("/recipe", recipe)
	if header := c.download("/recipe", recipe); header.Get("Quorate-Stale") != "" {
		t.Errorf("it is stale while its origins work: %v", header)
	}
	for _, s := range servers {
		s.Kill()
	}
	down := time.Now()
	for _, restarted := range []bool{false, true} {
		if restarted {
			p.crash("m1")
		}
		least := time.Since(down)
		info, trailer := c.receive(&quoratev1.ReadFileRequest{Path: "/recipe", Fresh: true}, &receiver{want: recipe})
		if age := trailer.GetAge().AsDuration(); !info.GetStale() || !trailer.GetStale() || age < least || age > time.Since(began) {
			t.Errorf("restarted %v: %v after the origins went: %v, %v", restarted, least, info, trailer)
		}
		header := c.download("/recipe?fresh=true", recipe)
		if age, err := time.ParseDuration(header.Get("Age") + "s"); err != nil || header.Get("Quorate-Stale") != "true" ||
			age < trailer.GetAge().AsDuration().Truncate(time.Second) || age > time.Since(began) {
			t.Errorf("restarted %v: after a read of the age %v: %v", restarted, trailer.GetAge().AsDuration(), header)
		}
		r := &receiver{want: recipe}
		if _, _, err := c.stream(&quoratev1.ReadFileRequest{Path: "/recipe", Fresh: true, RefuseStale: true}, r); reasonOf(err) != "ORIGINS_UNAVAILABLE" || r.got > 0 {
			t.Errorf("restarted %v: who refuses a stale copy gets %d bytes: %v", restarted, r.got, err)
		}
	}
	if reason, code := c.refused("/never-read"); reason != "ORIGINS_UNAVAILABLE" || code != http.StatusServiceUnavailable {
		t.Errorf("what is not cached: %s, %d", reason, code)
	}
	p.must(servers[1].Restart())
	c.awaitCurrent("/recipe", recipe)
}

// TestOnlyTheBrokenPathMoves breaks one object by a proxy in front of the S3 server.
func TestOnlyTheBrokenPathMoves(t *testing.T) {
	p := newPlant(t)
	dir, broken, sound := p.folder("files"), content{1, 2 * mib}, content{2, 2 * mib}
	s3 := p.serve(testbed.S3, dir)
	p.put("broken", broken, dir)
	p.put("sound", sound, dir)
	forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: s3.Address})
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet && strings.HasSuffix(r.URL.Path, "/broken") {
			http.Error(w, "bad sector", http.StatusInternalServerError)
			return
		}
		forward.ServeHTTP(w, r)
	}))
	t.Cleanup(proxy.Close)
	preferred := s3.Origin("preferred")
	preferred.S3.Endpoint = proxy.URL
	c := p.start(preferred, local("next", dir))
	if trailer := c.read("/broken", broken); trailer.GetOrigin() != "next" || trailer.GetAttempts() < 2 {
		t.Errorf("the broken path: %v", trailer)
	}
	if trailer := c.read("/sound", sound); trailer.GetOrigin() != "preferred" || trailer.GetAttempts() != 1 {
		t.Errorf("the sound path: %v", trailer)
	}
	for path, want := range map[string]string{"/broken": "next", "/sound": "preferred"} {
		if route, err := c.files.RouteFile(c.ctx, &quoratev1.RouteFileRequest{Path: path}); route.GetOrigin() != want {
			t.Errorf("the route of %s: %v, %v", path, route, err)
		}
	}
	if h := healthOf(c.status()[0], "preferred"); h.GetState() != healthy || h.GetAvoidedPaths() != 1 {
		t.Errorf("the preferred origin: %v", h)
	}
}
