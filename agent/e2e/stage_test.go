package e2e

import (
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/e2e/shadowtest"
	"github.com/vzcluster/vzcluster/runtime/sys/fault"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// TestStagedMemory migrates the workload with the shadow copy while none of its mappings is shared since a fork, so
// that the restore takes most pages from the stage.
func TestStagedMemory(t *testing.T) {
	k := sharedLab(t)
	c := k.run("staged", "busybox", "--ram", "1G", "--cpus", "2")
	k.copyProgram(c, shadowtest.Build(t), "/bin/shadow")
	k.inside(c.Name, shadowtest.Alone+" && "+shadowtest.Check)
	hosts := []string{k.otherHost(c.Host), c.Host}

	before := k.memoryUse(c.Name)
	k.migrate(c.Name, hosts[0])
	if after := k.memoryUse(c.Name); after > before*11/10 || after < before*9/10 {
		t.Errorf("the container uses %d MiB on the source and %d MiB on the target", before>>20, after>>20)
	}
	// The first region has 64 MiB and does not ask for huge pages.
	huge := k.inside(c.Name,
		`awk '/^100000000000-/ { found = 1 } found && /^AnonHugePages/ { print $2; exit }' /proc/$(pidof shadow)/smaps`)
	policy, _ := os.ReadFile("/sys/kernel/mm/transparent_hugepage/enabled")
	if kib, _ := strconv.Atoi(huge); kib == 0 && len(policy) > 0 && !strings.Contains(string(policy), "[never]") {
		t.Error("the restore has taken no huge page from the stage")
	}
	for i := range 2 * sized(1, 15) {
		k.inside(c.Name, shadowtest.Check+" && "+shadowtest.Resume)
		r := k.migrate(c.Name, hosts[(i+1)%2])
		t.Logf("%s -> %s: downtime %.0f ms, total %.0f ms", r.From, r.To, r.DowntimeMS, r.TotalMS)
	}
	k.inside(c.Name, shadowtest.Check)

	// Both fallbacks would hide a failure.
	for _, host := range hosts {
		log, _ := os.ReadFile(k.lab.Log(host))
		for line := range strings.Lines(string(log)) {
			if strings.Contains(line, "container="+strconv.Itoa(c.ID)+" ") &&
				(strings.Contains(line, "failed to stage") || strings.Contains(line, "restore failed")) {
				t.Errorf("%s: %s", host, line)
			}
		}
	}
}

// TestFaultsDuringStaging injects the faults of the crash matrix that concern write tracking and the stage, and
// requires that they occur.
func TestFaultsDuringStaging(t *testing.T) {
	testenv.NeedLong(t)
	c := newCrashLab(t, "stage", 3)
	for _, h := range []injection{
		{"source", "tracer.started", 1, fault.Kill}, // the helper injects system calls
		{"source", "tracer.started", 1, fault.Fail},
		{"source", "source.round", 1, fault.Kill}, // pages are write-protected
		{"source", "source.round", 2, fault.Fail},
		{"target", "criu.staging", 1, fault.Child}, // CRIU is in the container's cgroup
		{"target", "criu.staging", 1, fault.Kill},
		{"target", "criu.staging", 1, fault.Fail},
		{"target", "target.staged", 1, fault.Child}, // the runs are offered
		{"target", "target.staged", 1, fault.Kill},
		{"target", "criu.restore.post-restore", 1, fault.Fail}, // the pages are moved
	} {
		if outcome := c.runCase(crashCase{injection: h}, stableTime); outcome != "continued" {
			t.Errorf("%s: the outcome is %s", h, outcome)
		}
	}
}
