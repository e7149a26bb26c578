package fsm

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"hash/crc32"
	"io"

	"google.golang.org/protobuf/proto"

	logv1 "quorate/proto/quorate/log/v1"
)

// Restore reads a snapshot to its end and returns the state in it. It is all or nothing: whatever is wrong with the
// snapshot, the error is an ErrCorrupt (or that of the reader) and there is no state. Memory is bounded by what the snapshot
// holds; no length in it is believed beyond MaxRecordBytes.
func Restore(r io.Reader) (*State, error) {
	in := &snapshotReader{in: bufio.NewReaderSize(r, 64<<10), sum: crc32.New(castagnoli)}
	if err := in.header(); err != nil {
		return nil, err
	}
	s := New()
	if err := s.readRecords(in); err != nil {
		return nil, err
	}
	if err := in.trailer(); err != nil {
		return nil, err
	}
	if err := s.Check(); err != nil {
		return nil, fmt.Errorf("snapshot: %w: %w", ErrCorrupt, err)
	}
	return s, nil
}

func corrupt(format string, args ...any) error {
	return fmt.Errorf("snapshot: %w: %s", ErrCorrupt, fmt.Sprintf(format, args...))
}

// snapshotReader reads the frame of a snapshot.
type snapshotReader struct {
	in      *bufio.Reader
	sum     hash.Hash32
	buffer  []byte
	records uint64
}

// read fills b. The end of the input is corruption here, since the trailer tells where a snapshot ends.
func (r *snapshotReader) read(b []byte) error {
	if _, err := io.ReadFull(r.in, b); err != nil {
		return r.failed(err)
	}
	r.sum.Write(b)
	return nil
}

func (r *snapshotReader) failed(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return corrupt("it ends in the middle, after %d records", r.records)
	}
	return fmt.Errorf("snapshot: %w", err)
}

func (r *snapshotReader) header() error {
	var head [len(snapshotMagic) + 4]byte
	if err := r.read(head[:]); err != nil {
		return err
	}
	if string(head[:len(snapshotMagic)]) != snapshotMagic {
		return corrupt("it does not begin with %s", snapshotMagic)
	}
	if version := binary.BigEndian.Uint32(head[len(snapshotMagic):]); version == 0 || version > snapshotVersion {
		return corrupt("its format version is %d, and this program knows 1 to %d", version, snapshotVersion)
	}
	return nil
}

// next returns the bytes of the next record, nil after the last. They are valid until the next call.
func (r *snapshotReader) next() ([]byte, error) {
	length, err := r.length()
	if err != nil || length == 0 {
		return nil, err
	}
	if length > MaxRecordBytes {
		return nil, corrupt("record %d has %d bytes, more than the %d allowed", r.records, length, MaxRecordBytes)
	}
	if uint64(cap(r.buffer)) < length {
		r.buffer = make([]byte, length)
	}
	body := r.buffer[:length]
	if err := r.read(body); err != nil {
		return nil, err
	}
	r.records++
	return body, nil
}

func (r *snapshotReader) length() (uint64, error) {
	var length [binary.MaxVarintLen64]byte
	for i := range length {
		if err := r.read(length[i : i+1]); err != nil {
			return 0, err
		}
		if length[i] < 0x80 {
			value, n := binary.Uvarint(length[:i+1])
			if n <= 0 {
				break
			}
			return value, nil
		}
	}
	return 0, corrupt("the length of record %d is no number", r.records)
}

func (r *snapshotReader) trailer() error {
	var count [8]byte
	if err := r.read(count[:]); err != nil {
		return err
	}
	if n := binary.BigEndian.Uint64(count[:]); n != r.records {
		return corrupt("it has %d records and says %d", r.records, n)
	}
	computed := r.sum.Sum32()
	var sum [4]byte
	if err := r.read(sum[:]); err != nil {
		return err
	}
	if stored := binary.BigEndian.Uint32(sum[:]); stored != computed {
		return corrupt("its checksum is %08x and should be %08x", stored, computed)
	}
	switch _, err := r.in.ReadByte(); {
	case err == nil:
		return corrupt("something follows its end")
	case !errors.Is(err, io.EOF):
		return r.failed(err)
	}
	return nil
}

func (s *State) readRecords(in *snapshotReader) error {
	for {
		body, err := in.next()
		if err != nil {
			return err
		}
		if body == nil {
			break
		}
		record := &logv1.SnapshotRecord{}
		// Fields that this version does not know would be in the state, but in no digest.
		if err := (proto.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(body, record); err != nil {
			return corrupt("record %d can't be decoded", in.records-1)
		}
		first := resources[0].records[0].field
		if record.ProtoReflect().Has(first) != (in.records == 1) {
			return corrupt("the %s must be the first record, and only that", first.Name())
		}
		if err := s.restoreRecord(record); err != nil {
			return fmt.Errorf("snapshot: record %d: %w", in.records-1, err)
		}
	}
	if in.records == 0 {
		return corrupt("it has no records")
	}
	return nil
}

// restoreRecord puts one record into the state. That the whole makes sense is for Check to say.
func (s *State) restoreRecord(record *logv1.SnapshotRecord) error {
	m := record.ProtoReflect()
	field := m.WhichOneof(recordBodies)
	if field == nil || registered.records[field.Number()] == nil {
		return fmt.Errorf("%w: it is of a kind that this program does not know", ErrCorrupt)
	}
	return registered.records[field.Number()].restore(s, m.Get(field).Message().Interface())
}
