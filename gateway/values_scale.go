package gateway

import (
	"math"
	"slices"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/gateway/source"
	"quorate/opcua/space"
)

// scale is what dead-bands need to know of a variable (Part 4 §7.22.2, Part 8 §7.2). What is not
// known allows all, and filters nothing.
type scale struct {
	connection uint64  // by which it was found; 0 if it has to be
	span       float64 // of the EURange
	noNumber   bool
	noRange    bool
}

func (s scale) allows(deadband ua.DeadbandType) ua.StatusCode {
	switch {
	case deadband != ua.DeadbandTypeNone && s.noNumber:
		return ua.StatusBadFilterNotAllowed
	case deadband == ua.DeadbandTypePercent && s.noRange:
		return ua.StatusBadMonitoredItemFilterUnsupported
	}
	return ua.StatusOK
}

// rescale has the tag's scale found anew, if it has one.
func (t *tag) rescale() {
	t.values.mu.Lock()
	defer t.values.mu.Unlock()
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.scale.connection != 0 {
		t.scale.connection = 0
		t.review()
	}
}

var euRangePath = &ua.RelativePath{Elements: []*ua.RelativePathElement{{
	ReferenceTypeID: space.HasProperty.NodeID(), IncludeSubtypes: true, TargetName: &ua.QualifiedName{Name: "EURange"},
}}}

// findScales asks the source for the data types and ranges of tags.
func (f *feeder) findScales(all []*tag, connection uint64) {
	for tags := range slices.Chunk(all, f.link.Limits().Translate) {
		paths, reads := make([]*ua.BrowsePath, len(tags)), make([]*ua.ReadValueID, len(tags), 2*len(tags))
		for i, t := range tags {
			paths[i] = &ua.BrowsePath{StartingNode: t.key.node.NodeID(), RelativePath: euRangePath}
			reads[i] = &ua.ReadValueID{NodeID: paths[i].StartingNode, AttributeID: ua.AttributeIDDataType}
		}
		found, err := source.Call[*ua.TranslateBrowsePathsToNodeIDsResponse](f.ctx, f.link.Source, &ua.TranslateBrowsePathsToNodeIDsRequest{BrowsePaths: paths})
		if source.StatusOf(err) == ua.StatusBadNoCommunication {
			return // They are found when it is back.
		}
		ranges := make([]int, len(tags)) // Their places in reads; 0 is none.
		for i := 0; err == nil && i < min(len(tags), len(found.Results)); i++ {
			if r := found.Results[i]; r != nil && len(r.Targets) > 0 && r.Targets[0].TargetID != nil {
				ranges[i], reads = len(reads), append(reads, &ua.ReadValueID{NodeID: r.Targets[0].TargetID.NodeID, AttributeID: ua.AttributeIDValue})
			}
		}
		read := f.link.Read(f.ctx, 0, reads)
		for i, t := range tags {
			if read[i].Status == ua.StatusBadNoCommunication {
				return
			}
			s := scale{connection: connection, noNumber: isNoNumber(read[i].Value), noRange: true}
			if ranges[i] > 0 {
				s.span, s.noRange = spanOf(read[ranges[i]].Value)
			}
			t.mu.Lock()
			t.scale = s
			t.mu.Unlock()
		}
	}
}

// isNoNumber reports whether a data type is one of the standard's that are no numbers. Of others a
// dead-band filters those values that are.
func isNoNumber(dataType *ua.Variant) bool {
	if dataType == nil {
		return false
	}
	node, _ := dataType.Value().(*ua.NodeID)
	key := space.KeyOf(node)
	n, _ := key.Numeric()
	return key.Namespace() == 0 && (n == id.Boolean || n >= id.String && n <= id.DataValue)
}

func spanOf(v *ua.Variant) (span float64, none bool) {
	if v == nil {
		return 0, true
	}
	if x, ok := v.Value().(*ua.ExtensionObject); ok && x != nil {
		if r, ok := x.Value.(*ua.Range); ok && r.High-r.Low >= 0 && !math.IsInf(r.High-r.Low, 0) {
			return r.High - r.Low, false
		}
	}
	return 0, true
}
