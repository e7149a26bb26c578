package history

import (
	"encoding/binary"
	"math"
	"time"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/wire"
)

// A record is varints: its time less that of the record before it in the run, the server timestamp
// less its time, its status and the length of its value; and then the value as a Variant on the
// wire. Times count 100 ns, as OPC UA's do, from 1970.

const ticksPerSecond = int64(time.Second / 100)

// ticksOf gives 0 for no time.
func ticksOf(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.Unix()*ticksPerSecond + int64(t.Nanosecond()/100)
}

func timeOf(ticks int64) time.Time {
	return time.Unix(ticks/ticksPerSecond, ticks%ticksPerSecond*100).UTC()
}

// record is a value that is not decoded yet.
type record struct {
	at, server int64
	status     ua.StatusCode
	value      []byte
}

// scratch has room for most values.
const scratch = 32

func (r *series) append(at int64, dv *ua.DataValue) {
	status := dv.Status
	var value []byte
	if dv.Value != nil && dv.Value.Type() != ua.TypeIDNull {
		var err error
		if dv.Value.ArrayLength() <= MaxValueBytes { // What is surely too large is not encoded first.
			value, err = wire.Append(make([]byte, 0, scratch), dv.Value)
		}
		if err != nil || len(value) == 0 || len(value) > MaxValueBytes {
			status, value = ua.StatusBadEncodingLimitsExceeded, nil
		}
	}
	var before, delay int64
	if len(r.run) > 0 {
		before = r.last
	}
	if !dv.ServerTimestamp.IsZero() {
		delay = ticksOf(dv.ServerTimestamp) - at
	}
	b := binary.AppendVarint(binary.AppendVarint(r.run, at-before), delay)
	b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(status)), uint64(len(value)))
	r.run, r.last = append(b, value...), at
}

// eachRecord calls fn for the records of a run, as far as they are whole.
func eachRecord(b []byte, fn func(record)) {
	for at := int64(0); len(b) > 0; {
		var fields [4]uint64
		for i := range fields {
			v, n := binary.Uvarint(b)
			if n <= 0 {
				return
			}
			fields[i], b = v, b[n:]
		}
		if fields[2] > math.MaxUint32 || fields[3] > uint64(len(b)) {
			return
		}
		at += signed(fields[0])
		fn(record{at: at, server: at + signed(fields[1]), status: ua.StatusCode(fields[2]), value: b[:fields[3]]})
		b = b[fields[3]:]
	}
}

// signed undoes what binary.AppendVarint does to a number before it is appended as an unsigned one.
func signed(v uint64) int64 { return int64(v>>1) ^ -int64(v&1) }

func (r record) dataValue() *ua.DataValue {
	dv := &ua.DataValue{Status: r.status, SourceTimestamp: timeOf(r.at), ServerTimestamp: timeOf(r.server)}
	if len(r.value) > 0 {
		dv.Value = &ua.Variant{}
		if _, err := wire.DecodePrefix(r.value, dv.Value, wire.Limits{MaxArrayLength: MaxValueBytes, MaxStringLength: MaxValueBytes, MaxByteStringLength: MaxValueBytes}); err != nil {
			dv.Value, dv.Status = nil, ua.StatusBadDecodingError
		}
	}
	return dv
}
