package rpc

import (
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"quorate/node"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
)

// browse makes an HTTP request with these headers, Host among them, and returns status and body.
func browse(t *testing.T, client *http.Client, method, url, body string, headers ...string) (int, string) {
	t.Helper()
	request, err := http.NewRequestWithContext(testContext(t), method, url, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	for i := 0; i < len(headers); i += 2 {
		request.Header.Set(headers[i], headers[i+1])
	}
	if host := request.Header.Get("Host"); host != "" {
		request.Host = host
	}
	response, err := client.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return response.StatusCode, string(text)
}

// firstTopology is the body of a publish that a group of openNode takes once.
const firstTopology = `{"requestId":"r1","expectedGeneration":0,"topology":{"sets":[{"id":"a","mode":"WARM","servers":[{"member":"m1","role":"Primary",
"applicationUri":"urn:demo:m1","endpointUrl":"opc.tcp://127.0.0.1:1","healthUrl":"http://127.0.0.1:2/healthz"}]}]}}`

func TestDevAnswersToLoopbackNamesAlone(t *testing.T) {
	t.Parallel()
	n := openNode(t, node.Limits{})
	h := serve(t, Config{Node: n})
	client, base := h.httpClient(t, nil)
	// After DNS rebinding the browser takes the member for the page's own server.
	code, text := browse(t, client, "POST", base+"/v1/topology:publish", firstTopology,
		"Host", "rebound.example:7201", "Origin", "http://rebound.example:7201", "Sec-Fetch-Site", "same-origin")
	if g := n.Local().State.CurrentGeneration(); code != http.StatusForbidden || g != nil {
		t.Fatalf("a foreign page got %d, and published generation %d as %v", code, g.GetNumber(), g.GetActor())
	}
	if !strings.Contains(text, "rebound.example:7201") || !strings.Contains(text, "localhost") {
		t.Errorf("the answer doesn't say why, or what helps: %s", text)
	}
	for _, host := range []string{"localhost", "LOCALHOST:80", "127.0.0.1", "127.0.0.2:7201", "[::1]", "[::1]:7201"} {
		if code, text := browse(t, client, "GET", base+"/v1/topology", "", "Host", host); code != http.StatusOK {
			t.Errorf("%s: %d %s", host, code, text)
		}
	}
}

func TestDevGRPCAnswersToLoopbackNamesAlone(t *testing.T) {
	h := serve(t, Config{Node: &scripted{ready: func() error { return nil }}})
	dial := func(authority string) *grpc.ClientConn {
		conn, err := grpc.NewClient("passthrough:///"+h.grpcAddress, grpc.WithAuthority(authority),
			grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		return conn
	}
	foreign, ctx := dial("rebound.example:7101"), testContext(t)
	_, err := quoratev1.NewServingServiceClient(foreign).GetRight(ctx, &quoratev1.GetRightRequest{})
	assertRefused(t, err, codes.PermissionDenied, ReasonPermissionDenied, "")
	watch, err := healthpb.NewHealthClient(foreign).Watch(ctx, &healthpb.HealthCheckRequest{})
	if err == nil {
		_, err = watch.Recv()
	}
	assertRefused(t, err, codes.PermissionDenied, ReasonPermissionDenied, "")
	if _, err := quoratev1.NewServingServiceClient(dial("localhost:7101")).GetRight(ctx, &quoratev1.GetRightRequest{}); err != nil {
		t.Error(err)
	}
}

func TestDevAddsMembersOnLoopbackAlone(t *testing.T) {
	// The node has no way to call anybody: a request that got as far would panic.
	members, ctx := quoratev1.NewMemberServiceClient(serve(t, Config{Node: &scripted{}}).dial(t, nil)), testContext(t)
	for _, address := range []string{"192.0.2.1:7301", "m3.example:7301", "0.0.0.0:7301"} {
		_, err := members.AddLearner(ctx, &quoratev1.AddLearnerRequest{Id: "m3", RaftAddress: address})
		assertRefused(t, err, codes.InvalidArgument, ReasonInvalidArgument, "raft_address")
		_, err = members.ReplaceMember(ctx, &quoratev1.ReplaceMemberRequest{Id: "m3", RaftAddress: address})
		assertRefused(t, err, codes.InvalidArgument, ReasonInvalidArgument, "raft_address")
		_, err = members.InitGroup(ctx, &quoratev1.InitGroupRequest{Voters: []*quoratev1.InitGroupRequest_Voter{{Id: "m3", RaftAddress: address}}})
		assertRefused(t, err, codes.InvalidArgument, ReasonInvalidArgument, "voters[0].raft_address")
	}
}

func TestOtherSitesChangeNothing(t *testing.T) {
	t.Parallel()
	n, site := openNode(t, node.Limits{}), newSite(t)
	const form, oldBrowser = "application/x-www-form-urlencoded", "Mozilla/5.0 (Windows NT 10.0; Trident/7.0; rv:11.0) like Gecko"
	for _, c := range []struct{ member, person *pki.Credentials }{{}, {site.member, site.administrator}} {
		h := serve(t, Config{Node: n, Credentials: c.member})
		client, base := h.httpClient(t, c.person)
		for _, from := range [][]string{
			{"Sec-Fetch-Site", "cross-site"}, {"Sec-Fetch-Site", "same-site", "Origin", "http://127.0.0.1:1"},
			{"Origin", "https://elsewhere.example"}, {"Origin", "null"}, {"User-Agent", oldBrowser, "Accept", "text/html, */*"},
		} {
			for _, kind := range []string{"application/json", "text/plain", form, "multipart/form-data; boundary=x"} {
				code, text := browse(t, client, "POST", base+"/v1/topology:publish", firstTopology, append(from, "Content-Type", kind)...)
				if code != http.StatusForbidden || n.Local().State.CurrentGeneration() != nil {
					t.Fatalf("%s, %v, %s: %d %s", base, from, kind, code, text)
				}
			}
		}
		if c.member != nil {
			// Programs send such bodies too, and with certificates a member may have any name.
			if code, text := browse(t, client, "POST", base+"/v1/topology:publish", firstTopology, "Content-Type", form, "Host", "m1.example"); code != http.StatusOK {
				t.Errorf("as curl -d does it: %d %s", code, text)
			}
		}
	}
}

// Any page can have a browser GET what it likes.
func TestNoGetChangesAnything(t *testing.T) {
	var document struct {
		Paths map[string]map[string]struct{ OperationID string }
	}
	if err := json.Unmarshal(openAPI, &document); err != nil {
		t.Fatal(err)
	}
	changes := 0
	for path, operations := range document.Paths {
		for verb, operation := range operations {
			r := rules["/quorate.v1."+strings.Replace(operation.OperationID, "_", "/", 1)]
			if r.audited {
				changes++
			}
			if r.audited && verb == "get" {
				t.Errorf("GET %s is a change", path)
			}
		}
	}
	if changes == 0 {
		t.Error("no change was found at all")
	}
}
