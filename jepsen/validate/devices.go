package validate

import (
	"cmp"
	"slices"
	"sort"
	"time"

	"quorate/jepsen/history"
	quoratev1 "quorate/proto/quorate/v1"
)

// LateReport is how long after its call a report without an answer counts as under way. Reports have
// no request id, so one that was held up on its way is taken when it arrives.
const LateReport = 30 * time.Second

const levelNone = quoratev1.TrustLevel_TRUST_LEVEL_NONE

// devices is check 10.
func devices() check {
	return check{
		name: "devices", needs: []string{"device"},
		claim: "A device has the level of the last acknowledged report or of one under way, is NONE from its adapter's outage until it is assessed, " +
			"and a consumer of the changes ends with what the queries say.",
		judge: func(r *record, v *Verdict) {
			f := r.fleet(v)
			for _, read := range f.reads {
				for _, d := range read.GetDevices() {
					f.judge(v, read, d)
				}
				f.judgeComplete(v, read)
			}
			if f.afterOutage == 0 {
				v.Undecided = append(v.Undecided, "no device was read between the end of an outage and its assessment")
			}
			judgeConsumer(v, r)
		},
	}
}

// assessment is a report or a registration of one device that was not certainly without effect.
type assessment struct {
	*history.Op
	level quoratev1.TrustLevel
	// revision is that of its answer, at which it holds.
	revision uint64
}

type deviceRead struct {
	*quoratev1.ListDevicesResponse
	op *history.Op
}

// fleet is what a history says of adapters and devices.
type fleet struct {
	// assessments are by device, in the order of their calls: each has one writer.
	assessments map[string][]assessment
	reads       []deviceRead
	// checked are the adapters with a health URL. Others have no outages.
	checked map[string]bool
	// outages has, by adapter and ascending, revisions up to which an outage is known to have lasted.
	outages map[string][]uint64
	// afterOutage counts the devices that were read after an outage, and before any assessment.
	afterOutage int
}

func (r *record) fleet(v *Verdict) *fleet {
	f := &fleet{assessments: map[string][]assessment{}, checked: map[string]bool{}, outages: map[string][]uint64{}}
	for i := range r.Ops {
		if op := &r.Ops[i]; op.Resource == "device" && op.Outcome != history.Refused && op.Outcome != history.Failed {
			if err := f.take(v, op); err != nil {
				v.problem(op.Call, op.Return, []int{op.ID}, "operation %d can't be read: %v", op.ID, err)
			}
		}
	}
	for _, s := range r.events {
		if c := s.GetAdapterChanged(); c.GetChange() == "unavailable" || c.GetChange() == "available" {
			name := c.GetAdapter().GetName()
			f.outages[name] = append(f.outages[name], s.GetRevision())
		}
	}
	for _, revisions := range f.outages {
		slices.Sort(revisions)
	}
	return f
}

func (f *fleet) take(v *Verdict, op *history.Op) (err error) {
	assess := func(id string, level quoratev1.TrustLevel) {
		answer := &quoratev1.ReportLevelsResponse{} // All have the header in the same field.
		v.answered(op, answer)
		f.assessments[id] = append(f.assessments[id], assessment{op, level, answer.GetHeader().GetRevision()})
	}
	switch op.Kind {
	case "put_adapter":
		request := &quoratev1.PutAdapterRequest{}
		err = decode(op.Input, request)
		f.checked[request.GetAdapter()] = request.GetSettings().GetHealthUrl() != ""
	case "register":
		request := &quoratev1.RegisterDevicesRequest{}
		err = decode(op.Input, request)
		for _, d := range request.GetDevices() {
			assess(d.GetId(), d.GetLevel())
		}
	case "report":
		request := &quoratev1.ReportLevelsRequest{}
		err = decode(op.Input, request)
		for _, report := range request.GetReports() {
			assess(report.GetId(), report.GetLevel())
		}
	case "list":
		if read := (deviceRead{&quoratev1.ListDevicesResponse{}, op}); v.answered(op, read.ListDevicesResponse) {
			f.reads = append(f.reads, read)
			for _, d := range read.GetDevices() {
				if d.GetReason() == quoratev1.TrustReason_TRUST_REASON_ADAPTER {
					f.outages[d.GetAdapter()] = append(f.outages[d.GetAdapter()], read.GetHeader().GetRevision())
				}
			}
		}
	}
	return err
}

// possible returns the assessments that a read may show: the last that was acknowledged before it,
// and those that were under way since that one was called.
func (f *fleet) possible(id string, read *history.Op) (found []assessment) {
	all := f.assessments[id]
	var last *history.Op
	for _, a := range slices.Backward(all[:sort.Search(len(all), func(i int) bool { return all[i].Call > read.Return })]) {
		if last != nil && a.Call+LateReport < last.Call {
			break
		}
		if last == nil || a.Outcome != history.OK {
			found = append(found, a)
		}
		if last == nil && a.Outcome == history.OK && a.Return < read.Call {
			last = a.Op
		}
	}
	return found
}

// judge looks at one device of one answer.
func (f *fleet) judge(v *Verdict, read deviceRead, d *quoratev1.Device) {
	v.Checked++
	var outage uint64
	outages := f.outages[d.GetAdapter()]
	if i, _ := slices.BinarySearch(outages, read.GetHeader().GetRevision()+1); i > 0 {
		outage = outages[i-1]
	}
	ops, reported, assessed := []int{read.op.ID}, false, false
	for _, a := range f.possible(d.GetId(), read.op) {
		ops = append(ops, a.ID)
		if a.level == d.GetReportedLevel() {
			reported, assessed = true, assessed || a.Outcome != history.OK || a.revision >= outage
		}
	}
	down := d.GetReason() == quoratev1.TrustReason_TRUST_REASON_ADAPTER
	excused := f.checked[d.GetAdapter()] && (down || d.GetReason() == quoratev1.TrustReason_TRUST_REASON_UNASSESSED)
	if reported && !assessed && !down {
		f.afterOutage++
	}
	from, until := read.op.Call, read.op.Return
	switch {
	case !reported:
		v.problem(from, until, ops, "%s is read as reported %v, which is neither the last acknowledged report nor one under way", d.GetId(), d.GetReportedLevel())
	case d.GetLevel() != levelNone && !assessed:
		v.problem(from, until, ops, "%s is read as %v, and was not assessed since the outage of %s at revision %d", d.GetId(), d.GetLevel(), d.GetAdapter(), outage)
	case excused && d.GetLevel() != levelNone, !excused && d.GetLevel() != d.GetReportedLevel():
		v.problem(from, until, ops, "%s is read as %v for %v, which does not follow from its report of %v", d.GetId(), d.GetLevel(), d.GetReason(), d.GetReportedLevel())
	}
}

// judgeComplete says whether an answer has all devices that were registered before it.
func (f *fleet) judgeComplete(v *Verdict, read deviceRead) {
	for _, id := range sorted(f.assessments) {
		first := f.assessments[id][0]
		listed := slices.ContainsFunc(read.GetDevices(), func(d *quoratev1.Device) bool { return d.GetId() == id })
		if !listed && first.Outcome == history.OK && first.Return < read.op.Call {
			v.problem(read.op.Call, read.op.Return, []int{read.op.ID, first.ID}, "%s was registered, and is not listed", id)
		}
	}
}

// deviceConsumer is what somebody knows who listed the devices and follows WatchDevices.
type deviceConsumer struct {
	levels map[string]quoratev1.TrustLevel
	last   *quoratev1.DeviceChange
	// through is the revision up to which it has been told everything.
	through uint64
}

// judgeConsumer replays the consumer up to the revision of the last read, and compares the two.
func judgeConsumer(v *Verdict, r *record) {
	final, lists := &quoratev1.ListDevicesResponse{}, r.final("device", "list")
	if len(lists) == 0 || !v.answered(lists[0], final) {
		v.Undecided = append(v.Undecided, "the devices were not read at the end")
		return
	}
	c, end := &deviceConsumer{levels: map[string]quoratev1.TrustLevel{}}, final.GetHeader().GetRevision()
	for _, m := range r.Marks {
		if m.Kind == "note" && c.through < end {
			if err := c.take(v, m, end); err != nil {
				v.problem(m.At, m.At, nil, "the mark %s at %v can't be read: %v", m.Text, m.At, err)
			}
		}
	}
	if c.through < end {
		v.Undecided = append(v.Undecided, "the consumer of the devices did not reach the revision of the last read")
		return
	}
	for _, d := range final.GetDevices() {
		v.Checked++
		if has := c.levels[d.GetId()]; has != d.GetLevel() {
			v.problem(lists[0].Call, lists[0].Return, []int{lists[0].ID}, "the consumer ends with %v for %s, and the query says %v", has, d.GetId(), d.GetLevel())
		}
	}
}

func (c *deviceConsumer) take(v *Verdict, m history.Mark, end uint64) (err error) {
	switch m.Text {
	case "devices_listed":
		list := &quoratev1.ListDevicesResponse{}
		if err = decode(m.Data, list); list.GetHeader().GetRevision() > end {
			return err
		}
		c.through = list.GetHeader().GetRevision()
		for _, d := range list.GetDevices() {
			c.levels[d.GetId()] = d.GetLevel()
		}
	case "devices_changed":
		message := &quoratev1.WatchDevicesResponse{}
		err = decode(m.Data, message)
		for _, change := range message.GetChanges() {
			if change.GetRevision() <= end {
				c.change(v, m.At, change)
			}
		}
		c.through = max(c.through, message.GetHeader().GetRevision())
	}
	return err
}

func (c *deviceConsumer) change(v *Verdict, at time.Duration, change *quoratev1.DeviceChange) {
	v.Checked++
	id, revision := change.GetId(), change.GetRevision()
	switch {
	case revision <= c.through || cmp.Or(cmp.Compare(revision, c.last.GetRevision()), cmp.Compare(id, c.last.GetId())) <= 0:
		v.problem(at, at, nil, "the consumer is told the change %d/%s twice or out of order", revision, id)
	case change.GetBefore() != c.levels[id]:
		v.problem(at, at, nil, "the consumer has %v for %s, and the change of revision %d begins at %v", c.levels[id], id, revision, change.GetBefore())
	}
	c.last, c.levels[id] = change, change.GetAfter()
}
