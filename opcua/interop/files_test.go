package interop

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"os"
	"path/filepath"
	"testing"

	"quorate/devgroup"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

// fetched is what the client says of a file.
type fetched struct {
	NodeID, Type, SHA256, End, Writing, Origin string
	Size, Position, Open                       int
	Stale                                      bool
}

// TestFileIsRead has node-opcua read a file from a member, whose origin is a directory.
func TestFileIsRead(t *testing.T) {
	t.Parallel()
	requireClient(t)
	ctx, cancel := context.WithTimeout(t.Context(), scenarioLimit)
	defer cancel()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	storage, image := t.TempDir(), make([]byte, 1<<20+12_345)
	rand.Read(image)
	must(os.WriteFile(filepath.Join(storage, "plc 1.bin"), image, 0o600))
	binary, err := devgroup.Built()
	must(err)
	var log devgroup.Output
	g, err := devgroup.Serve(ctx, devgroup.Options{Binary: binary, Data: t.TempDir(), BasePort: testkit.Ports(t), Log: &log}, 1, func(string) map[string]any {
		return map[string]any{"origins": map[string]any{"directories": []string{storage}}}
	})
	if err != nil {
		t.Fatalf("%v\n%s", err, log.String())
	}
	t.Cleanup(func() {
		if err := g.Stop(); err != nil || t.Failed() {
			t.Errorf("%v; the member said:\n%s", err, log.String())
		}
	})
	m := g.Members[0]
	conn, err := devgroup.Dial(m)
	must(err)
	defer conn.Close()
	_, err = quoratev1.NewTopologyServiceClient(conn).PublishTopology(ctx, &quoratev1.PublishTopologyRequest{RequestId: "files", ExpectedGeneration: new(uint64(0)), Topology: &quoratev1.Topology{
		Sets: []*quoratev1.RedundantSet{{Id: "line-a", Mode: "NONE", Servers: []*quoratev1.RedundantServer{{
			Member: m.ID, Role: "Primary", ApplicationUri: "urn:quorate:demo:m1", EndpointUrl: m.OPCUA, HealthUrl: "http://" + m.HTTP + "/healthz",
		}}}},
		Origins: []*quoratev1.Origin{{
			Id: "plant", Type: "local", Place: "/firmware", Role: "viewer", Members: []string{m.ID}, Local: &quoratev1.LocalOrigin{Path: storage},
		}},
		Subtrees: []*quoratev1.Subtree{{Path: "/firmware", Opcua: true}},
	}})
	must(err)
	testkit.Eventually(t, "the member serves the origin", func() bool {
		_, err := quoratev1.NewFileServiceClient(conn).StatFile(ctx, &quoratev1.StatFileRequest{Path: "/firmware/plc 1.bin"})
		return err == nil
	})

	got := run[fetched](t, "file", map[string]any{"endpoint": m.OPCUA, "directory": "firmware", "name": "plc 1.bin"})
	sum := sha256.Sum256(image)
	want := fetched{
		NodeID: "ns=2;s=files/firmware/plc 1.bin", Type: "ns=0;i=11575", SHA256: hex.EncodeToString(sum[:]), End: hex.EncodeToString(image[len(image)-4:]),
		Writing: "BadNotWritable", Origin: "plant", Size: len(image), Position: len(image), Open: 1,
	}
	if got != want {
		t.Fatalf("the client saw\n%+v, want\n%+v", got, want)
	}
	checkPart(t, filesPart, `| what was done by FileType (OPC 10000-20) | node-opcua |
|---|---|
| a file is found by browsing, and its properties and methods by their names | ✓ |
| Open, Read to the end, GetPosition, SetPosition and Close, on a file of over 1 MiB | ✓ |
| Open for writing: BadNotWritable | ✓ |
`)
}
