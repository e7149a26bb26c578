package gateway

import (
	"slices"
	"strings"
	"time"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/space"
	quoratev1 "quorate/proto/quorate/v1"
)

// deliveryTime is what a value is taken to need from its sampling at a source to here: the longest
// publishing interval that package source asks for.
const deliveryTime = 100 * time.Millisecond

// overflowBit says that a queue has lost values (Part 4 §7.39.1), which is nothing to a Read.
const overflowBit ua.StatusCode = 1 << 7

// isBad reports whether the severity of a status is Bad (Part 4 §7.39).
func isBad(c ua.StatusCode) bool { return severity(c) >= 2 }

// severity is 0 for Good, 1 for Uncertain, and more for Bad.
func severity(c ua.StatusCode) uint32 { return uint32(c) >> 30 }

// whileMissing returns what is shown of a tag whose source gives no value. f may be nil.
func whileMissing(f *feeder, why ua.StatusCode, last *ua.DataValue) *ua.DataValue {
	dv := ua.DataValue{Status: why}
	if f != nil && f.link.settings.GetWhenLost() == "lastUsable" && last != nil && !isBad(last.Status) {
		dv = *last
		dv.Status = ua.StatusUncertainLastUsableValue
	}
	dv.ServerTimestamp, dv.ServerPicoseconds = time.Now(), 0
	dv.UpdateMask()
	return &dv
}

// lowered returns a value whose status is no better than to.
func lowered(dv *ua.DataValue, to ua.StatusCode) *ua.DataValue {
	if severity(to) <= severity(dv.Status) {
		return dv
	}
	c := *dv
	if c.Status = to | dv.Status&0xffff; isBad(to) {
		c.Value = nil // A bad status has no value (Part 4 §7.11).
	}
	c.UpdateMask()
	return &c
}

// deviceStatuses are what the trust in a device allows its tags, from the best to the worst
// (docs/opcua.md).
var deviceStatuses = []ua.StatusCode{
	ua.StatusOK, ua.StatusUncertain, ua.StatusUncertainNoCommunicationLastUsableValue,
	ua.StatusBadWaitingForInitialData, ua.StatusBadNoCommunication,
}

// rankOf returns a device's place in deviceStatuses. One that is not registered has not been assessed.
func rankOf(d *quoratev1.Device) uint8 {
	switch {
	case d.GetLevel() == quoratev1.TrustLevel_TRUST_LEVEL_COMPLETE:
		return 0
	case d.GetLevel() == quoratev1.TrustLevel_TRUST_LEVEL_PARTIAL:
		return 1
	case d.GetLevel() == quoratev1.TrustLevel_TRUST_LEVEL_POOR:
		return 2
	case d == nil || d.GetReason() == quoratev1.TrustReason_TRUST_REASON_UNASSESSED:
		return 3
	}
	return 4
}

// trust says which tags devices lower, at one moment. It is never changed.
type trust struct {
	layout   *layout
	ranks    []uint8             // of the devices of all sources, in the order of the topology
	nodes    map[space.Key]uint8 // those that are not 0
	prefixes map[space.Key]uint8 // likewise, by the beginning of a string identifier
	lengths  []int               // of the prefixes
}

// of returns the best status that an attribute may have.
func (t *trust) of(node space.Key, attribute ua.AttributeID) ua.StatusCode {
	if attribute != ua.AttributeIDValue {
		return ua.StatusOK
	}
	rank := t.nodes[node]
	if text, ok := node.Text(); ok {
		for _, n := range t.lengths {
			if n <= len(text) {
				rank = max(rank, t.prefixes[space.StringKey(node.Namespace(), text[:n])])
			}
		}
	}
	return deviceStatuses[rank]
}

// trusted returns the trust under the present settings, also before follow has seen them.
func (v *values) trusted() *trust {
	if t := v.trust.Load(); t.layout == v.g.current.Load() {
		return t
	}
	return v.reviewTrust()
}

// reviewTrust looks at the devices, and returns the same trust as before if nothing has changed.
func (v *values) reviewTrust() *trust {
	v.trusting.Lock()
	defer v.trusting.Unlock()
	t := &trust{layout: v.g.current.Load()}
	for _, l := range t.layout.links {
		for _, d := range l.settings.GetDevices() {
			var device *quoratev1.Device
			if find := v.g.cfg.Device; find != nil {
				device = find(d.GetDevice())
			}
			t.ranks = append(t.ranks, rankOf(device))
		}
	}
	if was := v.trust.Load(); was.layout == t.layout && slices.Equal(was.ranks, t.ranks) {
		return was
	}
	t.nodes, t.prefixes = map[space.Key]uint8{}, map[space.Key]uint8{}
	ranks := t.ranks
	for _, l := range t.layout.links {
		for i, d := range l.settings.GetDevices() {
			if ranks[i] == 0 {
				continue
			}
			if node, err := v.g.nodeID(l, d.GetNodes()); err == nil { // Else there is no such tag yet.
				t.add(space.KeyOf(node), ranks[i])
			}
		}
		ranks = ranks[len(l.settings.GetDevices()):]
	}
	v.trust.Store(t)
	return t
}

func (t *trust) add(node space.Key, rank uint8) {
	text, _ := node.Text()
	prefix, all := strings.CutSuffix(text, "*")
	if !all {
		t.nodes[node] = max(t.nodes[node], rank)
		return
	}
	node = space.StringKey(node.Namespace(), prefix)
	if t.prefixes[node] = max(t.prefixes[node], rank); !slices.Contains(t.lengths, len(prefix)) {
		t.lengths = append(t.lengths, len(prefix))
	}
}

// monitored returns the tag that has what a Read asks for, or nil.
func (v *values) monitored(node *ua.ReadValueID) *tag {
	if node.AttributeID != ua.AttributeIDValue || node.DataEncoding != nil && node.DataEncoding.Name != "" {
		return nil
	}
	v.mu.RLock()
	defer v.mu.RUnlock()
	return v.tags[tagKey{node: space.KeyOf(node.NodeID), attribute: node.AttributeID}]
}

// cached returns a monitored value that is at most maxAge milliseconds old, or nil (Part 4 §5.11.2).
// A value that has not changed is as old as the source's last word, and its sampling and delivery.
func (g *Gateway) cached(node *ua.ReadValueID, maxAge float64) *ua.DataValue {
	if !(maxAge > 0) {
		return nil
	}
	t := g.values.monitored(node)
	if t == nil {
		return nil
	}
	t.mu.Lock()
	dv, f, s, missing := t.shown, t.feeder, t.current, t.missing
	var interval time.Duration
	if s != nil {
		interval = s.interval
	}
	t.mu.Unlock()
	if dv == nil || s == nil || missing != ua.StatusOK || isBad(dv.Status) || !f.link.Status().Connected {
		return nil
	}
	silence := min(time.Since(f.began)-time.Duration(f.heard.Load()), f.timeout())
	if float64(silence+interval+deliveryTime)/float64(time.Millisecond) > maxAge {
		return nil
	}
	return partOf(dv, node.IndexRange)
}

// qualified returns what a client gets for a value that was read at a source, or could not be.
func (g *Gateway) qualified(node *ua.ReadValueID, dv *ua.DataValue) *ua.DataValue {
	if dv.Status == ua.StatusBadNoCommunication {
		if t := g.values.monitored(node); t != nil {
			t.mu.Lock()
			f, last := t.feeder, t.last
			t.mu.Unlock()
			if f != nil && !f.link.Status().Connected {
				dv = partOf(whileMissing(f, dv.Status, last), node.IndexRange)
			}
		}
	}
	return lowered(dv, g.values.trusted().of(space.KeyOf(node.NodeID), node.AttributeID))
}

// partOf returns a monitored value as a Read with an index range gives it.
func partOf(dv *ua.DataValue, indexRange string) *ua.DataValue {
	if indexRange == "" && dv.Status&overflowBit == 0 || isBad(dv.Status) {
		return dv
	}
	c := *dv
	c.Status &^= overflowBit
	if indexRange != "" {
		part, ok := space.ParseRange(indexRange)
		status := ua.StatusBadIndexRangeInvalid
		if ok && dv.Value == nil {
			status = ua.StatusBadIndexRangeNoData
		} else if ok {
			c.Value, status = part.Slice(dv.Value)
		}
		if status != ua.StatusOK {
			c.Value, c.Status = nil, status
		}
	}
	c.UpdateMask()
	return &c
}
