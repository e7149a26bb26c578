package web

import (
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"html"
	"regexp"
	"strings"
	"testing"
	"time"

	"quorate/origins"
	"quorate/origins/drivers/faulty"
)

var anchors = regexp.MustCompile(`<a [^>]*href="([^"]*)">(?:<bdi>)?([^<]*)<`)

// links returns the addresses of a page by their texts.
func (a answer) links() map[string]string {
	all := map[string]string{}
	for _, m := range anchors.FindAllStringSubmatch(a.body, -1) {
		all[html.UnescapeString(m[2])] = html.UnescapeString(m[1])
	}
	return all
}

func TestNamesStayTextAndLeadToTheirFiles(t *testing.T) {
	inRig(t, func(r *rig) {
		names := []string{`<script>alert(1)<script>`, `"><img src=x>`, "javascript:alert(1)", "100% a+b #1?x", "%2F", "配方"}
		for _, name := range names {
			r.a.Put(name+"/"+name+".txt", []byte(name), old)
		}
		root := r.get(200, "/files/").has("Content-Type", "text/html; charset=utf-8", "Quorate-Stale", "")
		for _, name := range names {
			address := root.links()[name+"/"]
			r.get(302, strings.TrimSuffix(address, "/")+"?hidden").has("Location", address+"?hidden")
			page := r.get(200, address).lacks("<script").lacks("<img")
			r.get(200, page.links()[name+".txt"]).is(name)
			if links := page.links(); links["files"] != "/files/" || links[name] != address {
				r.Errorf("the way back from %q: %q", name, links)
			}
		}
		inline := regexp.MustCompile(`(?s)<style>(.*)</style>`).FindStringSubmatch(root.lacks("<script").body)
		sum := sha256.Sum256([]byte(inline[1]))
		if policy := root.Header.Get("Content-Security-Policy"); !strings.HasPrefix(policy,
			"default-src 'none'; style-src 'sha256-"+base64.StdEncoding.EncodeToString(sum[:])+"';") {
			r.Errorf("the policy %q does not allow just the page's style", policy)
		}
	})
}

func TestPagesKeepTheReadersChoices(t *testing.T) {
	inRig(t, func(r *rig) {
		for i := range origins.MaxPageEntries {
			r.a.Put(fmt.Sprintf("dir/%04d", i), nil, old)
		}
		r.a.Put("dir/Thumbs.db", make([]byte, 1536), old)
		plain := r.get(200, "/files/dir/").says(">0999<").lacks("Thumbs.db").lacks("Next page")
		first := r.get(200, plain.links()["Show hidden files"]).lacks("Thumbs.db").lacks("First page")
		second := r.get(200, first.links()["Next page"]).says("Thumbs.db", "1.5 KiB", "1999-06-01 12:00:00").lacks(">0999<").lacks("Next page")
		r.a.Put("dir/!new", nil, old)
		r.get(200, second.links()["First page"]).lacks("!new").says("Leave out hidden files")
		r.get(200, second.links()["Ask the origins now"]).says("!new")
	})
}

func TestPageShowsConflictsStalenessAndSilence(t *testing.T) {
	inRig(t, func(r *rig) {
		r.get(200, "/files/").says("There are no files here")
		r.a.Put("dir/both", []byte("one"), old)
		r.b.Put("dir/both", []byte("another"), old)
		r.b.Put("dir/only-b", nil, old)
		r.a.Put("unlisted/file", nil, old)
		r.get(200, "/files/dir/?stale=refuse").says("Conflict:", "a, b", `both?stale=refuse"`).lacks("Stale:").lacks("does not answer")
		r.b.SetFault(faulty.Down)
		r.wait(time.Minute)
		r.get(200, "/files/dir/").has("Quorate-Stale", "true", "Age", "60").
			says("b does not answer", "Its listing of 1m0s ago", "connection refused", "Stale:</strong> as of 1m0s ago")
		r.get(503, "/files/dir/?stale=refuse").says("stale copies are refused")
		r.get(200, "/files/unlisted/").says("Files that only it has are missing here")
	})
}

func TestSizeText(t *testing.T) {
	for size, want := range map[int64]string{1023: "1023 B", 1024: "1.0 KiB", mib - 1: "1.0 MiB", fiveGiB: "5.0 GiB", 1<<63 - 1: "8.0 EiB"} {
		if got := sizeText(size); got != want {
			t.Errorf("%d: got %q, want %q", size, got, want)
		}
	}
}
