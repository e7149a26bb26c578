package admin

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	quoratev1 "quorate/proto/quorate/v1"
	"quorate/story"
)

const (
	// devicePath is where the devices are, below root.
	devicePath = "devices"
	// afterDevice is the argument that says after which id a page of devices begins.
	afterDevice = "after"
	// listedDevices is how many devices a page has.
	listedDevices = 50
	// devicePause is the least time between two renderings of a live page of devices: a search may
	// look at a million.
	devicePause = 500 * time.Millisecond
)

// deviceSection is the adapters, the sinks of the outbox, and the devices by pages.
var deviceSection = section{title: "Devices", path: devicePath, screens: []screen{{
	pattern: devicePath, title: func(arguments) string { return "Devices" }, read: readDevices, pause: devicePause,
	params: []string{"contains", "adapter", "level", "reason", afterDevice},
}}}

// trustLevels and trustReasons are the words for them, in the order of the protocol, from 1 on.
var (
	trustLevels  = []string{"NONE", "POOR", "PARTIAL", "COMPLETE"}
	trustReasons = []string{"report", "heartbeat", "unassessed", "absent", "adapter", "planned"}
)

// nameOf returns the word for the value of an enum, empty if there is none.
func nameOf(names []string, value int32) string {
	if value < 1 || int(value) > len(names) {
		return ""
	}
	return names[value-1]
}

// choice returns the value of an enum that an argument names, 0 if it is not given.
func (r *reader) choice(argument string, names []string) (int32, error) {
	given := r.arguments[argument]
	i := slices.IndexFunc(names, func(name string) bool { return strings.EqualFold(name, given) })
	if i < 0 && given != "" {
		return 0, invalid(argument, "is none of "+strings.Join(names, ", "))
	}
	return int32(i + 1), nil
}

// Parts of the page of devices.
type (
	deviceSummary struct {
		Total  uint64
		Levels []levelCount
	}
	// levelCount is how many devices have a level; Path leads to them.
	levelCount struct {
		Level, Path string
		Count       uint64
	}
	adapterView struct {
		*quoratev1.Adapter
		Path   string
		State  word
		Levels []levelCount
		Notes  []string
	}
	deviceFilter struct {
		Path, Contains, Adapter, Level, Reason string
		Adapters, Levels, Reasons              []string
		Active                                 bool
	}
	deviceList struct {
		pager
		Devices  []deviceView
		Filtered bool
	}
	deviceView struct {
		*quoratev1.Device
		Level               word
		Reason, AdapterPath string
	}
)

func readDevices(ctx context.Context, r *reader) ([]part, error) {
	o, err := r.overview(ctx, "", 0)
	if err != nil {
		return nil, err
	}
	r.least = max(r.least, o.GetHeader().GetRevision())
	level, err := r.choice("level", trustLevels)
	if err != nil {
		return nil, err
	}
	reason, err := r.choice("reason", trustReasons)
	if err != nil {
		return nil, err
	}
	all, err := quoratev1.NewAdapterServiceClient(r.conn).ListAdapters(ctx, &quoratev1.ListAdaptersRequest{Read: r.local()})
	if err != nil {
		return nil, err
	}
	filter := deviceFilter{
		Path: root + devicePath, Contains: r.arguments["contains"], Adapter: r.arguments["adapter"], Levels: trustLevels, Reasons: trustReasons,
		Level: nameOf(trustLevels, level), Reason: nameOf(trustReasons, reason),
	}
	filter.Active = cmp.Or(filter.Contains, filter.Adapter, filter.Level, filter.Reason) != ""
	found, err := quoratev1.NewDeviceServiceClient(r.conn).ListDevices(ctx, &quoratev1.ListDevicesRequest{
		Read: r.local(), Adapter: filter.Adapter, Contains: filter.Contains, Level: quoratev1.TrustLevel(level), Reason: quoratev1.TrustReason(reason),
		PageSize: listedDevices, PageToken: r.arguments[afterDevice],
	})
	if err != nil {
		return nil, err
	}
	summary := deviceSummary{Total: deviceTotal(all.GetDevices()), Levels: levelCounts(all.GetDevices(), "")}
	var adapters []adapterView
	for _, a := range all.GetAdapters() {
		adapters, filter.Adapters = append(adapters, newAdapterView(a)), append(filter.Adapters, a.GetName())
	}
	return []part{
		{template: "device.head", data: summary}, {template: "device.adapters", data: adapters}, {template: "device.sinks", data: all.GetSinks()},
		{template: "device.filter", data: filter}, {template: "device.list", data: r.deviceList(found, filter.Active)},
	}, nil
}

func (r *reader) deviceList(found *quoratev1.ListDevicesResponse, filtered bool) deviceList {
	list := deviceList{Filtered: filtered}
	if r.arguments[afterDevice] != "" {
		list.First = r.address(devicePath, map[string]string{afterDevice: ""}) + deviceAnchor
	}
	if next := found.GetNextPageToken(); next != "" {
		list.Next = r.address(devicePath, map[string]string{afterDevice: next}) + deviceAnchor
	}
	for _, d := range found.GetDevices() {
		v := deviceView{
			Device: d, Level: word{cmp.Or(nameOf(trustLevels, int32(d.GetLevel())), "unknown"), toneWarn},
			Reason: nameOf(trustReasons, int32(d.GetReason())), AdapterPath: devicesURL(d.GetAdapter(), ""),
		}
		switch {
		case d.GetReason() == quoratev1.TrustReason_TRUST_REASON_PLANNED:
			v.Level.Tone = toneOff
		case d.GetLevel() == quoratev1.TrustLevel_TRUST_LEVEL_NONE:
			v.Level.Tone = toneBad
		case d.GetLevel() == quoratev1.TrustLevel_TRUST_LEVEL_COMPLETE:
			v.Level.Tone = toneGood
		}
		list.Devices = append(list.Devices, v)
	}
	return list
}

// deviceAnchor is where the list begins on the page.
const deviceAnchor = "#list-title"

// devicesURL leads to the devices of an adapter and a level; one that is empty means all.
func devicesURL(adapter, level string) string {
	return (&reader{arguments: arguments{}}).address(devicePath, map[string]string{"adapter": adapter, "level": level}) + deviceAnchor
}

func deviceTotal(c *quoratev1.LevelCounts) uint64 {
	return uint64(c.GetNone()) + uint64(c.GetPoor()) + uint64(c.GetPartial()) + uint64(c.GetComplete())
}

// levelCounts lists the counts, the best level first.
func levelCounts(c *quoratev1.LevelCounts, adapter string) (list []levelCount) {
	for i, n := range slices.Backward([]uint32{c.GetNone(), c.GetPoor(), c.GetPartial(), c.GetComplete()}) {
		list = append(list, levelCount{Level: trustLevels[i], Path: devicesURL(adapter, trustLevels[i]), Count: uint64(n)})
	}
	return list
}

func newAdapterView(a *quoratev1.Adapter) adapterView {
	state := story.Adapter(a)
	return adapterView{
		Adapter: a, Path: devicesURL(a.GetName(), ""), Levels: levelCounts(a.GetDevices(), a.GetName()),
		State: word{state.Text, tone(state.Tone)}, Notes: state.Notes,
	}
}
