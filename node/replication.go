package node

import (
	"errors"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// Raft bounds an AppendEntries by its number of entries, so that it may hold a GiB. Here it is sent in parts, each of a size that the line to that member
// was seen to take. All that raft has read is sent before it reads more (docs/decisions/0016).

const (
	// partTime is how long a part should take: half of the shorter Timing.RPC, and twice the longest round trip that a profile is made for.
	partTime = time.Second
	// firstPartBytes is the size of a part on a line of which nothing is known; minPartBytes and maxPartBytes bound what is learnt.
	firstPartBytes = 256 << 10
	minPartBytes   = 16 << 10
	maxPartBytes   = 4 << 20
	// entryOverhead is about what an entry takes besides its data.
	entryOverhead = 80
)

func sizeOf(entries ...*raft.Log) (bytes int) {
	for _, l := range entries {
		bytes += len(l.Data) + entryOverhead
	}
	return bytes
}

// lastOf returns the index up to which a member that accepts a request has the leader's log.
func lastOf(a *raft.AppendEntriesRequest) uint64 { return a.PrevLogEntry + uint64(len(a.Entries)) }

// partOf returns a request for the entries that come after the first sent ones and fit in limit, and for at least one where there is any.
func partOf(a *raft.AppendEntriesRequest, sent, limit int) *raft.AppendEntriesRequest {
	end := sent
	for ; end < len(a.Entries); end++ {
		if limit -= sizeOf(a.Entries[end]); limit < 0 && end > sent {
			break
		}
	}
	if end-sent == len(a.Entries) && a.LeaderCommitIndex <= lastOf(a) {
		return a
	}
	part := *a
	part.Entries = a.Entries[sent:end]
	if sent > 0 {
		part.PrevLogEntry, part.PrevLogTerm = a.Entries[sent-1].Index, a.Entries[sent-1].Term
	}
	// A follower commits up to the end of its own log, not of the request: what it has behind this part may be a deposed leader's.
	part.LeaderCommitIndex = min(a.LeaderCommitIndex, lastOf(&part))
	return &part
}

// partSizes knows how many bytes the line to each member takes in partTime.
type partSizes struct {
	mu    sync.Mutex
	bytes map[raft.ServerID]int
}

func (s *partSizes) of(id raft.ServerID) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	if bytes, ok := s.bytes[id]; ok {
		return bytes
	}
	return firstPartBytes
}

// learn notes how a part fared. The size at most doubles with each, since a line lets a short burst through faster than it can go on.
func (s *partSizes) learn(id raft.ServerID, part *raft.AppendEntriesRequest, took time.Duration, err error) {
	sent := sizeOf(part.Entries...)
	if sent < minPartBytes/2 {
		return // Its time is that of the round trip and the disk.
	}
	bytes := int(float64(sent) * float64(partTime) / float64(max(took, partTime/2)))
	switch {
	case err != nil:
		bytes = sent / 4
	case took < partTime:
		bytes = max(bytes, s.of(id))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.bytes == nil || len(s.bytes) > maxPeers {
		s.bytes = map[raft.ServerID]int{}
	}
	s.bytes[id] = min(max(bytes, minPartBytes), maxPartBytes)
}

// appendInParts sends a request part by part. Where it ends early, args is cut to what the member has acknowledged, and raft goes on from there.
func (p *raftTransport) appendInParts(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	sent := 0
	// A part that fails is tried once more if it is not all, so that a connection that breaks now and then doesn't have raft read the rest anew.
	for retry := true; ; {
		part := partOf(args, sent, p.sizes.of(id))
		var answer raft.AppendEntriesResponse
		err := p.appendPart(id, target, part, &answer)
		switch {
		case err == nil && answer.Success:
			*resp, sent, retry = answer, sent+len(part.Entries), true
			if part != args {
				p.log.retained.behind(id, args)
			}
			p.log.retained.acknowledged(id, part)
			if sent < len(args.Entries) && p.leads(args.Term, id) {
				continue
			}
		case err != nil && retry && len(part.Entries) < len(args.Entries) && p.leads(args.Term, id) && !p.handing(id):
			retry = false
			continue
		case err != nil && sent == 0:
			return err
		case err == nil && (sent == 0 || answer.Term > args.Term):
			if *resp = answer; len(part.Entries) < len(args.Entries) {
				p.findMatch(id, target, args, resp)
			}
			return nil
		}
		if sent < len(args.Entries) {
			args.Entries = args.Entries[:sent]
		}
		return nil
	}
}

// appendPart is one exchange. It holds a failure back while the member is away.
func (p *raftTransport) appendPart(id raft.ServerID, target raft.ServerAddress, part *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	before, began := p.beats(id), time.Now()
	err := p.Transport.AppendEntries(id, target, part, resp)
	p.sizes.learn(id, part, time.Since(began), err)
	if err != nil {
		p.awaitHeartbeat(id, part.Term, before)
		return err
	}
	if !p.log.hasAll(part, p.stopped) {
		return errors.New("this member stops, and did not write what it sent")
	}
	return nil
}

// findMatch steps back over the entries that a member has from a deposed leader, with empty requests, and lowers the refusal's LastLog to where raft is to
// go on. Raft would read a whole request from the log for each step.
func (p *raftTransport) findMatch(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, refusal *raft.AppendEntriesResponse) {
	if refusal.Term > args.Term || !refusal.NoRetryBackoff || args.PrevLogEntry == 0 {
		return
	}
	for refusal.LastLog = min(refusal.LastLog, args.PrevLogEntry-1); refusal.LastLog > 0 && p.leads(args.Term, id); refusal.LastLog-- {
		var previous raft.Log
		if p.log.GetLog(refusal.LastLog, &previous) != nil {
			return
		}
		probe := *args
		probe.PrevLogEntry, probe.PrevLogTerm, probe.Entries, probe.LeaderCommitIndex = previous.Index, previous.Term, nil, 0
		var answer raft.AppendEntriesResponse
		if err := p.Transport.AppendEntries(id, target, &probe, &answer); err != nil || answer.Success || answer.Term > args.Term {
			return
		}
	}
}

// partsPipeline sends requests in parts. Raft gets an answer to each part, and takes from that which entries it acknowledges.
type partsPipeline struct {
	raft.AppendPipeline
	sender *raftTransport
	id     raft.ServerID
	// answeredAt is when the last answer came: until then the next part had to wait for the line.
	answeredAt time.Time
}

// AppendEntries implements raft.AppendPipeline. The future is that of the last part.
func (p *partsPipeline) AppendEntries(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	for sent := 0; ; {
		part := partOf(args, sent, p.sender.sizes.of(p.id))
		if part != args {
			p.sender.log.retained.behind(p.id, args)
		}
		if sent += len(part.Entries); sent == len(args.Entries) {
			return p.AppendPipeline.AppendEntries(part, resp)
		}
		if !p.sender.leads(args.Term, p.id) {
			return nil, raft.ErrPipelineShutdown
		}
		if _, err := p.AppendPipeline.AppendEntries(part, new(raft.AppendEntriesResponse)); err != nil {
			return nil, err
		}
	}
}

// answered is told of each answer, by one goroutine.
func (p *partsPipeline) answered(answer raft.AppendFuture) {
	now := time.Now()
	p.sender.sizes.learn(p.id, answer.Request(), min(now.Sub(answer.Start()), now.Sub(p.answeredAt)), answer.Error())
	p.answeredAt = now
	if !answer.Response().Success {
		// Raft takes no more answers after this one, and would wait for ever for room for the remaining parts.
		_ = p.Close()
		return
	}
	p.sender.log.retained.acknowledged(p.id, answer.Request())
}
