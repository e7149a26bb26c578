package main

import (
	"context"
	"os"
	"slices"
	"time"

	"quorate/gateway/blind"
)

// blindNames are the prefixes of the results of each client.
var blindNames = []string{blind.Default: "blind_client", blind.AtOnce: "eager_client"}

// measureBlind has each fault happen to the Primary, which leads the group in one round of three.
// A gap without a fault in its name is that of a kill.
func measureBlind(ctx context.Context, o options) error {
	dir, err := os.MkdirTemp(o.data, "blind-")
	if err != nil {
		return err
	}
	site, err := blind.Open(ctx, blind.Options{Binary: o.quorate, Dir: dir})
	if err != nil {
		return err
	}
	defer site.Close()
	for _, fault := range blind.Faults {
		var moves []time.Duration
		gaps := make([][]time.Duration, len(blindNames))
		for i := range o.rounds {
			round, err := site.Round(ctx, fault, i%3 == 1)
			if err != nil {
				return err
			}
			moves = append(moves, round.Moved)
			for client, gap := range round.Gaps {
				gaps[client] = append(gaps[client], gap)
			}
		}
		spread("address_"+string(fault)+"_moved", moves)
		for client, name := range blindNames {
			if fault != blind.Kill {
				name += "_" + string(fault)
			}
			spread(name+"_gap", gaps[client])
		}
	}
	tally, err := site.Tally(ctx)
	if err != nil {
		return err
	}
	for client, count := range tally.Counts {
		for name, n := range map[string]int{
			"_values": count.Values, "_missing_values": count.Missing, "_repeated_values": count.Repeated,
			"_marked_values": count.Marked, "_bad_values": count.Bad,
		} {
			result(blindNames[client]+name, float64(n), "values")
		}
	}
	result("address_two_holders", float64(tally.TwoHolders), "looks")
	result("address_crossed_segments", float64(tally.Crossed), "segments")
	return nil
}

func spread(name string, all []time.Duration) {
	slices.Sort(all)
	result(name+"_p50", all[len(all)/2].Seconds()*1e3, "ms")
	result(name+"_max", all[len(all)-1].Seconds()*1e3, "ms")
}
