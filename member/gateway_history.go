package member

import (
	"path/filepath"
	"time"

	"quorate/gateway/history"
	"quorate/telemetry"
)

// historyDir is where a data directory has the recent values of sources.
const historyDir = "gateway.history"

// historySettings say how much a member keeps of the values that its clients monitor.
type historySettings struct {
	Duration    time.Duration `koanf:"duration"`
	MemoryBytes int64         `koanf:"memoryBytes"`
	DiskBytes   int64         `koanf:"diskBytes"`
}

var defaultHistory = historySettings{history.DefaultDuration, history.DefaultMemoryBytes, history.DefaultDiskBytes}

func (h *historySettings) check(f *findings) {
	if h.Duration != 0 {
		between(f, "gateway.history.duration", h.Duration, time.Second, 24*time.Hour)
	}
	between(f, "gateway.history.memoryBytes", h.MemoryBytes, 1<<20, 1<<30)
	between(f, "gateway.history.diskBytes", h.DiskBytes, 0, 1<<40)
}

// openHistory returns the store of recent values, nil if the settings keep none.
func (p *parts) openHistory(m *Member) (*history.Store, error) {
	h := p.settings.Gateway.History
	if h.Duration == 0 {
		return nil, nil
	}
	store, err := history.Open(history.Config{
		Dir: filepath.Join(p.settings.DataDir, historyDir), Duration: h.Duration, MemoryBytes: h.MemoryBytes, DiskBytes: h.DiskBytes, Logger: p.logger,
	})
	if err != nil {
		return nil, err
	}
	m.history = store
	p.undo = append(p.undo, func() error { store.Close(); return nil })
	return store, telemetry.Register(m.metrics, store.Dropped,
		telemetry.Counter("quorate_gateway_history_dropped_total", "Values that the history lacks, because they came faster than they could be written.",
			func(dropped uint64) uint64 { return dropped }))
}
