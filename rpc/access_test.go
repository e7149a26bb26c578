package rpc

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"quorate/node"
	"quorate/pki"
)

// accessDir has one file for each service, SERVICE.txt, with a line "METHOD ROLE audited|unaudited"
// for each method, and the word "proxy" after it if that role may call it too. The files are never
// generated: they are the second opinion on the options in the proto files.
const accessDir = "testdata/access"

// access is what accessDir expects of a method.
type access struct {
	method  protoreflect.MethodDescriptor
	role    pki.Role
	audited bool
	proxy   bool
}

// expectedAccess reads accessDir, and fails the test unless it covers every method that is offered.
func expectedAccess(t *testing.T, offered map[string]grpc.ServiceInfo) []access {
	t.Helper()
	files, err := filepath.Glob(accessDir + "/*.txt")
	if err != nil {
		t.Fatal(err)
	}
	var all []access
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		service := strings.TrimSuffix(filepath.Base(file), ".txt")
		for line := range strings.Lines(string(text)) {
			words := strings.Fields(line)
			if len(words) == 0 || strings.HasPrefix(words[0], "#") {
				continue
			}
			proxy := len(words) == 4 && words[3] == "proxy"
			if len(words) != 3 && !proxy || words[2] != "audited" && words[2] != "unaudited" {
				t.Fatalf("%s: %q is not METHOD ROLE audited|unaudited [proxy]", file, line)
			}
			method, unknown := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(service + "." + words[0]))
			role, err := pki.ParseRole(words[1])
			if err := errors.Join(unknown, err); err != nil {
				t.Fatalf("%s: %q: %v", file, line, err)
			}
			all = append(all, access{method.(protoreflect.MethodDescriptor), role, words[2] == "audited", proxy})
		}
	}
	for service, info := range offered {
		for _, method := range info.Methods {
			if !slices.ContainsFunc(all, func(a access) bool { return fullName(a.method) == "/"+service+"/"+method.Name }) {
				t.Errorf("%s/%s.txt needs a line: %s ROLE audited|unaudited", accessDir, service, method.Name)
			}
		}
	}
	return all
}

// TestRoles calls every method with every role, and compares who is denied and what is audited with
// accessDir. An empty request is enough: authorization comes before validation, and the audit
// records refused calls too.
func TestRoles(t *testing.T) {
	t.Parallel()
	people := newSite(t)
	h := serve(t, Config{Node: openNode(t, node.Limits{}), Credentials: people.member})
	expected := expectedAccess(t, h.grpc.GetServiceInfo())
	for _, caller := range []struct {
		name        string
		credentials *pki.Credentials
		role        pki.Role
	}{
		{"member", people.member, pki.RoleViewer},
		{"proxy", people.proxy, pki.RoleProxy},
		{"viewer", people.viewer, pki.RoleViewer},
		{"operator", people.operator, pki.RoleOperator},
		{"administrator", people.administrator, pki.RoleAdministrator},
	} {
		t.Run(caller.name, func(t *testing.T) {
			conn := h.dial(t, caller.credentials)
			for _, want := range expected {
				name, allowed := fullName(want.method), caller.role >= want.role || caller.role == pki.RoleProxy && want.proxy
				earlier := len(h.audited())
				err := callEmpty(t, conn, want.method)
				if denied := status.Code(err) == codes.PermissionDenied; denied == allowed {
					t.Errorf("%s takes the role %s: denied %v, want %v (%v)", name, want.role, denied, !allowed, err)
				}
				if got := May(caller.role, name); got != allowed {
					t.Errorf("%s takes the role %s: May is %v", name, want.role, got)
				}
				switch records := h.audited()[earlier:]; {
				case want.audited && (len(records) != 1 || records[0].Method != name || records[0].Code != status.Code(err)):
					t.Errorf("%s is audited: got the records %v, want one with code %v", name, records, status.Code(err))
				case !want.audited && len(records) != 0:
					t.Errorf("%s is not audited: got the records %v", name, records)
				}
			}
		})
	}
}

// callEmpty sends an empty request and returns the error of the call or, for a stream, of its first
// message.
func callEmpty(t *testing.T, conn *grpc.ClientConn, m protoreflect.MethodDescriptor) error {
	t.Helper()
	ctx, cancel := context.WithCancel(testContext(t))
	defer cancel()
	request, response := newMessage(t, m.Input()), newMessage(t, m.Output())
	if !m.IsStreamingServer() {
		return conn.Invoke(ctx, fullName(m), request, response)
	}
	// A watch from now on may never have a message; one from the first revision has one at once.
	if from := m.Input().Fields().ByName("from_revision"); from != nil {
		request.ProtoReflect().Set(from, protoreflect.ValueOfUint64(1))
	}
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true, ClientStreams: m.IsStreamingClient()}, fullName(m))
	if err != nil {
		return err
	}
	// On io.EOF the server has ended the stream already, and RecvMsg returns its status.
	if err := stream.SendMsg(request); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if err := stream.CloseSend(); err != nil {
		return err
	}
	return stream.RecvMsg(response)
}
