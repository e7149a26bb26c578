// Package metrics takes the place of armon/go-metrics, which raft-wal imports for a collector that
// Quorate does not use. It is kept under the name hashicorp/go-metrics now, which raft links anyway.
package metrics

import metrics "github.com/hashicorp/go-metrics"

type (
	// Metrics is the successor's.
	Metrics = metrics.Metrics
	// Label is the successor's.
	Label = metrics.Label
)

// Default is the successor's.
func Default() *Metrics { return metrics.Default() }
