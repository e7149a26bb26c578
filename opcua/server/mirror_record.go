package server

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/wire"
)

// What peers tell each other is in the binary encoding of Part 6 §5.2, each record after its length.
// That encoding has no room for new fields: another form of these types needs another service.

// maxRecordBytes bounds one record. A subscription that doesn't fit has no shadow.
const maxRecordBytes = 256 << 20

var recordLimits = wire.Limits{
	MaxArrayLength: maxRecordBytes, MaxStringLength: maxRecordBytes, MaxByteStringLength: maxRecordBytes, MaxMemory: 4 * maxRecordBytes,
}

// The kinds of record.
const (
	recordHello   uint8 = iota // the first of a connection
	recordBeat                 // says that the server lives
	recordWhole                // all of a subscription
	recordChange               // its terms, and the items that have changed
	recordMessage              // a message that is about to be sent
	recordAcks                 // messages that the client has
	recordEnd                  // the subscription has ended
	recordOrphan               // its server has sent the client away
)

// lineage names a subscription among servers.
type lineage struct {
	ID    uint32
	Key   uint64 // random: tells it from another one of that id
	Epoch uint64 // grows with each transfer: of two servers that have it, the later one is right
}

// record is one thing that a server tells a peer. What its kind doesn't need is empty.
type record struct {
	Kind     uint8
	Sub      lineage
	Terms    []termsRecord // one at most
	Items    []itemRecord
	Numbers  []uint32 // ids of items that are deleted, or sequence numbers that are acknowledged
	Messages []messageRecord
	Sequence uint32 // of the next message, in a whole

	Process uint64    // in a hello
	Live    []lineage // in a hello: all that the server has
}

// termsRecord is the parameters of a subscription, and its owner.
type termsRecord struct {
	Interval                   float64
	Lifetime, KeepAlive, Limit uint32
	Priority                   uint8
	Enabled                    bool
	Patience                   int64 // nanoseconds

	User, Application string
	Role              uint8
	Named             bool
	Mode              ua.MessageSecurityMode
}

type itemRecord struct {
	ID         uint32
	Timestamps ua.TimestampsToReturn
	Request    *ua.MonitoredItemCreateRequest // with the revised parameters
	Triggers   []uint32
	Told       []*ua.DataValue // in a whole: the last value that was sent, if any was
}

type messageRecord struct {
	Message        *ua.NotificationMessage
	Values, Events []uint32 // the item of each: client handles needn't differ
	AfterKeepAlive bool     // which had the same sequence number
	Audit          bool     // it may have audit events
}

// reply confirms records.
type reply struct {
	Count   uint64    // of all records of the connection
	Taken   []lineage // subscriptions that have moved on, with their new epochs
	Missing []lineage // those of which the peer has no shadow
}

// framed returns the encoding of a record or a reply.
func framed(v any) ([]byte, error) {
	b, err := wire.Append(make([]byte, 4, 128), v)
	if err != nil {
		return nil, err
	}
	if len(b)-4 > maxRecordBytes {
		return nil, fmt.Errorf("a record of %d bytes is more than %d", len(b)-4, maxRecordBytes)
	}
	binary.LittleEndian.PutUint32(b, uint32(len(b)-4))
	return b, nil
}

// readFrame reads what framed has made. Memory is taken as bytes come, not as the length says.
func readFrame(r io.Reader, v any) error {
	var head [4]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return err
	}
	n := int64(binary.LittleEndian.Uint32(head[:]))
	if n > maxRecordBytes {
		return fmt.Errorf("a record of %d bytes is more than %d", n, maxRecordBytes)
	}
	body := bytes.NewBuffer(make([]byte, 0, min(n, 1<<20)+bytes.MinRead))
	if _, err := io.CopyN(body, r, n); err != nil {
		return err
	}
	return wire.Decode(body.Bytes(), v, recordLimits)
}

// weight is roughly the memory that a record keeps while it waits.
func (r *record) weight() int {
	n := 256 + 256*len(r.Items) + 4*len(r.Numbers)
	for _, m := range r.Messages {
		for _, part := range m.Message.NotificationData {
			raw, _ := part.Value.(wire.Raw)
			n += len(raw)
		}
	}
	return n
}
