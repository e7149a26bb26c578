package endpoint

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	gopcua "github.com/gopcua/opcua"
	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/opcua/login"
	"quorate/opcua/server"
	"quorate/opcua/space"
	"quorate/origins/driver"
	"quorate/origins/drivers/faulty"
	"quorate/testkit"
)

// fileClient is a session that looks at files. Nodes are named by their ids in the state namespace.
type fileClient struct {
	t *testing.T
	*gopcua.Client
}

// serveFiles starts an endpoint, and returns its URL and an anonymous session.
func serveFiles(t *testing.T, s *storage) (string, fileClient) {
	t.Helper()
	_, cfg := serve(t, listen(t), "m1", newGroup(t, "m1"), &fitness{}, s.configure)
	return cfg.Endpoint, visit(t, cfg.Endpoint, "")
}

// visit opens a session of a user whose password is his name, or of nobody.
func visit(t *testing.T, url, user string) fileClient {
	t.Helper()
	endpoints, err := gopcua.GetEndpoints(within(t), url)
	if err != nil {
		t.Fatal(err)
	}
	plain, kind, options := endpoints[len(endpoints)-1], ua.UserTokenTypeAnonymous, []gopcua.Option{gopcua.AutoReconnect(false), gopcua.RequestTimeout(testkit.Patience)}
	if user != "" {
		kind, options = ua.UserTokenTypeUserName, append(options, gopcua.AuthUsername(user, user))
	}
	c, err := gopcua.NewClient(url, append(options, gopcua.SecurityFromEndpoint(plain, kind))...)
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Connect(within(t)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close(context.Background()) })
	return fileClient{t, c}
}

// value returns the value of a node, or its status unless that is Good.
func (c fileClient) value(node string) any {
	c.t.Helper()
	r, err := c.Read(within(c.t), &ua.ReadRequest{NodesToRead: []*ua.ReadValueID{{NodeID: stateKey(node).NodeID(), AttributeID: ua.AttributeIDValue}}})
	if err != nil {
		c.t.Fatal(err)
	}
	if status := r.Results[0].Status; status != ua.StatusOK {
		return status
	}
	return r.Results[0].Value.Value()
}

func (c fileClient) wantValues(want map[string]any) {
	c.t.Helper()
	for node, want := range want {
		if got := c.value(node); !reflect.DeepEqual(got, want) {
			c.t.Errorf("%s is %v (%T), want %v", node, got, got, want)
		}
	}
}

// browse returns the first page of the references of a type, each as its name and the number of
// its type definition.
func (c fileClient) browse(node string, refType space.Key, direction ua.BrowseDirection) (string, ua.StatusCode) {
	c.t.Helper()
	r, err := c.Browse(within(c.t), &ua.BrowseRequest{NodesToBrowse: []*ua.BrowseDescription{{
		NodeID: stateKey(node).NodeID(), ReferenceTypeID: refType.NodeID(), BrowseDirection: direction, ResultMask: uint32(ua.BrowseResultMaskAll),
	}}})
	if err != nil {
		c.t.Fatal(err)
	}
	var names []string
	for _, ref := range r.Results[0].References {
		names = append(names, fmt.Sprintf("%s:%d", ref.BrowseName.Name, ref.TypeDefinition.NodeID.IntID()))
	}
	return strings.Join(names, " "), r.Results[0].StatusCode
}

func (c fileClient) wantEntries(node, want string, wantStatus ua.StatusCode) {
	c.t.Helper()
	if got, status := c.browse(node, space.Organizes, ua.BrowseDirectionForward); got != want || status != wantStatus {
		c.t.Errorf("%s has %q, %v; want %q, %v", node, got, status, want, wantStatus)
	}
}

// translate follows names from the folder Objects; those that begin with 0: are the standard's.
func (c fileClient) translate(names ...string) any {
	c.t.Helper()
	path := &ua.RelativePath{}
	for _, name := range names {
		target := stateName(name)
		if rest, ok := strings.CutPrefix(name, "0:"); ok {
			target = ua.QualifiedName{Name: rest}
		}
		path.Elements = append(path.Elements, &ua.RelativePathElement{ReferenceTypeID: standard(id.HierarchicalReferences).NodeID(), IncludeSubtypes: true, TargetName: &target})
	}
	var result *ua.BrowsePathResult
	request := &ua.TranslateBrowsePathsToNodeIDsRequest{BrowsePaths: []*ua.BrowsePath{{StartingNode: standard(id.ObjectsFolder).NodeID(), RelativePath: path}}}
	if err := c.Send(within(c.t), request, func(r ua.Response) error {
		result = r.(*ua.TranslateBrowsePathsToNodeIDsResponse).Results[0]
		return nil
	}); err != nil {
		c.t.Fatal(err)
	}
	if result.StatusCode != ua.StatusOK {
		return result.StatusCode
	}
	return result.Targets[0].TargetID.NodeID.String()
}

func (s *storage) put(paths ...string) {
	for _, path := range paths {
		s.plant.Put(path, []byte(path), longAgo)
	}
}

func TestOnlyTheNamedSubtreesAreSeen(t *testing.T) {
	s := newStorage(t, "/hall/recipes", "/firmware", "/missing/deep")
	s.put("hall/recipes/a.xml", "hall/recipes/old/Size", "hall/recipes/Thumbs.db", "hall/recipes/é", "hall/recipes2/b", "hall/c", "firmware/d", "other/e")
	_, c := serveFiles(t, s)
	c.wantEntries("files", "firmware:13353 hall:61", ua.StatusOK)
	c.wantEntries("files/hall", "recipes:13353", ua.StatusOK)
	c.wantEntries("files/hall/recipes", "a.xml:11575 old:13353 é:11575", ua.StatusOK)
	for node, want := range map[string]string{"files/hall": "Files:61", "files/hall/recipes/a.xml": "recipes:13353"} {
		if got, _ := c.browse(node, space.Organizes, ua.BrowseDirectionInverse); got != want {
			t.Errorf("%s is in %q", node, got)
		}
	}
	if got, _ := c.browse("files/firmware/d", space.HasComponent, ua.BrowseDirectionForward); got != "Open:0 Close:0 Read:0 Write:0 GetPosition:0 SetPosition:0" {
		t.Errorf("a file has the methods %q", got)
	}
	const a = "files/hall/recipes/a.xml//"
	c.wantValues(map[string]any{
		a + "Size": uint64(18), a + "Writable": false, a + "UserWritable": false, a + "OpenCount": uint16(0), a + "LastModifiedTime": longAgo,
		a + "MaxByteStringLength": uint32(maxReadBytes), a + "Stale": false, a + "Age": 0.0, a + "Origin": "plant", a + "Sha256": "",
		"files/hall/recipes/old/Size//Size": uint64(21), a + "Colour": ua.StatusBadNodeIDUnknown, a: ua.StatusBadNodeIDUnknown,
	})
	for _, path := range []string{
		"/other/e", "/hall/c", "/hall/recipes2/b", "/hall/recipes/../c", "/hall/recipes/old/../a.xml", `/hall/recipes/..\c`, `/hall/recipes/old\Size`,
		"/hall/recipes/./a.xml", "/hall/recipes/a.xml/", "//hall/recipes/a.xml", "/hall/recipes/e\u0301", "/hall/recipes/a.xml\x00", "/hall/recipes/NUL", "/missing", "/",
	} {
		c.wantValues(map[string]any{"files" + path + "//Size": ua.StatusBadNodeIDUnknown})
		c.wantEntries("files"+path, "", ua.StatusBadNodeIDUnknown)
		if _, status := c.call(path, id.FileType_Open, byte(modeRead)); status != ua.StatusBadNodeIDUnknown {
			t.Errorf("opening %q: %v", path, status)
		}
	}
	for path, want := range map[string]any{
		"hall recipes a.xml 0:Size": "ns=2;s=" + a + "Size", "firmware d Stale": "ns=2;s=files/firmware/d//Stale", "firmware d 0:Open": "i=11580",
		"hall c": ua.StatusBadNoMatch, "hall recipes .. c": ua.StatusBadNoMatch, "hall/recipes": ua.StatusBadNoMatch, "firmware 0:d": ua.StatusBadNoMatch,
	} {
		if got := c.translate(strings.Fields("Quorate Files " + path)...); got != want {
			t.Errorf("%s leads to %v, want %v", path, got, want)
		}
	}
}

func TestDirectoriesAreBrowsedByPages(t *testing.T) {
	s := newStorage(t, "/")
	var want []string
	for _, name := range named("f", 2500) {
		s.put("many/" + name)
		want = append(want, "ns=2;s=files/many/"+name)
	}
	s.put("alike/AB", "alike/Ab", "alike/ab", "alike/c")
	_, c := serveFiles(t, s)
	entries := func(path string, size uint32) ([]string, int) {
		all, n := pages(t, c.Client, fileKey(path), size)
		return slices.DeleteFunc(all, func(node string) bool { return strings.HasPrefix(node, "i=") || strings.Contains(node, propertyMark) }), n
	}
	if got, n := entries("/many", 0); !slices.Equal(got, want) || n != 3 {
		t.Errorf("%d entries in %d pages", len(got), n)
	}
	for _, size := range []uint32{1, 2} {
		if got, _ := entries("/alike", size); len(got) != 4 || len(slices.Compact(slices.Sorted(slices.Values(got)))) != 4 {
			t.Errorf("by pages of %d: %q", size, got)
		}
	}
	if got, _ := c.browse("files/many", space.HasProperty, ua.BrowseDirectionForward); got != "SilentOrigins:68" {
		t.Errorf("a directory has the properties %q", got)
	}
}

func TestFilesAreSeenByTheRoleOfTheSession(t *testing.T) {
	s := newStorage(t, "/vault")
	s.vault.Put("key", []byte("hush"), longAgo)
	g := guard(t, s.configure, func(c *Config) { c.AllowNone, c.AllowAnonymous = true, true })
	if err := login.Add(g.list, server.RoleNames(), login.User{Name: "lovelace", Role: "operator"}, []byte("lovelace")); err != nil {
		t.Fatal(err)
	}
	operator, nobody := visit(t, g.url, "lovelace"), visit(t, g.url, "")
	operator.wantEntries("files", "vault:13353", ua.StatusOK)
	handle := operator.open("/vault/key")
	if got, status := operator.read("/vault/key", handle, 10); string(got) != "hush" {
		t.Errorf("the operator reads %q, %v", got, status)
	}
	// It is cached now, and open.
	nobody.wantEntries("files", "", ua.StatusOK)
	nobody.wantEntries("files/vault", "", ua.StatusBadNodeIDUnknown)
	nobody.wantValues(map[string]any{"files/vault/key//Size": ua.StatusBadNodeIDUnknown})
	nobody.wantCall(ua.StatusBadNodeIDUnknown, "/vault/key", id.FileType_Open, byte(modeRead))
	nobody.wantCall(ua.StatusBadInvalidArgument, "/vault/key", id.FileType_Read, handle, int32(10))
	if got := nobody.translate("Quorate", "Files", "vault", "key"); got != ua.StatusBadNoMatch {
		t.Errorf("the path leads to %v", got)
	}
	if role := roleOfUser(server.Identity{OnlyRead: true}); role != 0 {
		t.Errorf("the probes of members read as %v", role)
	}
}

func TestWhatIsNotKnownIsNotCalledAbsent(t *testing.T) {
	s := newStorage(t, "/vault", "/recipes")
	s.put("recipes/a")
	s.vault.Put("b", nil, longAgo)
	s.plant.SetFault(faulty.Down)
	g := guard(t, s.configure, func(c *Config) { c.AllowNone = true })
	if err := login.Add(g.list, server.RoleNames(), login.User{Name: "lovelace", Role: "administrator"}, []byte("lovelace")); err != nil {
		t.Fatal(err)
	}
	_ = s.Check(within(t), "plant") // An unhealthy origin is tried once, and not in rounds.
	c := visit(t, g.url, "lovelace")
	c.wantEntries("files", "recipes:13353 vault:13353", ua.StatusOK)
	c.wantEntries("files/recipes", "", ua.StatusBadNoCommunication)
	c.wantEntries("files/vault", "b:11575", ua.StatusUncertainNotAllNodesAvailable)
	c.wantValues(map[string]any{
		"files/recipes/a//Size": ua.StatusBadNoCommunication, "files/vault/a//Size": ua.StatusBadNoCommunication, "files/vault//SilentOrigins": []string{"plant"},
	})
	if got := c.translate("Quorate", "Files", "recipes", "a"); got != ua.StatusBadNoCommunication {
		t.Errorf("the path leads to %v", got)
	}
}

func FuzzFileKey(f *testing.F) {
	for _, seed := range []string{"files/a/b", "files/a//Size", "files/a///b", "files/../a", `files/a\b`, "files/e\u0301", "files/", "filesa"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		path, property, ok := parseFileKey(stateKey(text))
		if !ok {
			return
		}
		again := fileKey(path)
		if property != "" {
			again = propertyKey(path, property)
		}
		if again != stateKey(text) || !(&fileBranch{}).Owns(again) || driver.CheckPath(path[1:]) != nil {
			t.Errorf("%q is taken for %q of %q", text, property, path)
		}
	})
}
