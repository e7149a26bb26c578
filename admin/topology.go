package admin

import (
	"context"
	"fmt"
	"net/url"
	"slices"

	"google.golang.org/protobuf/proto"

	quoratev1 "quorate/proto/quorate/v1"
)

// topologyPath is where the topology is edited, below root.
const topologyPath = "topology"

// topologySection lists the sets and leads to the editor (topology_editor.go), which has one set in a form (topology_form.go) or the whole
// document as YAML.
var topologySection = section{
	title: "Topology", path: topologyPath,
	screens: []screen{{pattern: topologyPath, params: []string{findParam, skipParam}, title: func(arguments) string { return "Topology" }, read: readTopology}},
	changes: []change{
		editorChange(topologyPath+"/add", newSetForm),
		editorChange(topologyPath+"/yaml", func(_ arguments, t *quoratev1.Topology) (url.Values, error) { return documentForm(t) }),
		editorChange(topologyPath+"/set/{set}", func(a arguments, t *quoratev1.Topology) (url.Values, error) { return setForm(t, a["set"]) }),
		{pattern: topologyPath + "/set/{set}/remove", params: []string{"set"}, method: publishMethod, plan: planRemoval, make: makeRemoval},
	},
}

const publishMethod = quoratev1.TopologyService_PublishTopology_FullMethodName

// topologyScreen is the current topology in brief.
type topologyScreen struct {
	Generation *quoratev1.Generation
	// Sets are a page of its sets; Long is nil where they are few.
	Sets []*quoratev1.RedundantSet
	Long *listed
	// Free are the members that are in no set.
	Free []string
	Edit bool
}

func readTopology(ctx context.Context, r *reader) ([]part, error) {
	o, err := r.overview(ctx, "", 0)
	if err != nil {
		return nil, err
	}
	v := topologyScreen{Generation: o.GetGeneration(), Edit: r.may(publishMethod)}
	if v.Sets, v.Long, err = setListing(o, r, topologyPath, listedSets).page(r, o.GetGeneration().GetTopology().GetSets()); err != nil {
		return nil, err
	}
	for _, m := range o.GetMembers() {
		if m.GetSet() == "" {
			v.Free = append(v.Free, m.GetId())
		}
	}
	return []part{{template: "topology.head", data: v}, {template: "listing.search", data: v.Long}, {template: "topology.sets", data: v}}, nil
}

// topologyAt returns the topology of a generation; that of generation 0 is empty.
func topologyAt(ctx context.Context, r *reader, generation uint64) (*quoratev1.Topology, error) {
	if generation == 0 {
		return &quoratev1.Topology{}, nil
	}
	answer, err := quoratev1.NewTopologyServiceClient(r.conn).GetTopology(ctx, &quoratev1.GetTopologyRequest{Generation: generation})
	return answer.GetGeneration().GetTopology(), err
}

// withoutSet returns a topology that lacks one set.
func withoutSet(t *quoratev1.Topology, id string) (*quoratev1.Topology, error) {
	if findSet(t, id) == nil {
		return nil, notFound("set", "the topology has no set "+id)
	}
	draft := proto.CloneOf(t)
	draft.Sets = slices.DeleteFunc(draft.Sets, func(set *quoratev1.RedundantSet) bool { return set.GetId() == id })
	return draft, nil
}

// removalView is what removing a set brings.
type removalView struct {
	Set      *quoratev1.RedundantSet
	Draft    draftView
	Document string
}

func planRemoval(ctx context.Context, r *reader) (plan, error) {
	id := r.arguments["set"]
	o, err := r.overview(ctx, "", 0)
	if err != nil {
		return plan{}, err
	}
	current := o.GetGeneration()
	draft, err := withoutSet(current.GetTopology(), id)
	if err != nil {
		return plan{}, err
	}
	v := removalView{Set: findSet(current.GetTopology(), id)}
	if v.Draft, err = planDraft(ctx, r, draft, current.GetNumber()); err != nil {
		return plan{}, err
	}
	if v.Document, err = documentOf(draft); err != nil {
		return plan{}, err
	}
	return plan{
		Title: "Remove set " + id, Outages: v.Draft.Outages, Template: "topology.removal", Data: v, Wide: true, Danger: true, Back: root + topologyPath,
		Button: fmt.Sprintf("Publish generation %d", v.Draft.Next), Based: current.GetNumber(), Command: publishCommand(current.GetNumber()),
		Ask: fmt.Sprintf("Set %s is removed: its clients will have no Healthy server.", id),
	}, nil
}

func makeRemoval(ctx context.Context, r *reader, o order) (done, error) {
	based, err := topologyAt(ctx, r, o.based)
	if err != nil {
		return done{}, err
	}
	draft, err := withoutSet(based, r.arguments["set"])
	if err != nil {
		return done{}, err
	}
	return publishEdited(ctx, r, o, draft, "")
}

// publishCommand publishes the file that the template "topology.file" shows.
func publishCommand(based uint64) string {
	return commandLine("topology", "publish", "-f", "topology.yaml", "--expect", fmt.Sprint(based))
}

// publishEdited publishes a draft, and leads to the set that was edited, or else to the list of all.
func publishEdited(ctx context.Context, r *reader, o order, draft *quoratev1.Topology, set string) (done, error) {
	if err := r.replanDraft(ctx, o, draft); err != nil {
		return done{}, err
	}
	answer, err := quoratev1.NewTopologyServiceClient(r.conn).PublishTopology(ctx, &quoratev1.PublishTopologyRequest{
		RequestId: o.id, ExpectedGeneration: &o.based, Topology: draft,
	})
	if err != nil {
		return done{}, err
	}
	made := published(answer.GetGeneration(), answer.GetHeader(), set)
	if set == "" {
		made.back = root + topologyPath
	}
	return made, nil
}
