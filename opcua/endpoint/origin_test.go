package endpoint

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/gopcua/opcua/ua"

	"quorate/origins"
	"quorate/origins/cache"
	"quorate/origins/driver"
	"quorate/origins/drivers/faulty"
	quoratev1 "quorate/proto/quorate/v1"
)

// storage is a tree over origins in memory: "plant" at the root for viewers, and "vault" at /vault
// for operators.
type storage struct {
	*origins.Tree
	plant, vault *faulty.Driver
}

// longAgo is when files were written: the tree caches none that have just changed.
var longAgo = time.Date(2020, 2, 3, 4, 5, 6, 0, time.UTC)

func newStorage(t *testing.T, subtrees ...string) *storage {
	t.Helper()
	store, err := cache.Open(cache.Config{Dir: t.TempDir(), ContentBytes: 64 << 20, MetadataBytes: 16 << 20, Logger: quiet})
	if err != nil {
		t.Fatal(err)
	}
	s := &storage{plant: faulty.New(), vault: faulty.New()}
	s.Tree = origins.New(origins.Config{
		Member: "m1", Cache: store, Health: map[string]origins.Health{"sftp": {Interval: time.Hour, Timeout: time.Hour, Failures: 1}},
		Open: func(o *quoratev1.Origin) (driver.Driver, error) {
			return map[string]*faulty.Driver{"plant": s.plant, "vault": s.vault}[o.GetId()], nil
		},
	})
	t.Cleanup(func() {
		s.Close()
		if err := store.Close(); err != nil {
			t.Error(err)
		}
	})
	s.show(subtrees...)
	return s
}

// show makes these the subtrees that OPC UA clients see.
func (s *storage) show(subtrees ...string) {
	origin := func(id, place, role string) *quoratev1.Origin {
		return &quoratev1.Origin{Id: id, Type: "sftp", Place: place, Role: role, Priority: new(uint32(100)), Enabled: new(true), Sftp: &quoratev1.SftpOrigin{Path: id}}
	}
	registry := origins.Registry{
		Origins:  []*quoratev1.Origin{origin("plant", "/", "viewer"), origin("vault", "/vault", "operator")},
		Subtrees: []*quoratev1.Subtree{{Path: "/other"}},
	}
	for _, path := range subtrees {
		registry.Subtrees = append(registry.Subtrees, &quoratev1.Subtree{Path: path, Opcua: true})
	}
	s.Apply(registry)
}

func (s *storage) configure(c *Config) { c.Tree = s.Tree }

func TestHealthOfOriginsIsBrowsedAndPushed(t *testing.T) {
	s := newStorage(t)
	if err := s.Check(within(t), ""); err != nil {
		t.Fatal(err)
	}
	_, cfg := serve(t, listen(t), "m1", newGroup(t, "m1"), &fitness{}, s.configure)
	c := fileClient{t, connect(t, cfg.Endpoint)}
	if got, _ := pages(t, c.Client, originsKey, 1); !slices.Equal(got, []string{unhealthyPlacesKey.String(), "ns=2;s=origins/plant", "ns=2;s=origins/vault"}) {
		t.Errorf("the folder has %q", got)
	}
	c.wantValues(map[string]any{"origins/vault/Failures": uint32(0), "origins/vault/Relayed": false, "origins/nas/State": ua.StatusBadNodeIDUnknown})
	if _, ok := c.value("origins/vault/Latency").(float64); !ok {
		t.Error("a checked origin has no latency")
	}
	state, places := watching(t, cfg, "ns=2;s=origins/vault/State"), watching(t, cfg, unhealthyPlacesKey.String())
	if got := fmt.Sprint(next(t, state).Value, next(t, places).Value); got != "Healthy[]" {
		t.Fatalf("at first: %s", got)
	}
	s.vault.SetFault(faulty.Down)
	if err := s.Check(within(t), "vault"); err != nil {
		t.Fatal(err)
	}
	if got := fmt.Sprint(next(t, state).Value, next(t, places).Value); got != "Unhealthy[/vault]" || c.value("origins/vault/Error") == "" {
		t.Errorf("when it is down: %s, %q", got, c.value("origins/vault/Error"))
	}
	s.Apply(origins.Registry{})
	if got := next(t, state).Status; got != "BadNodeIdUnknown" {
		t.Errorf("when it is gone: %s", got)
	}
	if len(originStates) != len(quoratev1.OriginState_name) {
		t.Error("a state of the protocol has no word here")
	}
}
