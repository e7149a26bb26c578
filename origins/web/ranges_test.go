package web

import (
	"errors"
	"testing"
)

const fiveGiB = 5 << 30

var refused = part{length: -1}

var ranges = []struct {
	header string
	size   int64
	want   part
}{
	{"", 10, part{0, 10, false}},
	{"lines=1-2", 10, part{0, 10, false}},
	{"bytes=0-0", 10, part{0, 1, true}},
	{"Bytes= 2-4", 10, part{2, 3, true}},
	{"bytes=0-", 10, part{0, 10, true}},
	{"bytes=9-99999999999999999999999", 10, part{9, 1, true}},
	{"bytes=-3", 10, part{7, 3, true}},
	{"bytes=-99999999999999999999999", 10, part{0, 10, true}},
	{"bytes=-3", 0, part{}},
	{"bytes=5368709119-", fiveGiB, part{fiveGiB - 1, 1, true}},
	{"bytes=10-", 10, refused},
	{"bytes=10-20", 10, refused},
	{"bytes=99999999999999999999999-", 10, refused},
	{"bytes=-0", 10, refused},
	{"bytes=4-2", 10, refused},
	{"bytes=4", 10, refused},
	{"bytes=-", 10, refused},
	{"bytes=", 10, refused},
	{"bytes=+1-2", 10, refused},
	{"bytes=1x1-2", 10, refused},
	{"bytes=--1", 10, refused},
}

func TestParseRange(t *testing.T) {
	for _, c := range ranges {
		got, err := parseRange(c.header, c.size)
		if errors.Is(err, errRange) {
			got = refused
		}
		if got != c.want {
			t.Errorf("%q of %d bytes: got %+v, %v; want %+v", c.header, c.size, got, err, c.want)
		}
	}
}

func FuzzHeaders(f *testing.F) {
	for _, c := range ranges {
		f.Add(c.header, c.size)
	}
	f.Add(`W/"a", "", ","`, int64(0))
	f.Fuzz(func(t *testing.T, header string, size int64) {
		size = max(size, 0)
		p, err := parseRange(header, size)
		if err == nil && (p.offset < 0 || p.length < 0 || p.length > size-p.offset || p.partial && p.length == 0 || !p.partial && p.length != size) {
			t.Errorf("%q of %d bytes: %+v", header, size, p)
		}
		for _, version := range tags([]string{header}, true) {
			if version == "" {
				t.Errorf("%q has the empty version, which is any", header)
			}
		}
	})
}
