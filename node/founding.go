package node

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"quorate/fsm"
	"quorate/mutant"
	logv1 "quorate/proto/quorate/log/v1"
)

// InitGroup founds a group of these voters, of which this member is one, and returns its id. All must run with empty data directories; the others hear of it from
// this one. To repeat it with the same voters changes nothing.
func (n *Node) InitGroup(ctx context.Context, voters []BootstrapMember) (string, error) {
	const op = "init group"
	if err := n.usable(op); err != nil {
		return "", err
	}
	if err := checkVoters(voters, n.cfg.ID); err != nil {
		return "", &Error{Op: op, Kind: Invalid, Err: fmt.Errorf("the list%w", err)}
	}
	if err := n.found(ctx, voters); err != nil {
		return "", &Error{Op: op, Kind: NotReady, Err: err}
	}
	id, _ := n.group()
	if !slices.EqualFunc(n.identity.get().GetFounders(), sortedVoters(voters), func(f *logv1.Founder, v BootstrapMember) bool {
		return f.GetMember() == v.ID && f.GetRaftAddress() == v.RaftAddress
	}) {
		return "", &Error{Op: op, Kind: Invalid, Err: fmt.Errorf("%s is in a group already: others join it by `quorate member add`", n.cfg.ID)}
	}
	return id, nil
}

// checkVoters says what is wrong with a first list of voters, in words that follow the list's name.
func checkVoters(voters []BootstrapMember, self string) error {
	seen := map[string]bool{}
	for i, m := range voters {
		if m.ID == "" || m.RaftAddress == "" {
			return fmt.Errorf("[%d]: id and address must be given", i)
		}
		if seen[m.ID] || seen["@"+m.RaftAddress] {
			return fmt.Errorf("[%d]: id or address given twice", i)
		}
		seen[m.ID], seen["@"+m.RaftAddress] = true, true
	}
	if !seen[self] {
		return fmt.Errorf(" doesn't name this member, %s", self)
	}
	return nil
}

func sortedVoters(voters []BootstrapMember) []BootstrapMember {
	return slices.SortedFunc(slices.Values(voters), func(a, b BootstrapMember) int { return cmp.Compare(a.ID, b.ID) })
}

// found makes an empty member a founder: of a group that names its disk, or of a new one of these voters if all are empty. The error says what it waits for.
func (n *Node) found(ctx context.Context, voters []BootstrapMember) error {
	n.founding <- struct{}{}
	defer func() { <-n.founding }()
	if !n.isEmpty() {
		return nil
	}
	if founders := n.foundersWithMe(); founders != nil {
		return n.bootstrap(founders)
	}
	if len(voters) == 0 || n.dataState() == dataLost {
		return errors.New(n.waitsForData())
	}
	// Two equal rounds show a moment at which all were empty.
	first, err := n.askFounders(ctx, voters)
	if err != nil {
		return err
	}
	second, err := n.askFounders(ctx, voters)
	if err != nil {
		return err
	}
	if groupIDOf(first) != groupIDOf(second) {
		return errors.New("a member's data directory was changed meanwhile")
	}
	if err := n.bootstrap(first); err != nil {
		return err
	}
	// The others find themselves among the founders in this greeting, or in the next.
	n.greetAll()
	return nil
}

// foundersWithMe returns the founders of a group that was founded with this very disk, nil if none is known.
func (n *Node) foundersWithMe() []*logv1.Founder {
	id := n.identity.get()
	if len(id.GetFounders()) > 0 {
		return id.GetFounders()
	}
	for _, m := range n.met() {
		for _, f := range m.hello.GetFounders() {
			// One that is known to have had entries runs on a copy from before the founding.
			if f.GetMember() == n.cfg.ID && (f.GetDisk() == id.GetDisk() && m.hello.GetYourPosition() == nil || mutant.Amnesia) {
				return m.hello.GetFounders()
			}
		}
	}
	return nil
}

// askFounders asks all voters, and fails unless each answers that it is empty.
func (n *Node) askFounders(ctx context.Context, voters []BootstrapMember) ([]*logv1.Founder, error) {
	ctx, cancel := context.WithTimeout(ctx, n.cfg.Timing.RPC)
	defer cancel()
	// One that has a group settles it, and nobody else is waited for.
	var hasGroup atomic.Pointer[error]
	founders, errs := make([]*logv1.Founder, len(voters)), make([]error, len(voters))
	var asking sync.WaitGroup
	for i, v := range sortedVoters(voters) {
		asking.Go(func() {
			hello, err := n.hello(v.ID), error(nil)
			if v.ID != n.cfg.ID {
				hello, err = n.cfg.Transport.Handshake(ctx, v.ID, v.RaftAddress)
			}
			switch {
			case err != nil:
				errs[i] = fmt.Errorf("a group is founded when all its members answer, and %s at %s doesn't: %w", v.ID, v.RaftAddress, err)
			case hello == nil:
				errs[i] = fmt.Errorf("%s is of a version that can't say whether it has a group: upgrade it", v.ID)
			case hello.GetDataState() != dataEmpty || len(hello.GetFounders()) > 0:
				errs[i] = fmt.Errorf("others of the list have a group already, which %s joins by `quorate member add %[1]s %s`", n.cfg.ID, n.address())
				hasGroup.Store(&errs[i])
				cancel()
			}
			founders[i] = &logv1.Founder{Member: v.ID, RaftAddress: v.RaftAddress, Disk: hello.GetDisk(), CommandVersion: hello.GetCommandVersion()}
		})
	}
	asking.Wait()
	if err := hasGroup.Load(); err != nil {
		return nil, *err
	}
	return founders, cmp.Or(errs...)
}

// groupIDOf makes the id of a group from the random ids of its first disks, so that all founders come to the same. A group that some founder holds back at an older
// command version gets its id when that ends, like one that is upgraded.
func groupIDOf(founders []*logv1.Founder) string {
	var all []byte
	for _, f := range founders {
		if f.GetCommandVersion() < fsm.GroupVersion {
			return ""
		}
		all = fmt.Appendf(all, "%q%q", f.GetMember(), f.GetDisk())
	}
	sum := sha256.Sum256(all)
	return hex.EncodeToString(sum[:idBytes])
}

// bootstrap writes the first configuration. Every founder writes the same one.
func (n *Node) bootstrap(founders []*logv1.Founder) error {
	if err := n.identity.update(func(id *logv1.Identity) {
		id.Group, id.Founders, id.Address = groupIDOf(founders), founders, n.address()
	}); err != nil {
		return err
	}
	var first raft.Configuration
	for _, f := range founders {
		first.Servers = append(first.Servers, raft.Server{Suffrage: raft.Voter, ID: raft.ServerID(f.GetMember()), Address: raft.ServerAddress(f.GetRaftAddress())})
	}
	if err := n.raft.BootstrapCluster(first).Error(); err != nil {
		return fmt.Errorf("bootstrap: %w", err)
	}
	n.logger.Info("the group is founded", "group", n.identity.get().GetGroup())
	return nil
}

// setGroupID is the leader's duty to bring the id into the log: that of the founders, or a new one once all members of an older group are upgraded.
func (n *Node) setGroupID(ctx context.Context) {
	state := n.machine.latest.Load().state
	if state.GroupID() != "" {
		return
	}
	id := n.identity.get().GetGroup()
	cmd := &logv1.Command{Body: &logv1.Command_SetGroupId{SetGroupId: &logv1.SetGroupID{Id: cmp.Or(id, NewGroupID()), AtFounding: id != ""}}}
	if state.Admit(cmd).Verdict == fsm.Accepted {
		n.own(ctx, cmd)
	}
}
