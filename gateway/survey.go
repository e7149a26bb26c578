package gateway

import (
	"cmp"
	"context"
	"fmt"
	"hash/crc32"
	"log/slog"
	"math"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"quorate/clock"
	"quorate/gateway/source"
	"quorate/opcua/space"
	"quorate/opcua/wire"
	peerv1 "quorate/proto/quorate/peer/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// Limits of a survey, which is the walk through a source by which it is compared.
const (
	MaxSurveyedNodes = 10_000
	// maxSurveyBytes bounds the NodeIds and names of one.
	maxSurveyBytes = 2 << 20
	// maxSurveys is how many run at one member at a time.
	maxSurveys = 4
	// surveyBatch is how many nodes are browsed or read at a time, so that clients get their turns.
	surveyBatch = 200
	// surveyPause lies between the two readings of each value.
	surveyPause = 500 * time.Millisecond
	// maxSurveyAnswer bounds a survey as a message.
	maxSurveyAnswer = 32 << 20
)

func (in *Inspector) survey(ctx context.Context, request *peerv1.SurveyRequest) (*peerv1.SurveyResponse, error) {
	start, err := nodeOfRequest(request.GetNode())
	if err != nil {
		return nil, err
	}
	select {
	case in.surveys <- struct{}{}:
		defer func() { <-in.surveys }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	g, settings := in.cfg.Gateway, request.GetSource()
	l := g.current.Load().link(settings.GetId())
	if l == nil || g.Set().GetId() != request.GetSet() || !proto.Equal(l.settings, settings) {
		g, l = g.trial(ctx, request.GetSet(), settings)
		defer g.Close()
	}
	before := l.Status()
	if !before.Connected {
		return nil, unreadable("%v", before.Err)
	}
	if before.Relayed {
		return nil, unreadable("it has lost its own source, and shows that of another server")
	}
	w := newWalk(g, l)
	if err := w.begin(ctx, start); err != nil {
		return nil, err
	}
	w.descend(ctx)
	w.readTypes(ctx)
	if request.GetValues() {
		w.readValues(ctx)
	}
	if after := l.Status(); ctx.Err() != nil || !after.Connected || after.Connections != before.Connections {
		return nil, unreadable("the source was lost while it was read, or is too slow for the time-out")
	}
	w.found.Url = before.URL
	return w.found, nil
}

// trial returns a gateway of its own for one source, once that is connected or has failed at each
// URL. It adds nothing to the group's table, and writes nothing to the source.
func (g *Gateway) trial(ctx context.Context, set string, settings *quoratev1.Source) (*Gateway, *link) {
	settings = proto.CloneOf(settings)
	settings.LevelTo, settings.Through, settings.Devices = nil, "", nil
	var mu sync.Mutex
	table := slices.Clone(g.current.Load().table)
	trial := New(Config{
		Member: g.cfg.Member, Session: g.cfg.Session, Logger: slog.New(slog.DiscardHandler),
		Indexes: func(_ context.Context, set, id string, uris []string) (indexes []uint16, _ error) {
			mu.Lock()
			defer mu.Unlock()
			for _, uri := range uris {
				use := &quoratev1.NamespaceUse{Set: set, Source: id, Uri: uri}
				i := slices.IndexFunc(table, func(row *quoratev1.Namespace) bool { return uriAt(row, set, id) == uri })
				if i < 0 {
					i = len(table)
					table = append(table, &quoratev1.Namespace{Index: uint32(FirstIndex + i), Uri: uri, Uses: []*quoratev1.NamespaceUse{use}})
				}
				indexes = append(indexes, uint16(min(FirstIndex+i, source.Nowhere)))
			}
			return indexes, nil
		},
	})
	changed := make(chan struct{}, 1)
	defer trial.Subscribe(func() {
		select {
		case changed <- struct{}{}:
		default:
		}
	})()
	// One URL at a time: a source would go round and round.
	urls := URLsOf(settings, g.cfg.Member)
	alone := &quoratev1.RedundantSet{Id: set, Sources: []*quoratev1.Source{settings}}
	for i := 0; i == 0 || i < len(urls) && !trial.links()[0].Status().Connected && ctx.Err() == nil; i++ {
		one := proto.CloneOf(settings)
		one.Members, one.Urls = nil, urls[i:min(i+1, len(urls))]
		alone = &quoratev1.RedundantSet{Id: set, Sources: []*quoratev1.Source{one}}
		for trial.Apply(alone, nil); trial.links()[0].Status().URL == "" && ctx.Err() == nil; {
			select {
			case <-changed:
			case <-ctx.Done():
			}
		}
	}
	mu.Lock()
	known := slices.Clone(table)
	mu.Unlock()
	trial.Apply(alone, known)
	return trial, trial.links()[0]
}

// uriAt returns the URI that a row has at a source, empty if it is none of that source's.
func uriAt(row *quoratev1.Namespace, set, id string) string {
	for _, use := range row.GetUses() {
		if use.GetSet() == set && use.GetSource() == id {
			return use.GetUri()
		}
	}
	return ""
}

// walk is a survey under way.
type walk struct {
	g     *Gateway
	l     *link
	found *peerv1.SurveyResponse
	// ids are those of found.Nodes; nil for the first.
	ids       []*ua.NodeID
	variables []int
	seen      map[space.Key]bool
	// prefixes begin the NodeIds of the source's namespaces, by the group's indexes.
	prefixes map[uint16]string
	bytes    int
}

func newWalk(g *Gateway, l *link) *walk {
	w := &walk{
		g: g, l: l, found: &peerv1.SurveyResponse{Nodes: []*peerv1.SurveyedNode{{Complete: true}}}, ids: []*ua.NodeID{nil},
		seen: map[space.Key]bool{}, prefixes: map[uint16]string{},
	}
	now := g.current.Load()
	for _, row := range now.table {
		if uri := uriAt(row, now.set.GetId(), l.settings.GetId()); uri == source.OwnNamespace(l.settings.GetId()) {
			w.prefixes[uint16(row.GetIndex())] = "ns=1;"
		} else if uri != "" {
			w.prefixes[uint16(row.GetIndex())] = "nsu=" + strings.NewReplacer("%", "%25", ";", "%3B").Replace(clipped(uri, maxErrorBytes)) + ";"
		}
	}
	return w
}

// text writes a NodeId so that it is the same whatever the indexes are.
func (w *walk) text(node *ua.NodeID) string {
	if node.Namespace() == 0 {
		return standardName(node)
	}
	_, identifier, _ := strings.Cut(node.String(), ";")
	return w.prefixes[node.Namespace()] + clipped(identifier, maxErrorBytes)
}

// begin finds the namespaces, and what stands below start, or else what the source shows.
func (w *walk) begin(ctx context.Context, start *ua.NodeID) error {
	uris, _ := plainOf(w.l.Read(ctx, 0, []*ua.ReadValueID{attributeOf(ua.NewNumericNodeID(0, id.Server_NamespaceArray), ua.AttributeIDValue)})[0]).([]string)
	for _, uri := range uris[min(2, len(uris)):min(MaxSurveyedNodes, len(uris))] { // Its own differs by machine.
		w.found.Namespaces = append(w.found.Namespaces, clipped(uri, maxShownBytes))
	}
	if start != nil {
		if w.prefixes[start.Namespace()] == "" {
			return status.Errorf(codes.InvalidArgument, "namespace %d is none of source %s", start.Namespace(), w.l.settings.GetId())
		}
		result := w.l.references(ctx, []*ua.BrowseDescription{hierarchy(start)}, 0)[0]
		if isBad(result.StatusCode) {
			return unreadable("%s can't be browsed: %s", start, statusText(result.StatusCode))
		}
		w.add(0, "", result)
		return nil
	}
	if len(w.l.settings.GetShow()) == 0 {
		w.add(0, "", w.l.references(ctx, []*ua.BrowseDescription{hierarchy(objectsKey.NodeID())}, 0)[0])
	}
	for _, shown := range w.l.settings.GetShow() {
		node, result := w.g.locate(ctx, w.l, shown)
		var r *ua.ReferenceDescription
		if node != nil {
			r, result = w.l.describe(ctx, node)
		}
		switch {
		case r != nil:
			w.add(0, strings.TrimPrefix(shown.GetAt()+"/", "/"), &ua.BrowseResult{References: []*ua.ReferenceDescription{r}})
		case result == ua.StatusBadNodeIDUnknown:
			w.found.NotFound = append(w.found.NotFound, cmp.Or(shown.GetPath(), shown.GetNode()))
		default:
			w.found.Nodes[0].Complete = false
		}
	}
	return nil
}

// add takes the children of a node that are new, as long as there is room.
func (w *walk) add(parent int, folder string, result *ua.BrowseResult) {
	whole := result.StatusCode == ua.StatusOK
	for _, r := range result.References {
		k := space.KeyOf(r.NodeID.NodeID)
		if !w.g.Owns(k) || w.seen[k] {
			continue
		}
		if len(w.ids) > MaxSurveyedNodes || w.bytes > maxSurveyBytes {
			whole = false
			break
		}
		n := &peerv1.SurveyedNode{Node: w.text(r.NodeID.NodeID), Name: folder + nameOf(r), Parent: uint32(parent), Type: classOf(r)}
		if r.TypeDefinition != nil && !space.KeyOf(r.TypeDefinition.NodeID).IsNull() {
			n.Type = clipped(w.text(r.TypeDefinition.NodeID), maxShownBytes)
		}
		if r.NodeClass == ua.NodeClassVariable {
			w.variables = append(w.variables, len(w.ids))
		}
		w.seen[k], w.bytes = true, w.bytes+len(n.GetNode())+len(n.GetName())
		w.found.Nodes, w.ids = append(w.found.Nodes, n), append(w.ids, r.NodeID.NodeID)
	}
	w.found.Nodes[parent].Complete = whole && (parent > 0 || w.found.Nodes[0].GetComplete())
}

// descend goes level by level, so that a limit leaves out what is deepest.
func (w *walk) descend(ctx context.Context) {
	for next := 1; next < len(w.ids) && len(w.ids) <= MaxSurveyedNodes && w.bytes <= maxSurveyBytes && ctx.Err() == nil; {
		var batch []*ua.BrowseDescription
		for _, node := range w.ids[next:min(next+surveyBatch, len(w.ids))] {
			batch = append(batch, hierarchy(node))
		}
		for _, result := range w.l.references(ctx, batch, 0) {
			w.add(next, "", result)
			next++
		}
	}
}

// read gives an attribute of each variable to each.
func (w *walk) read(ctx context.Context, attribute ua.AttributeID, each func(*peerv1.SurveyedNode, *ua.DataValue)) {
	for batch := range slices.Chunk(w.variables, surveyBatch) {
		var reads []*ua.ReadValueID
		for _, i := range batch {
			reads = append(reads, attributeOf(w.ids[i], attribute))
		}
		for j, dv := range w.l.Read(ctx, 0, reads) {
			each(w.found.Nodes[batch[j]], dv)
		}
	}
}

func (w *walk) readTypes(ctx context.Context) {
	w.read(ctx, ua.AttributeIDDataType, func(n *peerv1.SurveyedNode, dv *ua.DataValue) {
		if dataType, ok := plainOf(dv).(*ua.NodeID); ok && dataType != nil {
			n.Type += " of " + clipped(w.text(dataType), maxShownBytes)
		}
	})
	w.read(ctx, ua.AttributeIDValueRank, func(n *peerv1.SurveyedNode, dv *ua.DataValue) {
		const scalar = -1 // Part 3 §5.6.2
		if rank, ok := plainOf(dv).(int32); ok && rank != scalar {
			n.Type += fmt.Sprintf(", rank %d", rank)
		}
	})
}

// readValues reads twice, which tells values that move from those that stand.
func (w *walk) readValues(ctx context.Context) {
	note := func(n *peerv1.SurveyedNode, dv *ua.DataValue) { n.Values = append(n.Values, surveyedValue(dv)) }
	w.read(ctx, ua.AttributeIDValue, note)
	_ = clock.Sleep(ctx, surveyPause)
	w.read(ctx, ua.AttributeIDValue, note)
}

func surveyedValue(dv *ua.DataValue) *peerv1.SurveyedValue {
	v := &peerv1.SurveyedValue{Status: statusText(dv.Status), Text: valueText(dv)}
	if dv.Value != nil {
		raw, _ := wire.Append(nil, dv.Value) // What can't be encoded is compared by its text.
		v.Checksum = crc32.ChecksumIEEE(raw)
	}
	switch value := reflect.ValueOf(plainOf(dv)); {
	case value.CanInt():
		v.Number = new(float64(value.Int()))
	case value.CanUint():
		v.Number = new(float64(value.Uint()))
	case value.CanFloat() && !math.IsNaN(value.Float()) && !math.IsInf(value.Float(), 0):
		v.Number, v.Measured = new(value.Float()), true
	}
	return v
}
