package devgroup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	quoratev1 "quorate/proto/quorate/v1"
)

// Serve starts a group with no topology, each member by `quorate serve`, and returns once all are
// ready and known to the group. Unlike Options.Set, settings can differ by member and hold lists of
// objects, such as origins.secrets: it returns top-level keys of a member's configuration, which
// replace those of a dev member. Member ID has its data in Data/ID.
func Serve(ctx context.Context, o Options, members int, settings func(member string) map[string]any) (*Group, error) {
	g := &Group{options: o, restarted: make(map[string]*exec.Cmd)}
	if err := g.serve(ctx, members, raftPorts, settings); err != nil {
		return nil, errors.Join(err, g.Stop())
	}
	return g, nil
}

// raftPorts is the offset of the ports at which members listen for each other.
const raftPorts = 30

func (o Options) address(offset, i int) string {
	return net.JoinHostPort("127.0.0.1", strconv.Itoa(o.BasePort+offset+i))
}

// serve starts members that reach each other at the ports from the offset advertised.
func (g *Group) serve(ctx context.Context, members, advertised int, settings func(string) map[string]any) error {
	o := g.options
	var bootstrap []map[string]string
	for i := 1; i <= members; i++ {
		id := fmt.Sprintf("m%d", i)
		bootstrap = append(bootstrap, map[string]string{"member": id, "raft": o.address(advertised, i)})
		g.Members = append(g.Members, Member{ID: id, GRPC: o.address(0, i), HTTP: o.address(10, i), OPCUA: "opc.tcp://" + o.address(20, i)})
	}
	if err := os.MkdirAll(o.Data, 0o700); err != nil {
		return err
	}
	for i, m := range g.Members {
		config := map[string]any{
			"member": m.ID, "site": "demo", "dataDir": filepath.Join(o.Data, m.ID), "dev": true, "bootstrap": bootstrap,
			"raft":  map[string]any{"address": o.address(raftPorts, i+1), "advertise": o.address(advertised, i+1)},
			"grpc":  map[string]any{"address": m.GRPC},
			"http":  map[string]any{"address": m.HTTP},
			"opcua": map[string]any{"address": strings.TrimPrefix(m.OPCUA, "opc.tcp://")},
		}
		maps.Copy(config, settings(m.ID))
		document, err := json.Marshal(config) // JSON is YAML too.
		if err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(o.Data, m.ID+".yaml"), document, 0o600); err != nil {
			return err
		}
		if err := g.Restart(m.ID); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, StartLimit)
	defer cancel()
	for _, m := range g.Members {
		if err := g.Ready(ctx, m.ID); err != nil {
			return err
		}
	}
	return g.announced(ctx)
}

// announced waits until all members have said who they are: only then does the group know what all
// of them can do.
func (g *Group) announced(ctx context.Context) error {
	conn, err := DialTLS(g.Members[0], g.options.TLS)
	if err != nil {
		return err
	}
	defer conn.Close()
	return waitUntil(ctx, "all members are known", func() bool {
		list, err := quoratev1.NewMemberServiceClient(conn).ListMembers(ctx, &quoratev1.ListMembersRequest{})
		silent := slices.ContainsFunc(list.GetMembers(), func(m *quoratev1.Member) bool { return m.GetGrpcAddress() == "" })
		return err == nil && !silent && len(list.GetMembers()) == len(g.Members)
	})
}
