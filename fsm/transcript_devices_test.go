package fsm

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// deviceDirective answers the directives of adapters and devices; false means that it is none.
//
//	edges ADAPTER   a report on each line: ID EDGE [AGE] [birth=N]; hold keeps the command for "late"
//	late            applies the command that was held
//	devices         all devices, and the summary
//	changes         what watches are told after=REVISION, and the sinks
func (n *transcript) deviceDirective(t *testing.T, d *datadriven.TestData) (string, bool) {
	var out strings.Builder
	applyHeld := func() string {
		return n.apply(t, n.index+1, &logv1.Entry{Clock: uint64(n.reading), LeaderApplied: n.index, Commands: []*logv1.Command{n.held}})
	}
	switch d.Cmd {
	case "late":
		return applyHeld(), true
	case "edges":
		edges, dropped, r := n.state.FindEdges(d.CmdArgs[0].Key, parseReports(t, d.Input))
		if r != nil {
			n.seen.reasons[r.GetReason()] = true
			return r.GetReason() + ": " + r.Error(), true
		}
		fmt.Fprintf(&out, "edges %v, dropped %v\n", edges.GetIds(), dropped)
		command := &logv1.Command{Body: &logv1.Command_ReportEdges{ReportEdges: edges}}
		if d.HasArg("hold") {
			n.held = command
		} else if len(edges.GetIds()) > 0 {
			out.WriteString(n.apply(t, n.index+1, &logv1.Entry{Clock: uint64(n.reading), LeaderApplied: n.index, Commands: []*logv1.Command{command}}))
		}
	case "devices":
		for device := range n.state.Devices(DeviceFilter{}) {
			fmt.Fprintf(&out, "%s of %s: %s, birth %d", device.GetId(), device.GetAdapter(), formatTrust(device.GetLevel(), device.GetReason()), device.GetBirth())
			if device.GetClass() != "" || device.GetProperties() != nil || device.GetPrivateProperties() != nil {
				fmt.Fprintf(&out, ", class %q %v %v", device.GetClass(), device.GetProperties(), device.GetPrivateProperties())
			}
			out.WriteString("\n")
		}
		for _, adapter := range n.state.Adapters() {
			fmt.Fprintln(&out, formatAdapter(adapter))
		}
	case "changes":
		changes, _ := n.state.DeviceChanges(DeviceCursor{Revision: number(t, d, "after", 0)})
		for c := range changes {
			fmt.Fprintf(&out, "%d/%s of %s: %s to %s\n", c.GetRevision(), c.GetId(), c.GetAdapter(), formatTrust(c.GetBefore(), 0), formatTrust(c.GetAfter(), c.GetReason()))
		}
		for _, sink := range n.state.Sinks() {
			fmt.Fprintf(&out, "sink %s at %d/%s, backlog %d\n", sink.GetName(), sink.GetRevision(), sink.GetDevice(), sink.GetBacklog())
		}
	default:
		return "", false
	}
	return out.String(), true
}

func parseReports(t *testing.T, input string) (reports []Report) {
	for line := range strings.Lines(input) {
		words := strings.Fields(line)
		r := Report{ID: words[0], Edge: logv1.Edge(logv1.Edge_value["EDGE_"+strings.ToUpper(words[1])])}
		for _, word := range words[2:] {
			var err error
			if birth, ok := strings.CutPrefix(word, "birth="); ok {
				r.Birth, err = strconv.ParseUint(birth, 10, 64)
			} else {
				r.Age, err = time.ParseDuration(word)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		reports = append(reports, r)
	}
	return reports
}

func formatTrust(level quoratev1.TrustLevel, reason quoratev1.TrustReason) string {
	text := strings.Replace(strings.TrimPrefix(level.String(), "TRUST_LEVEL_"), "UNSPECIFIED", "nothing", 1)
	if reason != 0 {
		text += " (" + strings.ToLower(strings.TrimPrefix(reason.String(), "TRUST_REASON_")) + ")"
	}
	return text
}

func formatAdapter(a *quoratev1.Adapter) string {
	c := a.GetDevices()
	text := fmt.Sprintf("adapter %s %s: %d none, %d poor, %d partial, %d complete", a.GetName(),
		strings.ToLower(strings.TrimPrefix(a.GetState().String(), "ADAPTER_STATE_")), c.GetNone(), c.GetPoor(), c.GetPartial(), c.GetComplete())
	if audit := a.GetAudit(); audit.GetWanted() {
		text += fmt.Sprintf(", audit %d wanted for %s", audit.GetNumber(), audit.GetCause())
	}
	if a.GetSuspect() {
		text += ", suspect"
	}
	return text
}
