package origins

import (
	"bytes"
	"context"
	"errors"
	"io"
	"testing"
	"time"

	"quorate/origins/driver"
	"quorate/origins/drivers/faulty"
	"quorate/pki"
)

func TestRightsHoldForWhatIsCached(t *testing.T) {
	inRig(t, func(r *rig) {
		secret, open := r.add("secret", 10), r.add("open", 20)
		open.settings.Role, open.settings.Place = "viewer", "/public"
		// They look like replicas of one version, and are not.
		secret.Put("public/f", []byte("secret"), old)
		open.Put("f", []byte("public"), old)
		secret.Put("g", []byte("secret"), old)
		r.apply()
		r.reads("/public/f", []byte("secret"), "secret")
		r.reads("/g", []byte("secret"), "secret")
		for range 2 {
			if _, err := r.tree.Open(r.Context(), pki.RoleViewer, "/g", OpenOptions{}); !errors.Is(err, ErrDenied) {
				r.Errorf("a viewer opens /g: %v", err)
			}
			if _, err := r.tree.Open(r.Context(), pki.RoleNone, "/public/f", OpenOptions{}); !errors.Is(err, ErrDenied) {
				r.Errorf("one without a role opens /public/f: %v", err)
			}
			f, err := r.tree.Open(r.Context(), pki.RoleViewer, "/public/f", OpenOptions{})
			var got bytes.Buffer
			if err != nil || f.Copy(r.Context(), &got, 0, -1) != nil || got.String() != "public" {
				r.Fatalf("a viewer reads %q, %v", &got, err)
			}
			secret.fail(faulty.Down)
			open.fail(faulty.Down)
			r.pass(time.Hour)
		}
	})
}

func TestLostRightsEmptyTheCache(t *testing.T) {
	for name, lose := range map[string]func(r *rig, a *store){
		"unregistered":         func(r *rig, a *store) { r.remove(a) },
		"a higher role":        func(r *rig, a *store) { a.settings.Role = "administrator"; r.apply() },
		"no longer configured": func(r *rig, _ *store) { delete(r.drivers, "a"); r.restart() },
		"refused by its driver": func(r *rig, a *store) {
			a.fail(func(context.Context, faulty.Call) error { return driver.ErrDenied })
			r.pass(time.Minute)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inRig(t, func(r *rig) {
				a := r.add("a", 10)
				a.Put("f", []byte("x"), old)
				r.apply()
				r.reads("/f", []byte("x"), "a")
				tree := r.tree
				f, err := tree.Open(r.Context(), operator, "/f", OpenOptions{})
				if err != nil {
					r.Fatal(err)
				}
				lose(r, a)
				if stats := r.cache.Stats(); stats.ContentBytes+stats.MetadataBytes != 0 {
					r.Errorf("the cache still holds %+v", stats)
				}
				if got, _, err := r.read("/f", OpenOptions{}); err == nil {
					r.Errorf("read %q", got)
				}
				if tree == r.tree && f.Copy(r.Context(), io.Discard, 0, -1) == nil {
					r.Error("a file that was open is still read")
				}
			})
		})
	}
}

func TestPathsThatLeaveTheRootAreRefused(t *testing.T) {
	inRig(t, func(r *rig) {
		r.pair("f", []byte("x"))
		for _, path := range []string{"/..", "/a/../f", "/./f", "//", "/a//b", `/a\..\f`, "/C:/x", "/c:x", "/f::$DATA", "/NUL", "/com1.txt", "/f.", "/f ", "/a\x00b", "/\xff"} {
			r.refuses(path, OpenOptions{}, ErrInvalid)
		}
		long := "/" + string(bytes.Repeat([]byte("n"), driver.MaxNameBytes))
		r.refuses(long, OpenOptions{}, ErrNotFound)
		r.refuses(long+"n", OpenOptions{}, ErrInvalid)
		r.refuses(long+long+long+long, OpenOptions{}, ErrInvalid)
		r.refuses("/2026-12-25T10:00:00.csv", OpenOptions{}, ErrNotFound)
		r.refuses("/", OpenOptions{}, ErrIsDirectory)
	})
}

func TestNothingIsServedWithoutACurrentRegistry(t *testing.T) {
	inRig(t, func(r *rig) {
		r.pair("f", []byte("x"))
		r.reads("/f", []byte("x"), "a")
		r.tree.config.Current = func(context.Context) error { return ErrUnavailable }
		r.refuses("/f", OpenOptions{}, ErrUnavailable)
		_, stat := r.tree.Stat(r.Context(), operator, "/f", false)
		_, list := r.tree.List(r.Context(), operator, nil)
		_, route := r.tree.Route(r.Context(), operator, "/f", false)
		for i, err := range []error{stat, list, route, r.tree.Verify(r.Context(), operator, "/f", nil), r.tree.Watch(r.Context(), operator, "/", false, nil)} {
			if !errors.Is(err, ErrUnavailable) {
				r.Errorf("call %d: %v", i, err)
			}
		}
	})
}
