package member

import (
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/telemetry"
)

type (
	originsStatus = quoratev1.MemberOrigins
	originHealth  = quoratev1.OriginHealth
)

// measureOrigins shows the status of the tree. Viewers scrape it, so it has no path of a file.
func (m *Member) measureOrigins() error {
	label := []string{"origin"}
	each := func(value func(*originHealth) float64) func(*originsStatus, telemetry.Report) {
		return func(s *originsStatus, report telemetry.Report) {
			for _, o := range s.GetOrigins() {
				report(value(o), o.GetOrigin())
			}
		}
	}
	return telemetry.Register(m.metrics, func() *originsStatus { return m.tree.Status(pki.RoleAdministrator) },
		telemetry.GaugeBy("quorate_origin_state", "How this member sees an origin: 0 unknown, 1 healthy, 2 degraded, 3 unhealthy, 4 disabled.",
			label, each(func(o *originHealth) float64 { return float64(o.GetState()) })),
		telemetry.GaugeBy("quorate_origin_latency_seconds", "Median time to the first byte, of an origin's last 100 reads and checks.",
			label, func(s *originsStatus, report telemetry.Report) {
				for _, o := range s.GetOrigins() {
					if o.GetLatency() != nil {
						report(o.GetLatency().AsDuration().Seconds(), o.GetOrigin())
					}
				}
			}),
		telemetry.GaugeBy("quorate_origin_watches", "Directories that are watched on an origin.",
			label, each(func(o *originHealth) float64 { return float64(o.GetWatches()) })),
		telemetry.CounterBy("quorate_origin_fetched_bytes_total", "Bytes that were fetched from an origin.",
			label, each(func(o *originHealth) float64 { return float64(o.GetFetchedBytes()) })),
		telemetry.Counter("quorate_file_reads_total", "Reads of files, by all outlets.", (*originsStatus).GetReads),
		telemetry.Counter("quorate_file_stale_reads_total", "Reads that were served from the cache because no origin answered.", (*originsStatus).GetStaleReads),
		telemetry.Counter("quorate_file_failed_reads_total", "Reads that failed.", (*originsStatus).GetFailedReads),
		telemetry.Counter("quorate_file_failovers_total", "Reads that went on at another replica.", (*originsStatus).GetFailovers),
		telemetry.Counter("quorate_file_hedges_total", "Requests to a second replica because the first was slow.", (*originsStatus).GetHedges),
		telemetry.Gauge("quorate_file_cache_bytes", "Bytes of files in the cache.", (*originsStatus).GetCacheBytes),
		telemetry.Gauge("quorate_file_cache_limit_bytes", "The most that the cache holds of files; 0 if it could not be opened.", (*originsStatus).GetCacheLimit),
		telemetry.Counter("quorate_file_cache_corrupt_chunks_total", "Chunks of the cache that were damaged, and dropped.", (*originsStatus).GetCorruptChunks),
		telemetry.Gauge("quorate_file_unhealthy_places", "Places of the tree at which all origins are unhealthy.",
			func(s *originsStatus) int { return len(s.GetUnhealthyPlaces()) }),
		telemetry.Gauge("quorate_file_keep_incomplete", "1 while not all files of the subtrees to keep are in the cache.",
			func(s *originsStatus) int { return telemetry.Bit(s.GetKeepError() != "") }),
	)
}
