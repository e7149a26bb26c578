package fsm

import (
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	quoratev1 "quorate/proto/quorate/v1"
)

// checkAdapterSettings returns a copy of the settings, or what is wrong with them.
func checkAdapterSettings(s *quoratev1.AdapterSettings) (*quoratev1.AdapterSettings, *Refusal) {
	for _, u := range []struct{ field, url string }{{"health_url", s.GetHealthUrl()}, {"audit_url", s.GetAuditUrl()}} {
		// The text isn't quoted: a URL of the wrong form may hold a password.
		if u.url != "" && !validHealthURL(u.url) {
			return nil, invalid(ReasonInvalidAdapter, "settings."+u.field, "it must be http://HOST[:PORT][/PATH] or the same with https, without a user")
		}
	}
	limits, r := checkHeartbeatLimits("settings.heartbeat_limits", s.GetHeartbeatLimits())
	if r != nil {
		return nil, r
	}
	kept := &quoratev1.AdapterSettings{HealthUrl: s.GetHealthUrl(), AuditUrl: s.GetAuditUrl(), HeartbeatLimits: limits, Ncmp: s.GetNcmp()}
	if len(s.GetClasses()) > MaxDeviceClasses {
		return nil, invalid(ReasonInvalidAdapter, "settings.classes", "%d are more than the %d allowed", len(s.GetClasses()), MaxDeviceClasses)
	}
	for i, class := range s.GetClasses() {
		field := fmt.Sprintf("settings.classes[%d]", i)
		if !validID(class.GetName()) || slices.ContainsFunc(kept.Classes, func(c *quoratev1.DeviceClass) bool { return c.GetName() == class.GetName() }) {
			return nil, invalid(ReasonInvalidAdapter, field+".name", "%s is given twice, or is not %s", quote(class.GetName()), idForm)
		}
		if limits, r = checkHeartbeatLimits(field+".heartbeat_limits", class.GetHeartbeatLimits()); r != nil {
			return nil, r
		}
		kept.Classes = append(kept.Classes, &quoratev1.DeviceClass{Name: class.GetName(), HeartbeatLimits: limits})
	}
	switch window := s.GetStormWindow().AsDuration(); {
	case s.GetStormPercent() == 0 && s.GetStormWindow() == nil:
	case s.GetStormPercent() < 1 || s.GetStormPercent() > 99:
		return nil, invalid(ReasonInvalidAdapter, "settings.storm_percent", "with a storm_window it must be 1 to 99")
	case window < MinStormWindow || window > MaxStormWindow:
		return nil, invalid(ReasonInvalidAdapter, "settings.storm_window", "with a storm_percent it must be %v to %v", MinStormWindow, MaxStormWindow)
	default:
		kept.StormPercent, kept.StormWindow = s.GetStormPercent(), durationpb.New(window)
	}
	return kept, nil
}

// checkHeartbeatLimits returns a copy in which the last limit is written out.
func checkHeartbeatLimits(field string, l *quoratev1.HeartbeatLimits) (*quoratev1.HeartbeatLimits, *Refusal) {
	kept := &quoratev1.HeartbeatLimits{Partial: l.GetPartial(), Poor: l.GetPoor(), None: l.GetNone()}
	if kept.None == nil {
		kept.None = durationpb.New(DefaultHeartbeatLimit)
	}
	var before time.Duration
	for _, step := range []struct {
		name  string
		limit **durationpb.Duration
	}{{"partial", &kept.Partial}, {"poor", &kept.Poor}, {"none", &kept.None}} {
		if *step.limit == nil {
			continue
		}
		limit := (*step.limit).AsDuration()
		if limit < MinHeartbeatLimit || limit > MaxHeartbeatLimit || limit <= before {
			return nil, invalid(ReasonInvalidAdapter, field+"."+step.name, "%v must be %v to %v, and partial, poor and none must ascend", limit, MinHeartbeatLimit, MaxHeartbeatLimit)
		}
		*step.limit, before = durationpb.New(limit), limit
	}
	return kept, nil
}

// heartbeatLimits are those of a device's class, or else its adapter's.
func (of *adapter) heartbeatLimits(d *device) *quoratev1.HeartbeatLimits {
	settings := of.Adapter.GetSettings()
	for _, class := range settings.GetClasses() {
		if class.GetName() == d.properties.class() {
			return class.GetHeartbeatLimits()
		}
	}
	return settings.GetHeartbeatLimits()
}
