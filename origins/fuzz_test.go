package origins

import (
	"io/fs"
	"strings"
	"testing"

	"quorate/origins/driver"
)

func FuzzPath(f *testing.F) {
	for _, seed := range []string{"/a/b", "/a/../b", `\a`, "/e\u0301/", "/con.txt"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, path string) {
		inside, err := parsePath(path)
		if err != nil || inside == "" {
			return
		}
		if again, err := parsePath("/" + inside); !fs.ValidPath(inside) || strings.ContainsAny(inside, "\\\x00") || again != inside {
			t.Errorf("%q is taken as %q, and that as %q, %v", path, inside, again, err)
		}
	})
}

func FuzzVersion(f *testing.F) {
	f.Add(version{size: 5 << 30, modified: old.Add(5), sha256: sumOf(nil), origin: 1, tag: 2}.token())
	f.Fuzz(func(t *testing.T, token string) {
		v, err := parseVersion(token)
		if err != nil {
			return
		}
		if again, err := parseVersion(v.token()); err != nil || !again.same(v) {
			t.Errorf("%+v comes back as %+v, %v", v, again, err)
		}
	})
}

func FuzzListing(f *testing.F) {
	f.Add(encodeListing("d", old, []driver.Entry{{Name: "b"}, {Name: "A", Directory: true}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		l := decodeListing(b)
		for i := 0; l != nil && i < l.len(); i++ {
			if l.at(i).Size < 0 {
				t.Error("a size is negative")
			}
			l.find(l.name(i), true)
		}
	})
}

func FuzzSidecar(f *testing.F) {
	f.Add([]byte(sumOf(nil) + "  f\n"))
	f.Fuzz(func(t *testing.T, text []byte) {
		if sum := parseSidecar(text); sum != "" && (len(sum) != 64 || strings.Trim(sum, "0123456789abcdef") != "") {
			t.Errorf("%q", sum)
		}
	})
}
