package drivertest

import (
	"context"
	"os"
	"strings"
	"sync"

	"quorate/origins/driver"
	"quorate/testkit"
)

func notify(s *suite) {
	notifier, ok := s.driver.(driver.Notifier)
	if !ok {
		s.Log("the driver is no Notifier")
		return
	}
	for _, path := range []string{"deep/er/changed", "removed", "old"} {
		s.write("watched/"+path, nil)
	}
	s.fails("Notify of ..", notifier.Notify(s.ctx, "..", func() {}, func(string) {}), driver.ErrDenied)
	s.fails("Notify of nothing", notifier.Notify(s.ctx, "absent", func() {}, func(string) {}), driver.ErrNotFound)

	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	var told sync.Map
	ready := make(chan error, 1)
	done := begin(func() error {
		return notifier.Notify(ctx, "watched", func() { ready <- nil }, func(path string) { told.Store(path, true) })
	})
	_ = s.returns("ready", ready)
	s.write("watched-not/file", nil)
	s.write("watched/deep/er/changed", content(1, 10))
	s.write("watched/created", nil)
	s.write("watched/new/and/deep/file", nil)
	s.must(os.Remove(s.file("watched/removed")))
	s.must(os.Rename(s.file("watched/old"), s.file("watched/deep/renamed")))
	for _, path := range []string{"deep/er/changed", "created", "new", "new/and/deep/file", "removed", "old", "deep/renamed"} {
		testkit.Eventually(s.T, "a change of "+path+" is told", func() bool {
			_, ok := told.Load("watched/" + path)
			return ok
		})
	}
	cancel()
	s.fails("Notify", s.returns("Notify", done), context.Canceled)
	for path := range told.Range {
		if !strings.HasPrefix(path.(string)+"/", "watched/") {
			s.Errorf("%q was told, which is not watched", path)
		}
	}
}
