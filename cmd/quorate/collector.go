package main

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
)

// A process that runs members lets more garbage gather than Go would, while that is little memory
// (docs/decisions/0018).
const (
	defaultGCPercent = 100
	memberGCPercent  = 300
	// garbageRoom is the garbage beyond which the percentage falls towards Go's default.
	garbageRoom = 96 << 20
)

// gcPercent is GOGC for so many bytes that are alive.
func gcPercent(alive uint64) int {
	return int(min(max(100*garbageRoom/max(alive, 1), defaultGCPercent), memberGCPercent))
}

// paceCollector sets the percentage now and after each collection, unless GOGC is set.
func paceCollector() {
	if os.Getenv("GOGC") == "" {
		adjustGCPercent(0)
	}
}

func adjustGCPercent(before int) {
	// The collector counts stacks like the heap, and each connection has some.
	alive := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/stack:bytes"}}
	metrics.Read(alive)
	percent := gcPercent(alive[0].Value.Uint64() + alive[1].Value.Uint64())
	if percent != before {
		debug.SetGCPercent(percent)
	}
	// Nothing refers to it, so the next collection frees it. Smaller objects share their block.
	runtime.AddCleanup(new([32]byte), adjustGCPercent, percent)
}
