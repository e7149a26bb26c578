package fsm

import (
	"encoding/binary"
	"maps"
	"slices"
	"unique"

	quoratev1 "quorate/proto/quorate/v1"
)

// properties are the class of a device and its public and private properties: the class as a
// canonical string, then each map as a canonical map. Equal sets are in memory once.
type properties struct{ unique.Handle[string] }

// propertiesOf encodes those of a registration, and returns how many bytes they count for.
func propertiesOf(r *quoratev1.DeviceRegistration, buffer *canonical) (p properties, size int) {
	*buffer = (*buffer)[:0]
	buffer.str(r.GetClass())
	size = len(r.GetClass())
	for _, set := range []map[string]string{r.GetProperties(), r.GetPrivateProperties()} {
		if buffer.uint(uint64(len(set))); len(set) == 0 {
			continue
		}
		for _, name := range slices.Sorted(maps.Keys(set)) {
			buffer.str(name)
			buffer.str(set[name])
			size += len(name) + len(set[name])
		}
	}
	return properties{unique.Make(string(*buffer))}, size
}

// propertyReader takes encoded properties apart. It has failed once it was asked for what isn't there.
type propertyReader struct {
	rest   string
	failed bool
}

func (r *propertyReader) count() int {
	n, used := binary.Uvarint([]byte(r.rest[:min(len(r.rest), 3)]))
	if used <= 0 || n > uint64(len(r.rest)-used) {
		r.failed = true
		return 0
	}
	r.rest = r.rest[used:]
	return int(n)
}

func (r *propertyReader) text() string {
	n := r.count()
	text := r.rest[:n]
	r.rest = r.rest[n:]
	return text
}

func (r *propertyReader) set() (set map[string]string) {
	for range r.count() {
		if set == nil {
			set = map[string]string{}
		}
		name := r.text()
		set[name] = r.text()
	}
	return set
}

func (p properties) class() string { return (&propertyReader{rest: p.Value()}).text() }

// into decodes them, and reports whether they are well formed.
func (p properties) into(d *quoratev1.Device) bool {
	r := propertyReader{rest: p.Value()}
	d.Class, d.Properties, d.PrivateProperties = r.text(), r.set(), r.set()
	return !r.failed && r.rest == ""
}
