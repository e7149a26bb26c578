package member

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"

	"google.golang.org/protobuf/proto"

	"quorate/fsm"
	"quorate/origins"
	peerv1 "quorate/proto/quorate/peer/v1"
)

// registryFile is where a data directory has the copy of the registry: a SavedRegistry, and its
// CRC-32 in four bytes, big endian.
const registryFile = "origins.registry"

// registry is the origins, subtrees and pins of one revision.
type registry struct{ *peerv1.SavedRegistry }

func registryOf(state *fsm.State) *registry {
	saved := &peerv1.SavedRegistry{Revision: state.OriginsRevision(), Subtrees: state.Subtrees(), Pins: map[string]string{}}
	for _, registered := range state.Origins() {
		saved.Origins = append(saved.Origins, registered.GetOrigin())
	}
	for key, pin := range state.Pins("") {
		saved.Pins[key] = pin.GetSha256()
	}
	return &registry{saved}
}

func (r *registry) forTree() origins.Registry {
	return origins.Registry{Origins: r.GetOrigins(), Subtrees: r.GetSubtrees(), Pin: func(key string) string { return r.GetPins()[key] }}
}

// loadRegistry returns nil if there is no copy.
func loadRegistry(file string) (*registry, error) {
	raw, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return parseRegistry(raw)
}

func parseRegistry(raw []byte) (*registry, error) {
	saved := &peerv1.SavedRegistry{}
	if err := parseSaved(raw, saved); err != nil {
		return nil, err
	}
	return &registry{saved}, nil
}

// parseSaved reads what save wrote.
func parseSaved(raw []byte, into proto.Message) error {
	end := len(raw) - crc32.Size
	if end < 0 || binary.BigEndian.Uint32(raw[end:]) != crc32.ChecksumIEEE(raw[:end]) {
		return errors.New("its checksum is wrong")
	}
	return proto.Unmarshal(raw[:end], into)
}

func (r *registry) save(file string) error { return save(file, r.SavedRegistry) }

// save replaces a copy. If it can't, it removes the old one, which has rights that no longer hold.
func save(file string, m proto.Message) error {
	aside := file + ".new"
	raw, err := proto.Marshal(m)
	if err == nil {
		err = writeSynced(aside, binary.BigEndian.AppendUint32(raw, crc32.ChecksumIEEE(raw)))
	}
	if err == nil {
		err = os.Rename(aside, file)
	}
	if err != nil {
		_, _ = os.Remove(aside), os.Remove(file)
	}
	if dir, opening := os.Open(filepath.Dir(file)); opening == nil {
		_ = dir.Sync() // Not every system can.
		closeQuietly(dir)
	}
	return err
}

func writeSynced(name string, data []byte) error {
	file, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = file.Write(data)
	return errors.Join(err, file.Sync(), file.Close())
}
