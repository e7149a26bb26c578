package endpoint

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"
	"google.golang.org/protobuf/types/known/durationpb"

	"quorate/gateway"
	"quorate/opcua/channel"
	"quorate/opcua/nodeset"
	"quorate/opcua/server"
	"quorate/opcua/session"
	"quorate/opcua/space"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

// front is an endpoint with a gateway, and a client of it. It keeps the table of namespaces in
// place of the group.
type front struct {
	t       *testing.T
	gateway *gateway.Gateway
	url     string
	client  *session.Session
	start   time.Time

	mu    sync.Mutex
	set   *quoratev1.RedundantSet
	table []*quoratev1.Namespace
}

func newFront(t *testing.T, change ...func(*gateway.Config)) *front {
	f := &front{t: t, start: time.Now()}
	cfg := gateway.Config{
		Member: "m1", Logger: quiet, Indexes: f.indexes,
		Session: func(*quoratev1.Source) (session.Options, error) { return session.Options{Policy: session.None}, nil },
	}
	for _, c := range change {
		c(&cfg)
	}
	f.gateway = gateway.New(cfg)
	t.Cleanup(f.gateway.Close)
	_, client := serve(t, listen(t), "m1", newGroup(t, "m1"), &fitness{}, func(c *Config) { c.Gateway = f.gateway })
	f.url = client.Endpoint
	var err error
	if f.client, err = session.Open(t.Context(), f.url, client.Options); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(f.client.Close)
	return f
}

func (f *front) indexes(_ context.Context, set, source string, uris []string) (indexes []uint16, _ error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, uri := range uris {
		i := slices.IndexFunc(f.table, func(n *quoratev1.Namespace) bool { return n.GetUri() == uri })
		if i < 0 {
			i = len(f.table)
			f.table = append(f.table, &quoratev1.Namespace{
				Index: uint32(i + gateway.FirstIndex), Uri: uri, Uses: []*quoratev1.NamespaceUse{{Set: set, Source: source, Uri: uri}},
			})
		}
		indexes = append(indexes, uint16(i+gateway.FirstIndex))
	}
	f.gateway.Apply(f.set, f.table)
	return indexes, nil
}

// add gives the set one more source, waits until it is reached, and returns a namespace's index.
func (f *front) add(name, url, namespace string, timeout time.Duration, show ...*quoratev1.ShownNode) (index uint16) {
	f.mu.Lock()
	f.set = &quoratev1.RedundantSet{Id: "line", Sources: append(slices.Clone(f.set.GetSources()),
		&quoratev1.Source{Id: name, Urls: []string{url}, Timeout: durationpb.New(timeout), Show: show})}
	f.gateway.Apply(f.set, f.table)
	f.mu.Unlock()
	testkit.Eventually(f.t, "the source is reached", func() bool {
		uris := f.read(standard(id.Server_NamespaceArray).NodeID(), ua.AttributeIDValue).Value.Value().([]string)
		index = uint16(slices.Index(uris, namespace))
		return slices.Contains(uris, namespace) && f.read(ua.NewStringNodeID(index, "none"), ua.AttributeIDValue).Status == ua.StatusBadNodeIDUnknown
	})
	return index
}

func askFront[R ua.Response](f *front, request ua.Request) R {
	f.t.Helper()
	response, err := session.Call[R](within(f.t), f.client, request)
	if err != nil {
		f.t.Fatalf("%T: %v", request, err)
	}
	return response
}

func (f *front) read(node *ua.NodeID, attr ua.AttributeID) *ua.DataValue {
	f.t.Helper()
	return askFront[*ua.ReadResponse](f, &ua.ReadRequest{NodesToRead: []*ua.ReadValueID{{NodeID: node, AttributeID: attr, DataEncoding: &ua.QualifiedName{}}}}).Results[0]
}

func (f *front) firstPages(most uint32, direction ua.BrowseDirection, nodes ...*ua.NodeID) []*ua.BrowseResult {
	f.t.Helper()
	request := &ua.BrowseRequest{View: &ua.ViewDescription{ViewID: ua.NewTwoByteNodeID(0)}, RequestedMaxReferencesPerNode: most}
	for _, node := range nodes {
		request.NodesToBrowse = append(request.NodesToBrowse, &ua.BrowseDescription{
			NodeID: node, BrowseDirection: direction, ReferenceTypeID: ua.NewNumericNodeID(0, id.HierarchicalReferences), IncludeSubtypes: true,
			ResultMask: uint32(ua.BrowseResultMaskBrowseName),
		})
	}
	return askFront[*ua.BrowseResponse](f, request).Results
}

// rest returns the names on a page and on all after it, and the status of the last.
func (f *front) rest(page *ua.BrowseResult) (names []string, _ ua.StatusCode) {
	f.t.Helper()
	for {
		for _, r := range page.References {
			names = append(names, r.BrowseName.Name)
		}
		if len(page.ContinuationPoint) == 0 {
			return names, page.StatusCode
		}
		page = askFront[*ua.BrowseNextResponse](f, &ua.BrowseNextRequest{ContinuationPoints: [][]byte{page.ContinuationPoint}}).Results[0]
	}
}

// names browses the hierarchy in pages of two.
func (f *front) names(node *ua.NodeID, direction ua.BrowseDirection) ([]string, ua.StatusCode) {
	f.t.Helper()
	return f.rest(f.firstPages(2, direction, node)[0])
}

// follow returns the node that a path leads to, or the status. A nil name goes up to Objects.
func (f *front) follow(start *ua.NodeID, names ...*ua.QualifiedName) any {
	f.t.Helper()
	path := &ua.RelativePath{}
	for _, name := range names {
		e := &ua.RelativePathElement{ReferenceTypeID: ua.NewNumericNodeID(0, id.References), IncludeSubtypes: true, TargetName: name}
		if name == nil {
			e.IsInverse, e.TargetName = true, &ua.QualifiedName{Name: "Objects"}
		}
		path.Elements = append(path.Elements, e)
	}
	result := askFront[*ua.TranslateBrowsePathsToNodeIDsResponse](f, &ua.TranslateBrowsePathsToNodeIDsRequest{
		BrowsePaths: []*ua.BrowsePath{{StartingNode: start, RelativePath: path}},
	}).Results[0]
	if len(result.Targets) != 1 {
		return result.StatusCode
	}
	return space.KeyOf(result.Targets[0].TargetID.NodeID)
}

const shelvesURI = "urn:shelves"

// shelves is a source with one continuation point, and the folders S0 to S4 in its Objects.
type shelves struct {
	t     *testing.T
	url   string
	table *space.Table
	stop  func()
	busy  sync.Mutex // who holds it keeps the source from browsing Objects
}

// endless is a folder of shelves that has ever more references.
var endless = stateKey("endless")

func (s *shelves) Node(k space.Key) (*space.Node, bool) {
	return &space.Node{Key: k, Class: ua.NodeClassObject}, k == endless
}

func (s *shelves) References(k space.Key, _ space.Cursor, most int) ([]space.Reference, space.Cursor) {
	if k == standard(id.ObjectsFolder) {
		s.busy.Lock()
		defer s.busy.Unlock()
	}
	if k != endless {
		return nil, ""
	}
	return slices.Repeat([]space.Reference{{Type: space.Organizes, Forward: true, Target: stateKey("S0")}}, most), "more"
}

func newShelves(t *testing.T, each, page int) *shelves {
	s := &shelves{t: t, table: space.NewTable()}
	base, err := nodeset.New(nodeset.Options{})
	if err != nil {
		t.Fatal(err)
	}
	uris := []string{space.NamespaceUA, "urn:shelves:server", shelvesURI}
	sp, err := space.New(uris, s.table, base, s)
	if err != nil {
		t.Fatal(err)
	}
	s.edit(func(b *builder) {
		b.standard = base
		b.constant(id.Server_NamespaceArray, uris)
		b.constant(id.Server_ServerStatus_State, int32(ua.ServerStateRunning))
		for i := range 5 {
			shelf := fmt.Sprint("S", i)
			b.object(standard(id.ObjectsFolder), space.Organizes, stateKey(shelf), shelf, id.FolderType)
			for j := range each {
				b.object(stateKey(shelf), space.Organizes, stateKey(fmt.Sprint(shelf, ".", j)), fmt.Sprint(j), id.FolderType)
			}
		}
	})
	srv, err := server.New(server.Config{
		ApplicationURI: uris[1], Space: sp, Limits: server.Limits{MaxContinuationPoints: 1, MaxReferencesPerNode: page, MaxOperations: 4},
		Offers: []channel.SecurityOffer{{PolicyURI: ua.SecurityPolicyURINone, Mode: ua.MessageSecurityModeNone}},
	})
	if err != nil {
		t.Fatal(err)
	}
	l := listen(t)
	var serving sync.WaitGroup
	serving.Go(func() { _ = srv.Serve(l) })
	s.url, s.stop = "opc.tcp://"+l.Addr().String(), sync.OnceFunc(func() {
		_ = srv.Shutdown(context.Background())
		serving.Wait()
	})
	t.Cleanup(s.stop)
	return s
}

func (s *shelves) edit(change func(*builder)) {
	if err := s.table.Edit(func(e *space.Edit) error {
		b := &builder{edit: e}
		change(b)
		return b.err
	}); err != nil {
		s.t.Fatal(err)
	}
}
