package admin

import (
	"fmt"
	"html"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	quoratev1 "quorate/proto/quorate/v1"
)

func TestManyMigrationsAreAbortedAsTheyWereShown(t *testing.T) {
	s := readyToChange(t, operator)
	s.get(t, "/ui/partitions?placement=west&skip=0&prefix=p").wants(t, http.StatusOK,
		`name="pick1" value="p3"`, `href="/ui/partitions/abort?all=on&amp;placement=west">Abort all 4…`)
	page := s.get(t, "/ui/partitions/abort?all=on&placement=west")
	page.wants(t, http.StatusOK, "Abort 4 migrations", "draining, epoch 3", "the 3 in cutover", "quorate partition abort --placement west")
	if n := len(s.called(abortMethod)); n != 0 {
		t.Fatalf("%d were aborted before it was confirmed", n)
	}
	// What begins or moves after the plan was shown is not what was confirmed.
	s.set(func(o *quoratev1.GetOverviewResponse) {
		o.Partitions.Migrations[0].Epoch, o.Partitions.Migrations[1].Id = 9, "late"
	})
	form := hiddenFields(page.body)
	form.Set("note", "wrong rack")
	posted := s.do(t, http.MethodPost, "/ui/partitions/abort", form)
	s.get(t, posted.header.Get("Location")).wants(t, http.StatusOK, "Aborted 4 migrations")
	var got []string
	for _, c := range s.called(abortMethod) {
		r := c.request.(*quoratev1.AbortMigrationRequest)
		got = append(got, fmt.Sprint(r.GetPartition(), " ", r.GetExpectedEpoch(), " ", strings.TrimPrefix(r.GetRequestId(), form.Get("request")), " ", r.GetNote()))
	}
	if slices.Sort(got); !slices.Equal(got, []string{"p2 3 /p2/3 wrong rack", "p3 4 /p3/4 wrong rack", "p4 4 /p4/4 wrong rack", "p5 4 /p5/4 wrong rack"}) {
		t.Errorf("asked for %q", got)
	}

	s.failures[abortMethod] = refused(codes.Aborted, reasonStaleEpoch, "partition is at epoch 9", nil)
	s.do(t, http.MethodPost, "/ui/partitions/abort", form).wants(t, http.StatusConflict, "Aborted 0 of 4 migrations.", "after they were listed: p2, p3, p4, p5.", "p2@9 late@4")
	s.failures[abortMethod] = refused(codes.Unavailable, reasonNoLeader, "no leader", nil)
	s.do(t, http.MethodPost, "/ui/partitions/abort", form).wants(t, http.StatusServiceUnavailable, "There is no leader")

	s.who = viewer
	s.get(t, "/ui/partitions").lacks(t, "checkbox", "Abort")
	s.get(t, "/ui/partitions/abort?all=on").wants(t, http.StatusForbidden)
}

func TestOnlyWhatWasSelectedIsAborted(t *testing.T) {
	s := readyToChange(t, operator)
	const get = quoratev1.PartitionService_GetPartition_FullMethodName
	nothing := s.get(t, "/ui/partitions/abort")
	nothing.wants(t, http.StatusOK, "Nothing was selected")
	nothing.lacks(t, `method="post"`)
	s.answers[get] = &quoratev1.GetPartitionResponse{Partition: demoPartitions().GetMigrations()[1]}
	s.get(t, "/ui/partitions/abort?pick7=p3").wants(t, http.StatusOK, "Abort 1 migration<", `name="shown" value="p3@4"`, "quorate partition abort p3<")
	s.answers[get] = &quoratev1.GetPartitionResponse{Partition: demoPartitions().GetPartitions()[0]}
	s.get(t, "/ui/partitions/abort?pick0=p1").wants(t, http.StatusOK, "no longer migrating", "nothing to abort")
}

func TestAbortsOfOneFormAreBounded(t *testing.T) {
	s := readyToChange(t, operator)
	s.set(func(o *quoratev1.GetOverviewResponse) {
		one := o.Partitions.Migrations[0]
		o.Partitions.Migrations, o.Partitions.FoundMigrations = nil, maxAborted+5
		for i := range maxAborted {
			p := proto.CloneOf(one)
			p.Id = fmt.Sprintf("%064d", i)
			o.Partitions.Migrations = append(o.Partitions.Migrations, p)
		}
	})
	page := s.get(t, "/ui/partitions/abort?all=on")
	page.wants(t, http.StatusOK, "5 more were found", "quorate partition abort --all")
	form := hiddenFields(page.body)
	for _, shown := range []string{"", "p2", "p2@0", "P2@3", form.Get("shown") + " p2@3"} {
		s.do(t, http.MethodPost, "/ui/partitions/abort", url.Values{"request": {"r1"}, "shown": {shown}}).wants(t, http.StatusBadRequest, "<code>shown</code>")
	}
	s.do(t, http.MethodPost, "/ui/partitions/abort", form).wants(t, http.StatusSeeOther)
	if n := len(s.called(abortMethod)); n != maxAborted {
		t.Errorf("%d were aborted", n)
	}
}

func TestAMigrationIsBegunWithItsCopyCommand(t *testing.T) {
	s := readyToChange(t, operator)
	const hook, quoted = `sh -c 'copy "$QUORATE_TO" <x>'`, `--copy-hook 'sh -c '\''copy "$QUORATE_TO" <x>'\'''`
	says := func(page answer, want string) {
		t.Helper()
		page.lacks(t, "<x>")
		if !strings.Contains(html.UnescapeString(page.body), want) {
			t.Errorf("the page lacks %s:\n%s", want, page.body)
		}
	}
	draft := url.Values{"to": {"west"}, "copy": {hook}, "barrier": {"1m 30s"}, "servers": {"m1, m2"}}
	says(s.get(t, "/ui/partitions/id/p1/begin?"+draft.Encode()),
		"quorate partition migrate p1 --to west "+quoted+" --drain-barrier 1m30s --server m1 --server m2 --expect-epoch 7")
	draft.Set("request", "r1")
	draft.Set("based", "7")
	next := s.do(t, http.MethodPost, "/ui/partitions/id/p1/begin", draft).header.Get("Location")
	s.set(func(o *quoratev1.GetOverviewResponse) { o.Partitions.Migrations[0].Id = "p1" })
	begun := s.get(t, next)
	says(begun, "quorate partition migrate p1 --to west "+quoted+" --resume")
	says(begun, "Nothing copies yet")
	says(s.get(t, "/ui/partitions/id/p3"), "quorate partition migrate p3 --to west --resume")
}
