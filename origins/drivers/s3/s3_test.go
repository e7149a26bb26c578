package s3

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"maps"
	"math"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"quorate/origins/driver"
	"quorate/origins/drivers/drivertest"
	"quorate/origins/testbed"
	quoratev1 "quorate/proto/quorate/v1"
)

func TestConformance(t *testing.T) {
	dir := t.TempDir()
	os.Mkdir(filepath.Join(dir, "root"), 0o755)
	server := testbed.Start(t, testbed.S3, dir)
	settings := server.Origin("a").S3
	settings.Prefix = "root"
	drivertest.Run(t, drivertest.Subject{
		Dir:  filepath.Join(dir, "root"),
		Open: func() (driver.Driver, error) { return New(settings, drivertest.Secret(server.Secret)) },
		Stop: server.Kill, Start: func() { must(t, server.Restart()) },
		Hang: server.Pause, Resume: server.Resume,
		Secrets: []string{server.Secret}, Clock: time.Second, Objects: true,
	})
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func open(t *testing.T, settings *quoratev1.S3Origin, secret string) driver.Driver {
	t.Helper()
	d, err := New(settings, drivertest.Secret(secret))
	must(t, err)
	t.Cleanup(func() { d.Close() })
	return d
}

func TestWrongKeyOrBucketIsNoMissingFile(t *testing.T) {
	server := testbed.Start(t, testbed.S3, t.TempDir())
	for _, c := range []struct{ bucket, access, secret, why string }{
		{testbed.Bucket, server.User, "hunter2", "refuses the login"},
		{testbed.Bucket, "stranger", server.Secret, "the server"}, // versitygw answers 404.
		{testbed.Bucket, server.User, "", "is empty"},
		{"other", server.User, server.Secret, `no bucket "other"`},
	} {
		settings := server.Origin("a").S3
		settings.Bucket, settings.AccessKey = c.bucket, c.access
		d := open(t, settings, c.secret)
		_, err := d.Stat(t.Context(), "a")
		for _, err := range []error{
			err, d.Check(t.Context()), d.List(t.Context(), "a", nil),
			d.Read(t.Context(), "a", driver.Version{Size: 1}, 0, 1, io.Discard),
		} {
			drivertest.Fails(t, err, driver.ErrUnreachable, c.why, "hunter2", server.Secret)
		}
	}
}

func TestUploadedObjectsHaveChecksumsTimesAndETags(t *testing.T) {
	server := testbed.Start(t, testbed.S3, t.TempDir())
	d := open(t, server.Origin("a").S3, server.Secret)
	client, err := minio.New(server.Address, &minio.Options{
		Creds: credentials.NewStaticV4(server.User, server.Secret, ""), TrailingHeaders: true, Transport: d.(*bucket).transport,
	})
	must(t, err)
	put := func(content string, metadata map[string]string) driver.Version {
		t.Helper()
		_, err := client.PutObject(t.Context(), testbed.Bucket, "a", strings.NewReader(content),
			int64(len(content)), minio.PutObjectOptions{UserMetadata: metadata, DisableContentSha256: true, ContentEncoding: "gzip"})
		must(t, err)
		drivertest.Reads(t, d, "a", content)
		entry, err := d.Stat(t.Context(), "a")
		must(t, err)
		return entry.Version
	}
	sum := sha256.Sum256([]byte("first"))
	text := hex.EncodeToString(sum[:])
	if v := put("first", map[string]string{"x-amz-checksum-sha256": base64.StdEncoding.EncodeToString(sum[:])}); v.SHA256 != text {
		t.Errorf("with a checksum: %+v", v)
	}
	first := put("first", map[string]string{"sha256": strings.ToUpper(text), "mtime": "1700000000.25"})
	if first.SHA256 != text || !first.Modified.Equal(time.Unix(1700000000, 25e7)) {
		t.Errorf("with metadata: %+v", first)
	}
	// Only the ETag tells these apart.
	second := put("other", map[string]string{"mtime": "1700000000.25"})
	first.Tag = strings.Replace(second.Tag, etagOf(second), etagOf(first), 1)
	drivertest.Fails(t, d.Read(t.Context(), "a", first, 0, 5, io.Discard), driver.ErrChanged, "")
}

// mock is a server that answers as it is told, and counts.
type mock struct {
	*httptest.Server
	requests, connections atomic.Int32
}

func newMock(t *testing.T, answer http.HandlerFunc) *mock {
	m := &mock{}
	m.Server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		m.requests.Add(1)
		answer(w, r)
	}))
	m.Config.ErrorLog = log.New(io.Discard, "", 0)
	m.Config.ConnState = func(_ net.Conn, state http.ConnState) {
		if state == http.StateNew {
			m.connections.Add(1)
		}
	}
	t.Cleanup(m.Close)
	return m
}

func (m *mock) open(t *testing.T) driver.Driver {
	m.Start()
	return open(t, &quoratev1.S3Origin{Endpoint: m.URL, Bucket: "files", AccessKey: "access"}, "hunter2")
}

func object(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("ETag", `"one"`)
	http.ServeContent(w, r, "", time.Unix(1700000000, 0), strings.NewReader("recipe"))
}

func TestRangesCarryIfMatchAndShareAConnection(t *testing.T) {
	m := newMock(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet && r.Header.Get("If-Match") != `"one"` {
			t.Errorf("a GET with %v", r.Header)
		}
		object(w, r)
	})
	d := m.open(t)
	for range 20 {
		drivertest.Reads(t, d, "a", "recipe")
	}
	if n := m.connections.Load(); n > 10 { // One, but a busy machine loses some.
		t.Errorf("%d connections for 60 requests", n)
	}
}

func TestNothingIsRetriedOrFollowed(t *testing.T) {
	elsewhere := newMock(t, object)
	elsewhere.Start()
	for status, class := range map[int]error{
		301: driver.ErrUnreachable, 307: driver.ErrUnreachable, 500: driver.ErrUnreachable, 429: driver.ErrBusy, 503: driver.ErrBusy,
	} {
		m := newMock(t, func(w http.ResponseWriter, r *http.Request) { http.Redirect(w, r, elsewhere.URL, status) })
		_, err := m.open(t).Stat(t.Context(), "a")
		if drivertest.Fails(t, err, class, fmt.Sprint(status), "hunter2"); m.requests.Load() != 1 {
			t.Errorf("%d: %d requests", status, m.requests.Load())
		}
	}
	if elsewhere.requests.Load() != 0 {
		t.Error("a redirect was followed")
	}
}

func TestAnswerThatIsNotTheRange(t *testing.T) {
	for class, answer := range map[error]http.HandlerFunc{
		driver.ErrCorrupt: func(w http.ResponseWriter, r *http.Request) { r.Header.Del("Range"); object(w, r) },
		driver.ErrDenied:  func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusForbidden) },
		driver.ErrUnreachable: func(w http.ResponseWriter, r *http.Request) {
			whole := httptest.NewRecorder()
			object(whole, r)
			maps.Copy(w.Header(), whole.Header())
			w.WriteHeader(whole.Code) // And no body.
		},
	} {
		d := newMock(t, func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodGet {
				answer(w, r)
			} else {
				object(w, r)
			}
		}).open(t)
		entry, err := d.Stat(t.Context(), "a")
		must(t, err)
		drivertest.Fails(t, d.Read(t.Context(), "a", entry.Version, 2, 2, io.Discard), class, "")
	}
}

func TestObjectHidesThePrefixOfItsName(t *testing.T) {
	d := newMock(t, func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, `<ListBucketResult><Contents><Key>d/</Key></Contents><Contents><Key>d/a</Key></Contents>
			<CommonPrefixes><Prefix>d/a/</Prefix></CommonPrefixes><CommonPrefixes><Prefix>d/../</Prefix></CommonPrefixes>
			<CommonPrefixes><Prefix>d//</Prefix></CommonPrefixes></ListBucketResult>`)
	}).open(t)
	drivertest.Lists(t, d, "d", "a")
}

func TestAuthorityAndNothingFromTheEnvironment(t *testing.T) {
	t.Setenv("AWS_ACCESS_KEY_ID", "access")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "hunter2")
	m := newMock(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "" {
			t.Error("a request to a public bucket is signed")
		}
		object(w, r)
	})
	m.StartTLS()
	settings := &quoratev1.S3Origin{Endpoint: m.URL, Bucket: "files"}
	drivertest.Fails(t, open(t, settings, "").Check(t.Context()), driver.ErrUnreachable, "certificate")
	settings.Authority = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: m.Certificate().Raw}))
	d := open(t, settings, "")
	if drivertest.Reads(t, d, "a", "recipe"); d.(*bucket).transport.Proxy != nil {
		t.Error("the transport has a proxy")
	}
}

func TestBadSettings(t *testing.T) {
	const endpoint = "http://127.0.0.1:1"
	for _, c := range []struct {
		field    string
		settings *quoratev1.S3Origin
	}{
		{"endpoint", &quoratev1.S3Origin{Endpoint: "127.0.0.1:1", Bucket: "files"}},
		{"endpoint", &quoratev1.S3Origin{Endpoint: "http://user:hunter2@127.0.0.1:1", Bucket: "files"}},
		{"endpoint", &quoratev1.S3Origin{Endpoint: endpoint + "/files", Bucket: "files"}},
		{"bucket", &quoratev1.S3Origin{Endpoint: endpoint, Bucket: "a/b"}},
		{"prefix", &quoratev1.S3Origin{Endpoint: endpoint, Bucket: "files", Prefix: "../b"}},
		{"authority", &quoratev1.S3Origin{Endpoint: endpoint, Bucket: "files", Authority: "none"}},
		{"secretKeySecret", &quoratev1.S3Origin{Endpoint: endpoint, Bucket: "files", AccessKey: "access"}},
	} {
		_, err := New(c.settings, nil)
		if text := fmt.Sprint(err); !strings.HasPrefix(text, "s3."+c.field) || strings.Contains(text, "hunter2") {
			t.Errorf("%v: %v", c.settings, err)
		}
	}
}

func TestChecksumOfPartsIsNone(t *testing.T) {
	sum := base64.StdEncoding.EncodeToString(make([]byte, sha256.Size))
	for _, object := range []minio.ObjectInfo{
		{ChecksumSHA256: sum + "-2"}, {ChecksumSHA256: sum, ChecksumMode: "COMPOSITE"}, {ChecksumSHA256: sum, ETag: "ab-2"},
		{Metadata: http.Header{"X-Amz-Meta-Sha256": {"abcd"}}},
	} {
		if got := checksum(object); got != "" {
			t.Errorf("%+v has the checksum %s", object, got)
		}
	}
}

func FuzzParseMtime(f *testing.F) {
	for _, seed := range []string{"1700000000", "1.1234567891", "-1", "1.-5", "1.2.3", "999999999999999", ""} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		got, ok := parseMtime(text)
		want, err := strconv.ParseFloat(text, 64)
		if ok && (err != nil || got.Year() > 9999 || math.Abs(float64(got.UnixMicro())/1e6-want) > 1e-3) {
			t.Errorf("%q is %v", text, got)
		}
	})
}
