package admin

import "testing"

func TestSymbolsAreWhatClientsDo(t *testing.T) {
	for l, want := range map[level]*symbol{
		newLevel(255, "Authoritative", "Primary"): symbolHealthy,
		newLevel(200, "MidApply", "Primary"):      symbolHealthy,
		newLevel(190, "Unconfirmed", "Primary"):   symbolDegraded,
		newLevel(100, "Authoritative", "Backup"):  symbolStandby,
		newLevel(2, "InvalidTopology", "Backup"):  symbolDegraded,
		newLevel(1, "NoData", "Backup"):           symbolNoData,
		newLevel(0, "Maintenance", "Primary"):     symbolMaintenance,
		newLevel(1, "NoData", ""):                 nil,
		noAnswer:                                  symbolNoAnswer,
	} {
		if got := l.Symbol(); got != want {
			t.Errorf("%v has %v, want %v", l, got, want)
		}
	}
}
