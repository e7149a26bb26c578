package web

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"io"
	"mime"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"quorate/origins/drivers/faulty"
	"quorate/pki"
)

const digits = "0123456789"

func TestFileIsAnAttachmentWhateverItsName(t *testing.T) {
	inRig(t, func(r *rig) {
		const script = "<html><script>alert(1)</script>"
		for _, name := range []string{"page.html", "app.js", "image.svg", `a"; filename="b.exe`, "Größe 100%+#?.xml"} {
			r.a.Put(name, []byte(script), old)
			got := r.get(200, link("/"+name, "")).is(script).has(
				"Content-Type", "application/octet-stream", "X-Content-Type-Options", "nosniff",
				"Content-Security-Policy", "sandbox; default-src 'none'; frame-ancestors 'none'",
				"Accept-Ranges", "bytes", "Last-Modified", "Tue, 01 Jun 1999 12:00:00 GMT",
				"Quorate-Origin", "a", "Quorate-Stale", "", "Age", "")
			kind, parameters, err := mime.ParseMediaType(got.Header.Get("Content-Disposition"))
			if err != nil || kind != "attachment" || parameters["filename"] != name {
				r.Errorf("%q is sent as %s %q: %v", name, kind, parameters, err)
			}
		}
	})
}

func TestHeadReadsNothing(t *testing.T) {
	inRig(t, func(r *rig) {
		r.a.Put("file", []byte(digits), old)
		r.a.SetFault(func(_ context.Context, call faulty.Call) error {
			if call.Op == "read" {
				r.Error("the file was read")
			}
			return nil
		})
		head := r.ask(http.MethodHead, "/files/file")
		r.a.SetFault(nil)
		if head.StatusCode != 200 || head.ContentLength != 10 || head.Header.Get("ETag") != r.get(200, "/files/file").tag() {
			r.Errorf("got %s with %v", head.Status, head.Header)
		}
	})
}

func TestRangesAreServed(t *testing.T) {
	inRig(t, func(r *rig) {
		data := content(1, 2*mib+5)
		r.a.Put("large", data, old)
		r.a.Put("empty", nil, old)
		r.get(206, "/files/large", "Range", "bytes=1048570-2097153").is(string(data[1048570:2097154])).
			has("Content-Range", "bytes 1048570-2097153/2097157", "Content-Length", "1048584")
		r.get(206, "/files/large", "Range", "bytes=-3").is(string(data[len(data)-3:]))
		r.get(200, "/files/large", "Range", "bytes=0-1,5-6").is(string(data)).has("Content-Range", "")
		r.get(416, "/files/large", "Range", "bytes=2097157-").has("Content-Range", "bytes */2097157").says("past the end")
		r.get(200, "/files/empty").is("").has("Content-Length", "0", "Content-Type", "application/octet-stream")
		r.get(416, "/files/empty", "Range", "bytes=0-")
	})
}

func TestConditions(t *testing.T) {
	inRig(t, func(r *rig) {
		r.a.Put("file", []byte("the former"), old.Add(-time.Hour))
		former := r.get(200, "/files/file").tag()
		r.a.Put("file", []byte(digits), old.Add(time.Millisecond))
		tag := r.get(200, "/files/file?fresh").is(digits).tag()
		date, before := old.Format(http.TimeFormat), old.Add(-time.Second).Format(http.TimeFormat)
		for _, c := range []struct {
			status  int
			headers []string
		}{
			{304, []string{"If-None-Match", tag}},
			{304, []string{"If-None-Match", former + ", W/" + tag}},
			{304, []string{"If-None-Match", "*"}},
			{200, []string{"If-None-Match", former}},
			{200, []string{"If-None-Match", `"foreign"`, "If-Modified-Since", date}},
			{304, []string{"If-Modified-Since", date}},
			{200, []string{"If-Modified-Since", before}},
			{200, []string{"If-Modified-Since", "yesterday"}},
			{200, []string{"If-Match", former, "If-Match", tag}},
			{200, []string{"If-Match", "*", "If-Unmodified-Since", before}},
			{412, []string{"If-Match", former}},
			{412, []string{"If-Match", "W/" + tag}},
			{412, []string{"If-Match", `""`}},
			{412, []string{"If-Match", strings.Repeat(`"foreign",`, maxTags)}},
			{400, []string{"If-Match", strings.Repeat(`"foreign",`, maxTags+1)}},
			{200, []string{"If-Unmodified-Since", date}},
			{412, []string{"If-Unmodified-Since", before}},
			{206, []string{"Range", "bytes=5-", "If-Range", tag}},
			{206, []string{"Range", "bytes=5-", "If-Match", tag}},
			{200, []string{"Range", "bytes=5-", "If-Range", former}},
			{200, []string{"Range", "bytes=50-", "If-Range", former}},
			{200, []string{"Range", "bytes=5-", "If-Range", former, "If-Match", tag}},
			{200, []string{"Range", "bytes=5-", "If-Range", "W/" + tag}},
			{200, []string{"Range", "bytes=5-", "If-Range", date}},
		} {
			got := r.get(c.status, "/files/file", c.headers...)
			if body, ok := map[int]string{200: digits, 206: digits[5:], 304: ""}[c.status]; ok {
				got.is(body).has("ETag", tag)
			}
		}
		r.get(404, "/files/absent", "If-Match", tag)
	})
}

func TestTagOfOneReplicaHoldsAtAnother(t *testing.T) {
	inRig(t, func(r *rig) {
		r.a.Put("file", []byte(digits), old)
		r.b.Put("file", []byte(digits), old)
		tag := r.get(200, "/files/file").has("Quorate-Origin", "a").tag()
		r.a.Remove("file")
		time.Sleep(forgotten)
		onB := r.get(200, "/files/file").has("Quorate-Origin", "b").tag()
		if onB == tag {
			r.Fatal("the replicas have one tag, so this test shows nothing")
		}
		r.get(206, "/files/file", "Range", "bytes=5-", "If-Range", tag).is(digits[5:]).has("ETag", tag)
		r.get(200, "/files/file", "If-Match", tag).is(digits)
		r.get(304, "/files/file", "If-None-Match", tag).has("ETag", tag)

		// A download ends with the version that it began with, but a replica that lags behind
		// keeps nobody from the new one.
		r.a.Put("file", []byte("a new version"), old.Add(time.Hour))
		time.Sleep(forgotten)
		r.get(206, "/files/file", "Range", "bytes=5-", "If-Range", onB).is(digits[5:])
		r.get(200, "/files/file", "If-None-Match", onB).is("a new version")
	})
}

func TestOriginThatHangsDelaysNoNewVersionForLong(t *testing.T) {
	inRig(t, func(r *rig) {
		r.a.Put("file", []byte(digits), old)
		tag := r.get(200, "/files/file").tag()
		r.a.Put("file", []byte("new"), old.Add(time.Hour))
		r.b.SetFault(faulty.Hang)
		began := time.Now()
		r.get(200, "/files/file?fresh", "If-None-Match", tag).is("new")
		if took := time.Since(began); took > compareFor {
			r.Errorf("it took %v", took)
		}
	})
}

func TestStaleAnswersAreMarkedOrRefused(t *testing.T) {
	inRig(t, func(r *rig) {
		r.a.Put("file", []byte(digits), old)
		r.a.Put("unread", []byte(digits), old)
		r.ask(http.MethodHead, "/files/unread")
		r.get(200, "/files/file")
		began := time.Now()
		r.a.SetFault(faulty.Down)
		time.Sleep(10 * time.Minute)
		got := r.get(200, "/files/file").is(digits)
		got.has("Quorate-Stale", "true", "Age", fmt.Sprint(int(time.Since(began).Seconds())))
		r.get(304, "/files/file", "If-None-Match", got.tag()).has("Quorate-Stale", "true")
		r.get(503, "/files/file?stale=refuse").has("Retry-After", retryAfter).says("stale copies are refused")
		r.get(503, "/files/unread").has("Content-Disposition", "", "ETag", "").says("connection refused")
		r.get(503, "/files/absent").has("Retry-After", retryAfter).says("not found on the origins that answer")
	})
}

func TestDigestIsSentAndHeld(t *testing.T) {
	inRig(t, func(r *rig) {
		sum := sha256.Sum256([]byte(digits))
		r.pins["/good"], r.pins["/bad"] = fmt.Sprintf("%x", sum), fmt.Sprintf("%x", sum)
		r.a.Put("good", []byte(digits), old)
		r.a.Put("plain", []byte(digits), old)
		r.a.Put("bad", []byte("other bytes"), old)
		r.get(206, "/files/good", "Range", "bytes=1-2").has("Repr-Digest", "sha-256=:"+base64.StdEncoding.EncodeToString(sum[:])+":")
		r.get(200, "/files/plain").has("Repr-Digest", "")
		r.get(502, "/files/bad").says("pinned").lacks("other bytes")
	})
}

func TestRefusals(t *testing.T) {
	inRig(t, func(r *rig) {
		r.a.Put("dir/file", []byte(digits), old)
		for path, says := range map[string]string{
			"%2e%2e/key": "is no name", "dir/%2E./dir/file": "is no name", "dir/%2e%2e/": "is no name", "..%2fkey": "no slash",
			"dir%2Ffile": "no slash", "dir%5Cfile": "backslash", "dir/file%00": "control", "%ff": "UTF-8", "NUL": "device", "C:/": "drive",
			"dir/file?stale=refues": "refuse or serve", "dir/file?frsh": "there are fresh", "dir/file?fresh=yes": "true, false",
			"dir/file?fresh&fresh": "once", "dir/file?%zz": "query", "dir/?page=!": "page token",
		} {
			r.get(400, "/files/"+path).has("Content-Type", "text/plain; charset=utf-8").says(says)
		}
		r.get(307, "/files/../key").has("Location", "/key")
		r.get(404, "/files/%252e%252e/dir/file")
		r.get(404, "/files/dir/file/")
		r.get(404, "/files/absent/")
		request, _ := http.NewRequest(http.MethodGet, r.base+"/files/dir/file", strings.NewReader("body"))
		if response, err := r.client.Do(request); err != nil || response.Body.Close() != nil || response.StatusCode != 400 {
			r.Errorf("a request with a body: %v, %v", response, err)
		}

		tag := r.get(200, "/files/dir/file?fresh=false&stale=serve").tag()
		for _, r.role = range []pki.Role{pki.RoleViewer, pki.RoleNone} {
			for _, path := range []string{"", "dir", "dir/", "dir/file", "absent"} {
				r.get(403, "/files/"+path, "If-None-Match", tag).says("operator")
			}
		}
	})
}

func TestChangeBeforeFirstByteGivesNewVersion(t *testing.T) {
	inRig(t, func(r *rig) {
		r.a.Put("file", []byte(digits), old)
		r.a.SetFault(func(_ context.Context, call faulty.Call) error {
			if call.Op == "read" {
				r.a.SetFault(nil)
				r.a.Put("file", []byte("new"), old.Add(time.Hour))
			}
			return nil
		})
		r.get(200, "/files/file").is("new")
	})
}

func TestReadThatFailsBreaksTheAnswerOff(t *testing.T) {
	inRig(t, func(r *rig) {
		data := content(1, 3*mib)
		r.a.Put("file", data, old)
		r.get(206, "/files/file", "Range", "bytes=0-0")
		r.a.SetFault(func(ctx context.Context, call faulty.Call) error {
			if call.Op == "read" && call.Offset+call.Length > mib {
				return faulty.Down(ctx, call)
			}
			return nil
		})
		response := r.ask(http.MethodGet, "/files/file")
		got, err := io.ReadAll(response.Body)
		if err == nil || len(got) == 0 || !bytes.HasPrefix(data, got) {
			r.Fatalf("got %d bytes and %v, want the file's beginning and an error", len(got), err)
		}
		r.a.SetFault(nil)
		r.get(206, "/files/file", "Range", fmt.Sprintf("bytes=%d-", len(got)), "If-Range", response.Header.Get("ETag")).is(string(data[len(got):]))
	})
}

func TestLongDownloadOutlastsTheServersTimeouts(t *testing.T) {
	inRig(t, func(r *rig) {
		data := content(1, 2*mib)
		r.a.Put("file", data, old)
		r.a.SetFault(func(_ context.Context, call faulty.Call) error {
			if call.Op == "read" {
				time.Sleep(20 * time.Second)
			}
			return nil
		})
		var got bytes.Buffer
		for body := r.ask(http.MethodGet, "/files/file").Body; got.Len() < len(data); time.Sleep(stallTimeout / 4) {
			_, err := io.CopyN(&got, body, pacedBytes/2)
			r.must(err)
		}
		if !bytes.Equal(got.Bytes(), data) {
			r.Error("the bytes are not the file's")
		}
	})
}

func TestStalledClientIsDropped(t *testing.T) {
	inRig(t, func(r *rig) {
		r.a.Put("file", content(1, 2*mib), old)
		body := r.ask(http.MethodGet, "/files/file").Body
		synctest.Wait()
		began := time.Now()
		select {
		case <-r.served:
		case <-time.After(time.Hour):
		}
		if took := time.Since(began); took != stallTimeout {
			r.Errorf("the handler ended after %v, want %v", took, stallTimeout)
		}
		if _, err := io.ReadAll(body); err == nil {
			r.Error("the answer seems whole")
		}
	})
}
