package migrate

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

func TestCopiesThatStopFittingAbortTheMigration(t *testing.T) {
	ctx := testContext(t)
	r := newRun(t, cluster.ModeLive)
	r.hook = func(at Failpoint, _ string) error {
		if at == FailpointSourceFreeze { // the parent of the workers has exited
			r.footprint = runtime.Footprint{
				Limit: 1 << 30, Used: 1 << 28, Sharing: runtime.Sharing{Shared: 1 << 30, Copies: 1 << 30},
			}
		}
		return nil
	}
	r.start(ctx)
	r.settle(ctx, "")
	r.verify()
	if reason := r.op().Error; r.container().Host != "a" || !strings.Contains(reason, "as copies") {
		t.Errorf("the container is on %s, the reason is %q", r.container().Host, reason)
	}
}

func TestCopiesCountAgainstTheTargetsMemoryAndDisk(t *testing.T) {
	const gib = 1 << 30
	o := SourceInfo{Level: cluster.CurrentLevel, Live: true, Facts: runtime.Facts{CRIU: oldestCRIU}}
	o.Need.RAM = gib
	o.Need.Memory = runtime.Footprint{Used: gib, Sharing: runtime.Sharing{Shared: 8 * gib, Copies: 2 * gib}}
	for free, want := range map[runtime.Capacity]string{
		{Disk: 9 * gib, RAM: 3 * gib}: "",
		{Disk: 8 * gib, RAM: 3 * gib}: "checkpoint",
		{Disk: 9 * gib, RAM: 2 * gib}: "of memory",
	} {
		found := CheckTarget(o, TargetInfo{Facts: o.Facts, Free: free})
		if (len(found) > 0) != (want != "") || want != "" && !strings.Contains(found[0].What, want) {
			t.Errorf("with %+v: found %v, want %q", free, found, want)
		}
	}
}
