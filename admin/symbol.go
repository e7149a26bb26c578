package admin

import "strconv"

// symbol is the shape beside a ServiceLevel. There is one for each thing that clients do (OPC 10000-4 §6.6.2.4.2), whereas the colour says how well
// the server is: a Primary that is mid-apply at 200 is amber, and Healthy all the same.
type symbol struct {
	Name, Meaning string
	// Tone is the colour that it has in the legend.
	Tone tone
}

var (
	symbolHealthy     = &symbol{"healthy", "Healthy: clients use it", toneGood}
	symbolStandby     = &symbol{"standby", "Standby: it is well, and clients use it when none is Healthy", toneStandby}
	symbolDegraded    = &symbol{"degraded", "Degraded: clients leave it for a better one", toneWarn}
	symbolNoData      = &symbol{"no-data", "No data: clients can't use it", toneBad}
	symbolMaintenance = &symbol{"maintenance", "Maintenance: clients stay away", toneOff}
	symbolNoAnswer    = &symbol{"no-answer", "No answer: its level is not known", toneBad}

	symbols = []*symbol{symbolHealthy, symbolStandby, symbolDegraded, symbolNoData, symbolMaintenance, symbolNoAnswer}
)

// Symbol is nil for a witness, which clients have nothing to do with.
func (l level) Symbol() *symbol {
	value, err := strconv.Atoi(l.Value)
	switch {
	case l.Tone == toneUnknown:
		return nil
	case err != nil:
		return symbolNoAnswer
	case value == 0:
		return symbolMaintenance
	case value == 1:
		return symbolNoData
	case value >= healthy:
		return symbolHealthy
	case l.Tone == toneStandby:
		return symbolStandby
	}
	return symbolDegraded
}
