package origins

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"quorate/origins/driver"
	"quorate/origins/drivers/faulty"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
)

func (r *rig) list(who pki.Role, request *quoratev1.ListFilesRequest) *quoratev1.ListFilesResponse {
	r.Helper()
	page, err := r.tree.List(r.Context(), who, request)
	if err != nil {
		r.Fatal(err)
	}
	return page
}

func (r *rig) page(dir string) *quoratev1.ListFilesResponse {
	r.Helper()
	return r.list(operator, &quoratev1.ListFilesRequest{Path: dir})
}

func (r *rig) names(dir string) string {
	r.Helper()
	return namesOf(r.page(dir))
}

// namesOf marks directories by a slash, and conflicts by an exclamation mark.
func namesOf(page *quoratev1.ListFilesResponse) string {
	var names []string
	for _, f := range page.GetFiles() {
		name := path.Base(f.GetPath())
		if f.GetDirectory() {
			name += "/"
		}
		if f.GetConflict() != "" {
			name += "!"
		}
		names = append(names, name)
	}
	return strings.Join(names, " ")
}

func TestOneTreeOverAllOrigins(t *testing.T) {
	inRig(t, func(r *rig) {
		a, b := r.pair("both", []byte("x"))
		deep := r.add("deep", 30)
		deep.settings.Place, deep.settings.Role = "/site/archive", "viewer"
		deep.Put("2026/f", []byte("deep"), old)
		a.Put("differs", []byte("a"), old)
		b.Put("differs", []byte("b"), old.Add(time.Hour))
		a.Put("kind", []byte("a"), old)
		b.Put("kind/f", []byte("b"), old)
		b.Put("Only", []byte("b"), old)
		for _, name := range []string{"Thumbs.db", "~$plan.xlsx", ".snapshot/f", "nul"} {
			a.Put(name, nil, old)
		}
		r.apply()
		equal(r, "the root", r.names("/"), "both differs! kind! Only site/")
		equal(r, "with hidden ones", namesOf(r.list(operator, &quoratev1.ListFilesRequest{Hidden: true})), ".snapshot/ both differs! kind! Only site/ Thumbs.db ~$plan.xlsx")
		equal(r, "for a viewer", namesOf(r.list(pki.RoleViewer, &quoratev1.ListFilesRequest{})), "site/")
		equal(r, "on the way to a place", r.names("/site")+" "+r.names("/site/archive/"), "archive/ 2026/")
		equal(r, "origins", fmt.Sprint(r.page("/").GetFiles()[0].GetOrigins()), "[a b]")
		r.reads("/differs", []byte("a"), "a")
		r.reads("/site/archive/2026/f", []byte("deep"), "deep")
		equal(r, "conflicts", len(r.tree.Status(operator).GetConflicts()), 2)
		equal(r, "conflicts that a viewer sees", len(r.tree.Status(pki.RoleViewer).GetConflicts()), 0)
		b.Put("differs", []byte("a"), old)
		r.pass(believeFor)
		equal(r, "the conflict", r.stat("/differs").GetConflict(), "")
		equal(r, "conflicts", len(r.tree.Status(operator).GetConflicts()), 1)

		for dir, want := range map[string]error{"/both": ErrNotDirectory, "/none": ErrNotFound, "/..": ErrInvalid} {
			if _, err := r.tree.List(r.Context(), operator, &quoratev1.ListFilesRequest{Path: dir}); !errors.Is(err, want) {
				r.Errorf("%s: %v, want %v", dir, err, want)
			}
		}
		for i := range MaxConflicts {
			a.Put(fmt.Sprint("many/", i), nil, old)
			b.Put(fmt.Sprint("many/", i), []byte("b"), old)
		}
		r.page("/many")
		equal(r, "conflicts at the limit", len(r.tree.Status(operator).GetConflicts()), MaxConflicts)
	})
}

func TestNamesCompareAsNFCAndWithoutCaseWhereAnOriginSaysSo(t *testing.T) {
	inRig(t, func(r *rig) {
		mac, windows := r.add("mac", 10), r.add("windows", 20)
		windows.settings.IgnoreCase = true
		mac.Put("Ru\u0308hrer/Gro\u0308ße", []byte("x"), old)
		windows.Put("RÜHRER/GRÖßE", []byte("x"), old)
		mac.Put("case/a", []byte("lower"), old)
		mac.Put("case/A", []byte("upper"), old)
		windows.Put("case/b", []byte("lower"), old)
		windows.Put("case/B", []byte("upper"), old)
		mac.Put("case/é", []byte("composed"), old)
		mac.Put("case/e\u0301", []byte("decomposed"), old)
		r.apply()
		equal(r, "the root", r.names("/"), "case/ Rührer/")
		equal(r, "origins", fmt.Sprint(r.page("/Rührer").GetFiles()[0].GetOrigins(), r.stat("/Rührer/Größe").GetOrigins()), "[mac windows] [mac windows]")
		r.reads("/Ru\u0308hrer/Größe", []byte("x"), "mac")
		r.reads("/rührer/größe", []byte("x"), "windows")
		equal(r, "clashes", r.names("/case"), "A a B! é!")
		r.reads("/case/A", []byte("upper"), "mac")
		r.reads("/case/é", []byte("composed"), "mac")
	})
}

func TestPagesSurviveChanges(t *testing.T) {
	inRig(t, func(r *rig) {
		a, b := r.add("a", 10), r.add("b", 20)
		var want []string
		for i := range 2500 {
			want = append(want, fmt.Sprintf("/%04d", i))
			[]*store{a, b}[i%2].Put(want[i][1:], nil, old)
		}
		r.apply()
		var got []string
		request := &quoratev1.ListFilesRequest{PageSize: MaxPageEntries + 1}
		for pages := 1; ; pages++ {
			page := r.list(operator, request)
			for _, f := range page.GetFiles() {
				got = append(got, f.GetPath())
			}
			if request.PageToken = page.GetNextPageToken(); request.GetPageToken() == "" {
				equal(r, "pages", pages, 3)
				break
			}
			// The name in the token goes, and one comes before it.
			b.Remove(got[len(got)-1][1:])
			a.Put(fmt.Sprint("0000-", pages), nil, old)
			r.pass(pagingAge)
		}
		if !slices.Equal(got, want) {
			r.Errorf("%d names, want %d", len(got), len(want))
		}
		if _, err := r.tree.List(r.Context(), operator, &quoratev1.ListFilesRequest{PageToken: "?"}); !errors.Is(err, ErrInvalid) {
			r.Errorf("a bad token: %v", err)
		}

		long := strings.Repeat("n", 1000)
		for i := range MaxPageEntries {
			a.Put(fmt.Sprintf("%s/%s%d", long, long, i), nil, old)
		}
		if page := r.page(long); len(page.GetFiles()) > MaxPageBytes/2000+1 || page.GetNextPageToken() == "" {
			r.Errorf("a page of long names has %d", len(page.GetFiles()))
		}
	})
}

func TestListingDoesNotWaitLongForAnOriginThatHangs(t *testing.T) {
	inRig(t, func(r *rig) {
		a, _ := r.pair("f", []byte("x"))
		a.Put("g", nil, old)
		r.page("/")
		r.pass(believeFor)
		a.fail(only(func(c faulty.Call) bool { return c.Op == "list" }, faulty.Hang))
		began := time.Now()
		page := r.page("/")
		equal(r, "the time", time.Since(began), staleAfter)
		equal(r, "the listing", fmt.Sprint(namesOf(page), len(page.GetSilent())), "f g1")
	})
}

// endless has a root with one entry too many.
type endless struct{ driver.Driver }

func (endless) List(_ context.Context, _ string, each func(driver.Entry) error) error {
	for i := range MaxDirectoryEntries + 1 {
		if err := each(driver.Entry{Name: strconv.Itoa(i)}); err != nil {
			return err
		}
	}
	return nil
}

func TestDirectoryBeyondTheLimitIsRefused(t *testing.T) {
	inRig(t, func(r *rig) {
		a := r.add("a", 10)
		r.drivers["a"] = endless{a.Driver}
		r.apply()
		if _, err := r.tree.List(r.Context(), operator, &quoratev1.ListFilesRequest{}); err == nil || !strings.Contains(err.Error(), "more than 1048576 entries") {
			r.Error(err)
		}
	})
}

func TestMemoForgetsTheLeastRecentlyUsed(t *testing.T) {
	m := newMemo[string, int](2 * (memoOverhead + 10))
	m.put("a", 1, 10)
	m.put("b", 2, 10)
	m.get("a")
	m.put("c", 3, 10)
	_, a := m.get("a")
	_, b := m.get("b")
	equal(t, "that a and b are kept", fmt.Sprint(a, b), "true false")
	m.put("large", 4, 1<<20)
	equal(t, "entries", len(m.byKey), 1)
}
