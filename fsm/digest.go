package fsm

import (
	"crypto/sha256"
	"hash"

	"google.golang.org/protobuf/proto"

	"quorate/fsm/tree"
	logv1 "quorate/proto/quorate/log/v1"
)

// Digest returns the SHA-256 of the canonical bytes of the whole state. Members at the same revision have the same digest,
// or one of them is wrong. It reads everything, so for a large state take it from a Snapshot, away from the apply loop.
func (s *State) Digest() [32]byte {
	d := &digester{sum: sha256.New()}
	d.str(domainState)
	for _, r := range resources {
		r.digest(s, d)
	}
	d.sum.Write(d.canonical)
	return [32]byte(d.sum.Sum(nil))
}

// digester is a buffer of canonical bytes that drains into a hash.
type digester struct {
	canonical
	sum hash.Hash
}

// drain bounds the buffer; a section calls it after each record.
func (d *digester) drain() {
	if len(d.canonical) > 4096 {
		d.sum.Write(d.canonical)
		d.canonical = d.canonical[:0]
	}
}

// section begins the section of a resource with a number that no other has, and reports whether
// there are records. Without any it writes nothing, so that the state has the digest that versions
// without the resource give it.
func (d *digester) section(number uint64, filled bool) bool {
	if filled {
		d.uint(number)
	}
	return filled
}

// digestSection adds the values of a tree as a section.
func digestSection[K any, M proto.Message](d *digester, number uint64, records *tree.Map[K, M]) {
	if d.section(number, records.Len() > 0) {
		digestList(d, records)
	}
}

// digestList adds the number of a tree's values, and then these.
func digestList[K any, M proto.Message](d *digester, records *tree.Map[K, M]) {
	d.uint(uint64(records.Len()))
	for _, m := range records.All() {
		d.message(m)
		d.drain()
	}
}

// fingerprint tells whether two commands with the same request id are the same. It overwrites the
// buffer, so that the commands of an entry can share one.
func (c *canonical) fingerprint(cmd *logv1.Command) [sha256.Size]byte {
	*c = (*c)[:0]
	c.str(domainCommand)
	if p := cmd.GetPublishTopology(); declares(p.GetTopology()) || needsGateway(p.GetTopology()) {
		cmd = &logv1.Command{Body: &logv1.Command_PublishTopology{PublishTopology: withoutGateway(withoutOrigins(p))}}
	}
	if p := cmd.GetPublishWithOrigins().GetPublish(); needsGateway(p.GetTopology()) {
		cmd = &logv1.Command{Body: &logv1.Command_PublishWithOrigins{PublishWithOrigins: &logv1.PublishWithOrigins{Publish: withoutGateway(p)}}}
	}
	c.message(cmd)
	return sha256.Sum256(*c)
}
