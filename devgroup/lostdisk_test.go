package devgroup

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

// operator works on a group as a person does: with the command line, kill and rm.
type operator struct {
	*Group
	t   *testing.T
	ctx context.Context
}

func newOperator(t *testing.T, binary string) operator {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testLimit)
	t.Cleanup(cancel)
	return operator{startBinary(ctx, t, binary), t, ctx}
}

func (o operator) must(err error) {
	o.t.Helper()
	if err != nil {
		o.t.Fatal(err)
	}
}

// run types a command at a member.
func (o operator) run(at, command string) (string, error) {
	m, err := o.Member(at)
	o.must(err)
	out, err := exec.CommandContext(o.ctx, o.options.Binary, append(strings.Fields(command), "--addr", m.GRPC)...).CombinedOutput()
	return string(out), err
}

// until types it again until it succeeds, and prints a text.
func (o operator) until(at, command, prints string) {
	o.t.Helper()
	last := ""
	if !testkit.Within(testkit.Patience, func() bool {
		out, err := o.run(at, command)
		if out != "" {
			last = out
		}
		return err == nil && strings.Contains(out, prints)
	}) {
		o.t.Fatalf("%s at %s never printed %q, but:\n%s", command, at, prints, last)
	}
}

func (o operator) kill(ids ...string) {
	o.t.Helper()
	for _, id := range ids {
		o.must(o.Kill(o.ctx, id))
	}
}

func (o operator) start(ids ...string) {
	o.t.Helper()
	for _, id := range ids {
		o.must(o.Restart(id))
	}
}

func (o operator) disk(id string) string { return filepath.Join(o.options.Data, id) }

func (o operator) create(at, partition string) {
	o.t.Helper()
	o.until(at, "partition create "+partition+" --placement kept --request-id "+partition, "")
}

// waits fails unless a member says what the group waits for, and answers no read.
func (o operator) waits(at, says string) {
	o.t.Helper()
	o.until(at, "member list --consistency local", says)
	if out, err := o.run(at, "partition list --timeout 2s"); err == nil {
		o.t.Fatalf("%s answers:\n%s", at, out)
	}
}

func (o operator) allHave(partition string) {
	o.t.Helper()
	for _, m := range o.Members {
		o.until(m.ID, "partition get "+partition, "kept")
	}
}

// TestLostDisk starts each member in turn on an empty disk, with its configuration as it was, beside the one that missed a write.
func TestLostDisk(t *testing.T) {
	t.Parallel()
	o := newOperator(t, builtForTest(t))
	for i, m := range o.Members {
		lost, whole, lagging := m.ID, o.Members[(i+1)%3].ID, o.Members[(i+2)%3].ID
		o.kill(lagging)
		o.create(whole, "p-"+lost)
		o.kill(lost, whole)
		o.must(os.RemoveAll(o.disk(lost)))
		o.start(lost, lagging)
		o.waits(lagging, lost+" has lost its data")
		o.start(whole)
		o.until(lagging, "partition get p-"+lost, "kept")
		o.until(lost, "member replace "+lost, "is a voter")
		o.allHave("p-" + lost)
	}
}

func TestTwoLostDisks(t *testing.T) {
	t.Parallel()
	o := newOperator(t, builtForTest(t))
	o.create("m1", "p1")
	o.allHave("p1")
	o.kill("m1", "m2", "m3")
	o.must(os.RemoveAll(o.disk("m1")))
	o.must(os.Rename(o.disk("m2"), o.disk("found")))
	o.start("m1", "m2")
	o.waits("m1", "all its members answer, and m3")
	o.start("m3")
	o.waits("m3", "m1 has lost its data, m2 has lost its data; bring those disks back")
	o.kill("m2")
	o.must(os.RemoveAll(o.disk("m2")))
	o.must(os.Rename(o.disk("found"), o.disk("m2")))
	o.start("m2")
	o.until("m3", "member replace m1", "is a voter")
	o.allHave("p1")
}

func TestOldDisk(t *testing.T) {
	t.Parallel()
	o := newOperator(t, builtForTest(t))
	o.kill("m1")
	o.must(exec.Command("cp", "-a", o.disk("m1"), o.disk("old")).Run())
	o.create("m2", "p0")
	o.start("m1")
	m3 := quoratev1.NewMemberServiceClient(dialAll(t, o.Members[2:])[0])
	var after uint64
	testkit.Eventually(o.t, "m3 knows that m1 has p0", func() bool {
		list, err := m3.ListMembers(o.ctx, &quoratev1.ListMembersRequest{})
		if after == 0 {
			after = list.GetHeader().GetRevision()
		}
		return err == nil && list.GetMembers()[0].GetKnownRevision() >= after
	})
	o.kill("m3")
	o.create("m2", "p1")
	o.kill("m1", "m2")
	o.must(os.RemoveAll(o.disk("m1")))
	o.must(os.Rename(o.disk("old"), o.disk("m1")))
	o.start("m1", "m3")
	o.waits("m3", "m1 has old data")
	o.start("m2")
	o.allHave("p1")
}

func TestRemovedMemberEnds(t *testing.T) {
	t.Parallel()
	o := newOperator(t, builtForTest(t))
	testkit.Eventually(o.t, "m3 has ended", func() bool {
		o.run("m1", "member remove m3 --yes")
		return o.PID("m3") == 0
	})
	out, err := exec.CommandContext(o.ctx, o.options.Binary, "serve", "--config", o.disk("m3")+".yaml").CombinedOutput()
	if err == nil || !strings.Contains(string(out), "this member was removed from the group") {
		t.Errorf("started again: %v\n%s", err, out)
	}
}

func TestAddOfNobodyIsRefused(t *testing.T) {
	t.Parallel()
	o := newOperator(t, builtForTest(t))
	unused := fmt.Sprint("127.0.0.1:", o.options.BasePort+testkit.PortBlock-1)
	if out, err := o.run("m1", "member add m4 "+unused+" --timeout 30s"); err == nil || !strings.Contains(out, "start it first") {
		t.Fatalf("%v: %s", err, out)
	}
	o.create("m1", "p1")
}
