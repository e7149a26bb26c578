// Package story says what happened in words, the same on the page and in the command line.
//
// It also has the filter of events, which a member applies, and the command line for a member that is too old to.
//
// Who adds a kind of event gives it its words in Tell and its set and server in placeOf; who adds a change that people make adds it to deeds.
package story

import (
	"fmt"

	quoratev1 "quorate/proto/quorate/v1"
)

// Tone is how good something is.
type Tone string

// The tones. The page has a sign and a colour of each name.
const (
	Good    Tone = "good"
	Standby Tone = "standby"
	Warn    Tone = "warn"
	Bad     Tone = "bad"
	Off     Tone = "off"
	Unknown Tone = "unknown"
)

// Line is an event, told to people.
type Line struct {
	Kind        Kind
	Set, Server string
	// Partition is the one that it is about, empty where that is none or more than one.
	Partition string
	Text      string
	Tone      Tone
	// Notes are free text that goes with it.
	Notes []string
	// By is who asked for it, empty where servers or the group did it by themselves.
	By string
}

// Sentence is what happened, and who did it.
func (v Line) Sentence() string {
	if v.By == "" {
		return v.Text
	}
	return v.Text + ", by " + v.By
}

// Tell tells an event. One that it doesn't know is told by its name alone, so that a new kind is on the list from its first day.
func Tell(e *quoratev1.Event) Line {
	v := Line{Kind: KindOf(e), Tone: Unknown, By: e.GetActor().GetName()}
	v.Text = v.Kind.Words
	switch body := e.GetBody().(type) {
	case nil:
		v.tellDeed(e.GetDeed())
	case *quoratev1.Event_TopologyPublished:
		v.tellPublished(body.TopologyPublished, e.GetDifference())
	case *quoratev1.Event_GenerationAdopted:
		v.Server, v.Text = body.GenerationAdopted.GetMember(), fmt.Sprintf("works under generation %d", body.GenerationAdopted.GetGeneration())
	case *quoratev1.Event_LeaseBegun:
		v.tellLease(body.LeaseBegun, "apply lease begun", Warn)
	case *quoratev1.Event_LeaseEnded:
		v.tellLease(body.LeaseEnded, "apply lease ended", Good)
	case *quoratev1.Event_LeaseAbandoned:
		v.tellLease(body.LeaseAbandoned, "apply lease abandoned: closed by the watchdog", Bad)
	case *quoratev1.Event_MaintenanceChanged:
		v.tellMaintenance(body.MaintenanceChanged)
	case *quoratev1.Event_MemberChanged:
		v.Server, v.Text = body.MemberChanged.GetId(), "member "+body.MemberChanged.GetChange()
	case *quoratev1.Event_RolloutChanged:
		v.tellRollout(body.RolloutChanged)
	case *quoratev1.Event_ServingAssigned:
		v.Set, v.Server, v.Text = body.ServingAssigned.GetSet(), body.ServingAssigned.GetServer(), "may advertise Healthy levels"
		if body.ServingAssigned.GetStandIn() {
			v.Text = "may stand in for the Primary"
		}
	case *quoratev1.Event_ServingReleased:
		v.Set, v.Server, v.Text = body.ServingReleased.GetSet(), body.ServingReleased.GetServer(), "gave up the right to Healthy levels"
	case *quoratev1.Event_LevelChanged:
		v.tellLevel(body.LevelChanged)
	case *quoratev1.Event_MemberSilent:
		v.tellSilence(body.MemberSilent, e.GetWallTime())
	case *quoratev1.Event_MemberBack:
		v.tellBack(body.MemberBack)
	case *quoratev1.Event_QuorumBack:
		v.tellBack(body.QuorumBack)
	case *quoratev1.Event_SourceDrifted:
		v.tellDrift(body.SourceDrifted)
	case *quoratev1.Event_AdapterChanged:
		v.tellAdapter(body.AdapterChanged)
	case *quoratev1.Event_DevicesRemoved:
		v.tellDevicesRemoved(body.DevicesRemoved)
	case *quoratev1.Event_OriginChanged:
		v.tellOrigin(body.OriginChanged)
	case *quoratev1.Event_PinChanged:
		v.tellPin(body.PinChanged)
	case *quoratev1.Event_TrustChanged:
		v.tellTrust(body.TrustChanged)
	case *quoratev1.Event_AccessChanged:
		v.tellAccess(body.AccessChanged)
	case *quoratev1.Event_AlarmRaised:
		v.tellAlarm(body.AlarmRaised)
	case *quoratev1.Event_AlarmCleared:
		v.tellAlarm(body.AlarmCleared)
	case *quoratev1.Event_AlarmDelivered:
		v.tellDelivered(body.AlarmDelivered)
	default:
		v.tellPartitions(e)
	}
	return v
}

// note adds free text, if there is any.
func (v *Line) note(text string) {
	if text != "" {
		v.Notes = append(v.Notes, text)
	}
}
