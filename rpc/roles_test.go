package rpc

import (
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"

	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
)

// methods returns every method of the services of quorate.v1.
func methods(t *testing.T) []protoreflect.MethodDescriptor {
	t.Helper()
	var all []protoreflect.MethodDescriptor
	protoregistry.GlobalFiles.RangeFilesByPackage("quorate.v1", func(file protoreflect.FileDescriptor) bool {
		for i := range file.Services().Len() {
			for j := range file.Services().Get(i).Methods().Len() {
				all = append(all, file.Services().Get(i).Methods().Get(j))
			}
		}
		return true
	})
	if len(all) < 17 {
		t.Fatalf("only %d methods: the services are not linked", len(all))
	}
	return all
}

func newMessage(t *testing.T, d protoreflect.MessageDescriptor) proto.Message {
	t.Helper()
	messageType, err := protoregistry.GlobalTypes.FindMessageByName(d.FullName())
	if err != nil {
		t.Fatal(err)
	}
	return messageType.New().Interface()
}

func TestEveryMethodIsServedAndHasARole(t *testing.T) {
	h := serve(t, Config{Node: &scripted{}})
	offered := h.grpc.GetServiceInfo()
	for _, m := range methods(t) {
		if _, ok := offered[string(m.Parent().FullName())]; !ok {
			t.Errorf("service %s has no row in services.go", m.Parent().FullName())
		}
		r := rules[fullName(m)]
		if r.role == pki.RoleNone {
			t.Errorf("%s has no role", m.FullName())
		}
		// What has a request id changes something.
		if m.Input().Fields().ByName("request_id") != nil && !r.audited {
			t.Errorf("%s has a request id and is not audited", m.FullName())
		}
	}
}

// withAccess is a method with another access option than its proto file gives it; nil means none.
type withAccess struct {
	protoreflect.MethodDescriptor
	access *quoratev1.Access
}

func (m withAccess) Options() protoreflect.ProtoMessage {
	options := &descriptorpb.MethodOptions{}
	if m.access != nil {
		proto.SetExtension(options, quoratev1.E_Access, m.access)
	}
	return options
}

func TestAWrongAccessOptionStopsNew(t *testing.T) {
	const viewer = quoratev1.Role_ROLE_VIEWER
	const unary, stream = quoratev1.EventService_ListEvents_FullMethodName, quoratev1.EventService_WatchEvents_FullMethodName
	right := rules
	defer func() { rules = right }()
	for name, test := range map[string]struct {
		method string
		access *quoratev1.Access
		want   string
	}{
		"no option":              {unary, nil, "has no role"},
		"no role":                {unary, &quoratev1.Access{Audited: true}, "has no role"},
		"an unknown role":        {unary, &quoratev1.Access{Role: 9}, "has no role"},
		"a stream without kind":  {stream, &quoratev1.Access{Role: viewer}, "is bounded like one of another kind"},
		"a call of kind watch":   {unary, &quoratev1.Access{Role: viewer, Kind: kindWatch}, "is bounded like one of another kind"},
		"a stream with an audit": {stream, &quoratev1.Access{Role: viewer, Kind: kindWatch, Audited: true}, "streams"},
	} {
		all := methodsOf(services)
		i := slices.IndexFunc(all, func(m protoreflect.MethodDescriptor) bool { return fullName(m) == test.method })
		all[i] = withAccess{all[i], test.access}
		rules = rulesOf(all)
		s, err := New(Config{Node: &scripted{}})
		if err == nil {
			err = s.Shutdown(t.Context())
		}
		if err == nil || !strings.Contains(err.Error(), test.method+" "+test.want) {
			t.Errorf("%s: %v, want %q", name, err, test.want)
		}
	}
}

func TestCheckRulesFindsWhatIsMissing(t *testing.T) {
	h := serve(t, Config{Node: &scripted{}})
	services := h.grpc.GetServiceInfo()
	services["other.v1.New"] = grpc.ServiceInfo{Methods: []grpc.MethodInfo{{Name: "Do"}}}
	if err := checkRules(rules, services); err == nil || !strings.Contains(err.Error(), "/other.v1.New/Do") {
		t.Errorf("a method without a rule: %v", err)
	}
	delete(services, "other.v1.New")
	delete(services, "grpc.health.v1.Health")
	if err := checkRules(rules, services); err == nil || !strings.Contains(err.Error(), "grpc.health.v1.Health") {
		t.Errorf("a rule without a method: %v", err)
	}
}

func TestEveryMethodHasARESTForm(t *testing.T) {
	h := serve(t, Config{Node: &scripted{}})
	var document struct {
		Paths map[string]map[string]struct {
			OperationID string `json:"operationId"`
		}
	}
	if err := json.Unmarshal(openAPI, &document); err != nil {
		t.Fatal(err)
	}
	found := make(map[string]bool)
	parameter := regexp.MustCompile(`\{[^}]*\}`)
	client, base := h.httpClient(t, nil)
	for path, operations := range document.Paths {
		for verb, operation := range operations {
			found[operation.OperationID] = true
			// A body that is no JSON gets as far as the method's own handler and no further.
			url := base + parameter.ReplaceAllString(path, "1")
			if verb == "get" {
				url += "?nonsense=1"
			}
			request, err := http.NewRequestWithContext(testContext(t), strings.ToUpper(verb), url, strings.NewReader("{"))
			if err != nil {
				t.Fatal(err)
			}
			response, err := client.Do(request)
			if err != nil {
				t.Fatal(err)
			}
			response.Body.Close()
			if response.StatusCode == http.StatusNotFound || response.StatusCode == http.StatusNotImplemented || response.StatusCode == http.StatusMethodNotAllowed {
				t.Errorf("%s %s: status %d, it is not routed", verb, path, response.StatusCode)
			}
		}
	}
	for _, m := range methods(t) {
		// HTTP has no form for a stream on which both sides speak, and GET /files/ for the bytes of a file.
		if id := fmt.Sprintf("%s_%s", m.Parent().Name(), m.Name()); found[id] == (m.IsStreamingClient() || id == "FileService_ReadFile") {
			t.Errorf("%s has a rule in proto/rest.yaml: %v", m.FullName(), found[id])
		}
	}
}
