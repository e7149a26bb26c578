package node

import (
	"context"

	"google.golang.org/protobuf/proto"

	logv1 "quorate/proto/quorate/log/v1"
)

// runAnnounce keeps what is recorded of this member equal to what it says of itself.
func (n *Node) runAnnounce() {
	if n.cfg.Announce == nil {
		return
	}
	say := proto.CloneOf(n.cfg.Announce)
	say.Id = n.cfg.ID
	for {
		a := n.machine.latest.Load()
		if have, ok := a.state.Member(n.cfg.ID); ok && !announced(have, say) {
			ctx, cancel := context.WithTimeout(n.ctx, dutyTimeout)
			_, err := n.Propose(ctx, &logv1.Command{Body: &logv1.Command_AnnounceMember{AnnounceMember: say}})
			cancel()
			if err != nil {
				n.logger.Info("not announced yet", "error", err)
			}
			if !n.pause(n.ctx, dutyPause) {
				return
			}
			continue
		}
		select {
		case <-a.next:
			// Whatever is recorded is looked at rarely while commands flow.
			if !n.pause(n.ctx, dutyPause) {
				return
			}
		case <-n.ctx.Done():
			return
		}
	}
}

func announced(have *logv1.MemberRecord, say *logv1.AnnounceMember) bool {
	return have.GetAnnounced() && have.GetGrpcAddress() == say.GrpcAddress && have.GetHttpAddress() == say.HttpAddress &&
		have.GetOpcuaUrl() == say.OpcuaUrl && have.GetVersion() == say.Version && have.GetCommandVersion() == say.CommandVersion
}
