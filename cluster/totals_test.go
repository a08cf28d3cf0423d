package cluster

import "testing"

func TestTotalsHaveAPlaceForEveryModeAndBucket(t *testing.T) {
	if len(Totals{}.Migrations) != len(Modes()) || len(MigrationTotals{}.Downtimes) != len(DowntimeBoundsMS())+1 {
		t.Error("the arrays of Totals do not match Modes and DowntimeBoundsMS")
	}
}
