package rpc

import (
	"context"
	"slices"
	"time"

	"quorate/fsm"
	"quorate/node"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	// deviceWatchProgress is the silence after which a watch of devices tells how far it is.
	deviceWatchProgress = 5 * time.Second
	// deviceWatchPause is the least time between two looks of a watch at a busy state.
	deviceWatchPause = 10 * time.Millisecond
)

// follow calls look with a linearizable state, then with newer ones, and after deviceWatchProgress
// without any. It ends where this member can't answer, so that the caller goes to another.
func (s *Server) follow(ctx context.Context, look func(node.View) error) error {
	view, _, err := s.read(ctx, nil)
	for ; err == nil; view, _, err = s.read(ctx, &quoratev1.ReadOptions{Consistency: quoratev1.Consistency_CONSISTENCY_LOCAL}) {
		if err := look(view); err != nil {
			return err
		}
		changed := s.config.Node.Changed()
		if s.config.Node.Local().State == view.State {
			select {
			case <-changed:
			case <-time.After(deviceWatchProgress):
			case <-ctx.Done():
			}
		}
		select {
		case <-time.After(deviceWatchPause):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return err
}

// WatchAudits sends an adapter's devices once for each audit that is wanted while it is open.
func (d *deviceService) WatchAudits(request *quoratev1.WatchAuditsRequest, stream quoratev1.DeviceService_WatchAuditsServer) error {
	sent := uint32(0)
	return d.server.follow(stream.Context(), func(view node.View) error {
		adapter, refusal := view.State.Adapter(request.GetAdapter())
		if refusal != nil {
			return refusal
		}
		audit := adapter.GetAudit()
		if !audit.GetWanted() || audit.GetNumber() == sent {
			return nil
		}
		page := &quoratev1.WatchAuditsResponse{Header: headerOf(view), Audit: audit}
		for device := range view.State.Devices(fsm.DeviceFilter{Adapter: request.GetAdapter()}) {
			if len(page.Devices) == fsm.MaxDeviceBatch {
				if err := stream.Send(page); err != nil {
					return err
				}
				page = &quoratev1.WatchAuditsResponse{Header: page.Header, Audit: audit}
			}
			device.Properties, device.PrivateProperties = nil, nil
			page.Devices = append(page.Devices, device)
		}
		sent, page.Last = audit.GetNumber(), true
		return stream.Send(page)
	})
}

// WatchDevices streams changes of effective levels. Its first message comes at once.
func (d *deviceService) WatchDevices(request *quoratev1.WatchDevicesRequest, stream quoratev1.DeviceService_WatchDevicesServer) error {
	if request.GetFromRevision() == 0 && request.GetAfterDevice() != "" {
		return invalid("after_device", "it needs a from_revision")
	}
	w := &deviceWatch{request: request, send: stream.Send, now: d.server.config.Now}
	return d.server.follow(stream.Context(), w.look)
}

type deviceWatch struct {
	request *quoratev1.WatchDevicesRequest
	send    func(*quoratev1.WatchDevicesResponse) error
	now     func() time.Time
	// cursor is nil before the first look.
	cursor *fsm.DeviceCursor
	sentAt time.Time
}

func (w *deviceWatch) begin(state *fsm.State) error {
	if _, refusal := state.Adapter(w.request.GetAdapter()); refusal != nil && w.request.GetAdapter() != "" {
		return refusal
	}
	switch from := w.request.GetFromRevision(); {
	case from == 0:
		w.cursor = &fsm.DeviceCursor{Revision: state.Revision()}
	case w.request.GetAfterDevice() == "":
		w.cursor = &fsm.DeviceCursor{Revision: from - 1}
	default:
		w.cursor = &fsm.DeviceCursor{Revision: from, Device: w.request.GetAfterDevice()}
	}
	return nil
}

// look sends what a state has behind the cursor.
func (w *deviceWatch) look(view node.View) error {
	if w.cursor == nil {
		if err := w.begin(view.State); err != nil {
			return err
		}
	}
	changes, kept := view.State.DeviceChanges(*w.cursor)
	if !kept {
		return &node.CompactedError{Revision: view.State.Revision()}
	}
	var page []*quoratev1.DeviceChange
	flush := func(through uint64) error {
		response := &quoratev1.WatchDevicesResponse{Header: headerOf(view), Changes: page}
		if w.request.GetMergeStorms() {
			response.Changes = mergeStorms(view.State, page)
		}
		response.Header.Revision, page, w.sentAt = through, nil, w.now()
		return w.send(response)
	}
	for change := range changes {
		if name := w.request.GetAdapter(); name != "" && name != change.GetAdapter() {
			continue
		}
		if len(page) == fsm.MaxDeviceBatch {
			if err := flush(change.GetRevision() - 1); err != nil {
				return err
			}
		}
		page = append(page, change)
	}
	if revision := view.State.Revision(); revision >= w.cursor.Revision {
		*w.cursor = fsm.DeviceCursor{Revision: revision}
	}
	if len(page) == 0 && w.now().Sub(w.sentAt).Abs() < deviceWatchProgress {
		return nil
	}
	return flush(view.State.Revision())
}

// mergeStorms keeps, of the changes of a suspect adapter to one level, the last.
func mergeStorms(state *fsm.State, changes []*quoratev1.DeviceChange) (merged []*quoratev1.DeviceChange) {
	type storm struct {
		adapter string
		level   quoratev1.TrustLevel
	}
	suspect, last := map[string]bool{}, map[storm]*quoratev1.DeviceChange{}
	for _, adapter := range state.Adapters() {
		suspect[adapter.GetName()] = adapter.GetSuspect()
	}
	for _, change := range slices.Backward(changes) {
		key := storm{change.GetAdapter(), change.GetAfter()}
		if kept := last[key]; kept != nil {
			kept.StandsFor = max(kept.StandsFor, 1) + 1
			continue
		}
		if suspect[key.adapter] {
			last[key] = change
		}
		merged = append(merged, change)
	}
	slices.Reverse(merged)
	return merged
}
