package outbox

import (
	"encoding/json"
	"iter"
	"strconv"
	"strings"
	"time"

	"quorate/fsm"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	contentType = "application/json"
	noLevel     = quoratev1.TrustLevel_TRUST_LEVEL_UNSPECIFIED
)

// event is a change, or in a resync the level that a device has at a revision.
type event struct {
	*quoratev1.DeviceChange
	resync bool
}

func eventsOf(changes iter.Seq[*quoratev1.DeviceChange]) iter.Seq[event] {
	return func(yield func(event) bool) {
		for change := range changes {
			if !yield(event{DeviceChange: change}) {
				return
			}
		}
	}
}

func levelsOf(state *fsm.State) iter.Seq[event] {
	return func(yield func(event) bool) {
		for d := range state.Devices(fsm.DeviceFilter{}) {
			level := &quoratev1.DeviceChange{
				Revision: state.Revision(), Id: d.GetId(), Adapter: d.GetAdapter(), After: d.GetLevel(), Reason: d.GetReason(), At: d.GetSince(),
			}
			if !yield(event{level, true}) {
				return
			}
		}
	}
}

// message is a CloudEvent in binary mode. A removal has no data.
type message struct {
	attributes []attribute
	data       []byte
}

type attribute struct{ name, value string }

// format makes the message of an event, nil where there is to be none.
type format func(event) (*message, error)

// attributes are those of every format, and then more.
func (e event) attributes(source, kind string, more ...attribute) []attribute {
	all := append(make([]attribute, 0, 8),
		attribute{"specversion", "1.0"}, attribute{"id", strconv.FormatUint(e.GetRevision(), 10) + "/" + e.GetId()},
		attribute{"source", source}, attribute{"type", kind})
	if e.GetAt() != nil {
		all = append(all, attribute{"time", e.GetAt().AsTime().Format(time.RFC3339Nano)})
	}
	if e.resync {
		all = append(all, attribute{"resync", "true"})
	}
	return append(all, more...)
}

func levelName(level quoratev1.TrustLevel) string {
	if level == noLevel {
		return ""
	}
	return strings.TrimPrefix(level.String(), "TRUST_LEVEL_")
}

func nativeFormat(source string) format {
	return func(e event) (*message, error) {
		subject := attribute{"subject", e.GetId()}
		if e.GetAfter() == noLevel {
			return &message{attributes: e.attributes(source, "quorate.device.removed", subject)}, nil
		}
		reason := ""
		if e.GetReason() != quoratev1.TrustReason_TRUST_REASON_UNSPECIFIED {
			reason = strings.ToLower(strings.TrimPrefix(e.GetReason().String(), "TRUST_REASON_"))
		}
		data, err := json.Marshal(struct {
			Device   string `json:"device"`
			Adapter  string `json:"adapter"`
			Revision uint64 `json:"revision"`
			Before   string `json:"before,omitempty"`
			Level    string `json:"level"`
			Reason   string `json:"reason,omitempty"`
			Resync   bool   `json:"resync,omitempty"`
		}{e.GetId(), e.GetAdapter(), e.GetRevision(), levelName(e.GetBefore()), levelName(e.GetAfter()), reason, e.resync})
		return &message{e.attributes(source, "quorate.device.level", subject), data}, err
	}
}
