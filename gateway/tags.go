package gateway

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"reflect"
	"strings"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"quorate/opcua/client"
	"quorate/opcua/space"
	peerv1 "quorate/proto/quorate/peer/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	// defaultTags is how many a page has where the request says nothing.
	defaultTags = 100
	// maxShownBytes bounds a name or a value that is shown to people.
	maxShownBytes = 256
)

// Tags returns a page of the nodes below a node, as a server shows them.
func (in *Inspector) Tags(ctx context.Context, request *quoratev1.BrowseTagsRequest) (*quoratev1.BrowseTagsResponse, error) {
	member := cmp.Or(request.GetServer(), in.cfg.Gateway.cfg.Member)
	answer, err := inspectAt(ctx, in, member, &peerv1.TagsRequest{Browse: request}, in.tags, peerv1.InspectServiceClient.Tags)
	if err != nil {
		return nil, err
	}
	return cmp.Or(answer.GetPage(), &quoratev1.BrowseTagsResponse{}), nil
}

// nodeOfRequest is nil for the empty text.
func nodeOfRequest(text string) (*ua.NodeID, error) {
	if text == "" {
		return nil, nil
	}
	node, err := client.ParseNode(text)
	if err != nil {
		return nil, status.Errorf(codes.InvalidArgument, "%.64q is no NodeId, such as ns=4;s=Tank1", text)
	}
	return node, nil
}

func (in *Inspector) tags(ctx context.Context, asked *peerv1.TagsRequest) (*peerv1.TagsResponse, error) {
	g, request := in.cfg.Gateway, asked.GetBrowse()
	node, err := nodeOfRequest(request.GetNode())
	if err != nil {
		return nil, err
	}
	if len(g.links()) == 0 {
		return nil, unreadable("it has no sources: name a server of a set that has")
	}
	children, result := g.Children(ctx, node)
	switch {
	case result == ua.StatusBadNodeIDUnknown:
		return nil, status.Errorf(codes.InvalidArgument, "no source has the node %.64q", request.GetNode())
	case result != ua.StatusOK && len(children) == 0:
		return nil, unreadable("the nodes can't be listed (%s): see how it reaches its sources", statusText(result))
	}
	children = children[min(int(request.GetOffset()), len(children)):]
	page := &quoratev1.BrowseTagsResponse{More: len(children) > int(cmp.Or(request.GetLimit(), defaultTags))}
	if page.GetMore() {
		children = children[:cmp.Or(request.GetLimit(), defaultTags)]
	}
	var variables []*quoratev1.Tag
	var reads []*ua.ReadValueID
	for _, r := range children {
		tag := &quoratev1.Tag{Node: strings.ToValidUTF8(r.NodeID.NodeID.String(), "?"), Name: nameOf(r), NodeClass: classOf(r)}
		if page.Tags = append(page.Tags, tag); r.NodeClass == ua.NodeClassVariable {
			variables = append(variables, tag)
			reads = append(reads, attributeOf(r.NodeID.NodeID, ua.AttributeIDValue), attributeOf(r.NodeID.NodeID, ua.AttributeIDDataType))
		}
	}
	values, names := g.Read(ctx, 0, reads), map[space.Key]string{}
	for i, tag := range variables {
		value := values[2*i]
		tag.Value, tag.Status = valueText(value), statusText(value.Status)
		if at := timestamppb.New(value.SourceTimestamp); !value.SourceTimestamp.IsZero() && at.IsValid() {
			tag.SourceTime = at
		}
		if dataType, ok := plainOf(values[2*i+1]).(*ua.NodeID); ok && dataType != nil {
			tag.DataType = g.typeName(ctx, dataType, names)
		}
	}
	return &peerv1.TagsResponse{Page: page}, nil
}

// typeName returns the browse name of a type, and keeps those that it had to ask for in known.
func (g *Gateway) typeName(ctx context.Context, node *ua.NodeID, known map[space.Key]string) string {
	k := space.KeyOf(node)
	if k.Namespace() == 0 {
		return standardName(node)
	}
	if known[k] == "" {
		known[k] = node.String()
		if name, ok := plainOf(g.Read(ctx, 0, []*ua.ReadValueID{attributeOf(node, ua.AttributeIDBrowseName)})[0]).(*ua.QualifiedName); ok && name != nil {
			known[k] = name.Name
		}
	}
	return clipped(known[k], maxShownBytes)
}

// standardName is the name of a node of namespace 0.
func standardName(node *ua.NodeID) string {
	if number, ok := space.KeyOf(node).Numeric(); ok {
		return id.Name(number)
	}
	return clipped(node.String(), maxShownBytes)
}

func attributeOf(node *ua.NodeID, attribute ua.AttributeID) *ua.ReadValueID {
	return &ua.ReadValueID{NodeID: node, AttributeID: attribute, DataEncoding: &ua.QualifiedName{}}
}

func plainOf(dv *ua.DataValue) any {
	if dv.Value == nil {
		return nil
	}
	return dv.Value.Value()
}

func nameOf(r *ua.ReferenceDescription) string {
	if r.BrowseName == nil {
		return ""
	}
	return clipped(r.BrowseName.Name, maxShownBytes)
}

func classOf(r *ua.ReferenceDescription) string {
	return strings.TrimPrefix(r.NodeClass.String(), "NodeClass")
}

func statusText(code ua.StatusCode) string {
	return client.ReadingOf("", &ua.DataValue{Status: code}).Status
}

// valueText writes a value as JSON does, but a text without its quotes.
func valueText(dv *ua.DataValue) string {
	// No more of an array than this can be shown, and it may have millions of elements.
	if list := reflect.ValueOf(plainOf(dv)); list.Kind() == reflect.Slice && list.Len() > maxShownBytes {
		if head, err := ua.NewVariant(list.Slice(0, maxShownBytes).Interface()); err == nil {
			dv = &ua.DataValue{Value: head}
		}
	}
	value := client.ReadingOf("", dv).Value
	text, isText := value.(string)
	if !isText && value != nil {
		raw, err := json.Marshal(value)
		if text = strings.Trim(string(raw), `"`); err != nil {
			text = fmt.Sprintf("%T", value)
		}
	}
	return clipped(text, maxShownBytes)
}
