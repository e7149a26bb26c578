package member

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"google.golang.org/protobuf/proto"

	"quorate/fsm"
	"quorate/node"
	"quorate/origins"
	peerv1 "quorate/proto/quorate/peer/v1"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

// emptyState is a member whose state has no origins, and which hears from a leader when led is closed.
type emptyState struct {
	led      chan struct{}
	diverged bool
}

func (emptyState) Local() node.View         { return node.View{State: fsm.New()} }
func (emptyState) Changed() <-chan struct{} { return nil }
func (s emptyState) Diverged() bool         { return s.diverged }

func (s emptyState) Read(ctx context.Context, _ *quoratev1.ReadOptions) (node.View, error) {
	select {
	case <-s.led:
		return s.Local(), nil
	case <-ctx.Done():
		return node.View{}, ctx.Err()
	}
}

func someRegistry() *registry {
	return &registry{&peerv1.SavedRegistry{Revision: 99, Origins: []*quoratev1.Origin{{Id: "a"}}, Pins: map[string]string{"/a": "00"}}}
}

// A group that was restored from a backup has a lower revision than the copy.
func TestCopyOfTheRegistryHoldsUntilTheGroupAnswers(t *testing.T) {
	file, source := filepath.Join(t.TempDir(), registryFile), emptyState{led: make(chan struct{})}
	must(t, someRegistry().save(file))
	applied := make(chan origins.Registry, 3)
	feed := newRegistryFeed(source, func(r origins.Registry) { applied <- r }, file, slog.New(slog.DiscardHandler))
	feed.start()
	must(t, feed.current(t.Context()))
	if first := <-applied; len(first.Origins) != 1 || first.Pin("/a") != "00" || len(applied) > 0 {
		t.Errorf("the tree was given %v, and %d more", first, len(applied))
	}
	close(source.led)
	testkit.Eventually(t, "the tree is given the state's", func() bool { return len(applied) > 0 })
	feed.stop()
	saved, err := loadRegistry(file)
	if second := <-applied; len(second.Origins) != 0 || err != nil || saved.GetRevision() != 0 {
		t.Errorf("the tree was given %v, and the copy is %v, %v", second, saved, err)
	}
}

func TestDivergedMemberServesNoFiles(t *testing.T) {
	feed := newRegistryFeed(emptyState{diverged: true}, func(origins.Registry) {}, "", nil)
	feed.give(someRegistry(), true)
	if err := feed.current(t.Context()); !errors.Is(err, origins.ErrUnavailable) {
		t.Errorf("got %v", err)
	}
}

func TestCopyThatCannotBeReplacedIsRemoved(t *testing.T) {
	file := filepath.Join(t.TempDir(), registryFile)
	must(t, someRegistry().save(file))
	must(t, os.Mkdir(file+".new", 0o700))
	if err := someRegistry().save(file); err == nil {
		t.Error("it was saved")
	}
	if saved, err := loadRegistry(file); saved != nil || err != nil {
		t.Errorf("got %v, %v", saved, err)
	}
}

func FuzzSavedRegistry(f *testing.F) {
	file := filepath.Join(f.TempDir(), registryFile)
	err := someRegistry().save(file)
	whole, reading := os.ReadFile(file)
	if err := errors.Join(err, reading); err != nil {
		f.Fatal(err)
	}
	f.Add(0, byte(0), len(whole))
	f.Add(1, byte(1), len(whole))
	f.Add(0, byte(0), 3)
	f.Fuzz(func(t *testing.T, at int, flip byte, size int) {
		raw := append([]byte{}, whole...)
		raw[uint(at)%uint(len(raw))] ^= flip
		raw = raw[:uint(size)%uint(len(raw)+1)]
		got, err := parseRegistry(raw)
		if intact := flip == 0 && len(raw) == len(whole); intact != (err == nil) || intact && !proto.Equal(got.SavedRegistry, someRegistry().SavedRegistry) {
			t.Errorf("%x gives %v, %v", raw, got, err)
		}
	})
}
