package pki

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
)

func leavesOf(t *testing.T, dir string) []Listed {
	t.Helper()
	listed, err := List(dir)
	if err != nil {
		t.Fatal(err)
	}
	return slices.DeleteFunc(listed, func(l Listed) bool { return l.Authority })
}

func renewAll(t *testing.T, dir string, validity time.Duration) {
	t.Helper()
	all := leavesOf(t, dir)
	r, err := NewRenewal(dir, all, validity, time.Now)
	for _, l := range all {
		if err == nil {
			_, err = r.Renew(l)
		}
	}
	if err != nil {
		t.Fatal(err)
	}
}

func wantsError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("%v, want an error with %q", err, text)
	}
}

func TestRenewalChangesSerialAndTimeAlone(t *testing.T) {
	dir := newAuthority(t)
	past := time.Now().Add(-time.Hour)
	mustIssue(t, dir, IssueRequest{Member: "m1", Hosts: []string{"m1.plant", "::1"}, Now: past, Validity: time.Minute})
	mustIssue(t, dir, IssueRequest{Person: "ada", Role: RoleOperator})
	adapter, _ := mustIssue(t, dir, IssueRequest{Adapter: "north"})
	if _, _, err := IssueApplication(dir, ApplicationRequest{Member: "m1", ApplicationURI: "urn:x:one", Hosts: []string{"m1.plant"}}); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(adapter, 0o640); err != nil {
		t.Fatal(err)
	}
	before := leavesOf(t, dir)
	renewAll(t, dir, 48*time.Hour)
	same := func(c *x509.Certificate) []any {
		return []any{c.RawSubject, c.RawIssuer, c.PublicKey, c.Extensions, c.SignatureAlgorithm}
	}
	for i, l := range leavesOf(t, dir) {
		if left := time.Until(l.NotAfter); l.Serial == before[i].Serial || left < 24*time.Hour || left > 48*time.Hour {
			t.Errorf("%s has serial %s, and lasts until %s", l.File, l.Serial, l.NotAfter)
		}
		if !reflect.DeepEqual(same(l.certificate), same(before[i].certificate)) {
			t.Errorf("%s says something else than before", l.File)
		}
	}
	assertMode(t, adapter, 0o640)
}

// What a reader finds at some moment is what a crash would leave then.
func TestPairCanBeUsedAtEachMomentOfARenewal(t *testing.T) {
	dir := newAuthority(t)
	cert, key := mustIssue(t, dir, IssueRequest{Member: "m1"})
	stop, stopped := make(chan struct{}), make(chan error)
	go func() {
		var err error
		for running := true; running && err == nil; {
			_, err = tls.LoadX509KeyPair(cert, key)
			select {
			case <-stop:
				running = false
			default:
			}
		}
		stopped <- err
	}()
	for range 30 {
		renewAll(t, dir, 0)
	}
	close(stop)
	if err := <-stopped; err != nil {
		t.Error(err)
	}
}

func TestNoTwoCertificatesEndInTheSameHour(t *testing.T) {
	for _, validity := range []time.Duration{0, 30 * 24 * time.Hour, 2 * AuthorityValidity} {
		dir := newAuthority(t)
		check := func() {
			t.Helper()
			ends := slices.SortedFunc(slices.Values(takenEnds(dir)), time.Time.Compare)
			for i := range ends[1:] {
				if gap := ends[i+1].Sub(ends[i]); gap < time.Hour {
					t.Errorf("validity %s: two ends are %s apart", validity, gap)
				}
			}
			if last := ends[len(ends)-1]; last.After(leafOf(t, filepath.Join(dir, AuthorityFile)).NotAfter) {
				t.Errorf("%s is after the authority's end", last)
			}
		}
		for i := range 9 {
			mustIssue(t, dir, IssueRequest{Member: fmt.Sprint("m", i), Validity: validity})
		}
		check()
		renewAll(t, dir, validity)
		check()
	}
}

func TestSpreadingTakesHalfOfTheTimeAtMost(t *testing.T) {
	now := time.Now().Truncate(time.Second)
	authority := &x509.Certificate{NotAfter: now.Add(AuthorityValidity)}
	var taken []time.Time
	for _, hours := range []time.Duration{24, 23, 22, 21, 20, 19, 18, 17, 16, 15, 14, 13, 12, 24} {
		end, err := spreadEnd(now, 24*time.Hour, authority, taken)
		if err != nil || end.Sub(now) != hours*time.Hour {
			t.Fatalf("%s, %v: want %d hours", end.Sub(now), err, hours)
		}
		taken = append(taken, end)
	}
}

func TestRenewalRefusesBeforeAnythingChanges(t *testing.T) {
	dir := newAuthority(t)
	mustIssue(t, dir, IssueRequest{Member: "m1"})
	_, err := NewRenewal(dir, leavesOf(t, dir), time.Second, time.Now)
	wantsError(t, err, "validity")
	_, err = NewRenewal(dir, leavesOf(t, dir), 0, func() time.Time { return time.Now().Add(2 * AuthorityValidity) })
	wantsError(t, err, "authority expired")
	foreign, _ := mustIssue(t, newAuthority(t), IssueRequest{Member: "m2"})
	if err := os.Rename(foreign, filepath.Join(dir, membersDir, "m2.pem")); err != nil {
		t.Fatal(err)
	}
	_, err = NewRenewal(dir, leavesOf(t, dir), 0, time.Now)
	wantsError(t, err, "m2.pem was not issued by this authority")
}

func TestInterruptedAddingOfAnAuthorityIsFinished(t *testing.T) {
	dir := newAuthority(t)
	caFile := filepath.Join(dir, AuthorityFile)
	cert, key := mustIssue(t, dir, IssueRequest{Member: "m1"})
	former := leafOf(t, caFile)
	if err := stageAuthority(dir, false, "demo", former, time.Now()); err != nil {
		t.Fatal(err)
	}
	renewAll(t, dir, 0)
	_, err := DropAuthority(dir)
	wantsError(t, err, "was interrupted")
	if _, err := AddAuthority(dir, time.Now()); err != nil {
		t.Fatal(err)
	}
	_, err = DropAuthority(dir)
	wantsError(t, err, "m1.pem is not of the new authority")
	renewAll(t, dir, 0)
	if _, err := DropAuthority(dir); err != nil {
		t.Fatal(err)
	}
	c, err := Load(cert, key, caFile)
	if err != nil {
		t.Fatal(err)
	}
	_, authorities := c.InUse()
	if name := authorities[0].Subject.String(); len(authorities) != 1 || name == former.Subject.String() || !strings.Contains(name, "not for production") {
		t.Errorf("%d authorities, the first is %s", len(authorities), name)
	}
	assertMode(t, filepath.Join(dir, authorityKeyFile), 0o600)
}
