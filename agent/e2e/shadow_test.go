package e2e

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/e2e/shadowtest"
)

// TestEveryPageSurvivesMigrations migrates a workload that changes its memory in every way that it can, and that
// compares each page with a shadow copy.
func TestEveryPageSurvivesMigrations(t *testing.T) {
	k := sharedLab(t)
	c := k.run("shadow", "busybox", "--ram", "1G", "--cpus", "2")
	k.copyProgram(c, shadowtest.Build(t), "/bin/shadow")
	k.inside(c.Name, shadowtest.Start)
	there := k.otherHost(c.Host)
	migrate := func(to string) {
		r := k.migrate(c.Name, to)
		t.Logf("%s -> %s: downtime %.0f ms, total %.0f ms, %d MiB", r.From, r.To, r.DowntimeMS, r.TotalMS, r.Bytes>>20)
	}

	// The memory use can only be compared exactly while the workload pauses.
	k.inside(c.Name, shadowtest.Check)
	before := k.memoryUse(c.Name)
	migrate(there)
	after := k.memoryUse(c.Name)
	t.Logf("memory use: %d MiB on the source, %d MiB on the target", before>>20, after>>20)
	if after > before*11/10 || after < before*8/10 {
		t.Error("the target charges the container much more or less memory than the source")
	}
	k.inside(c.Name, shadowtest.Check+" && "+shadowtest.Resume)

	for i := range 2 * sized(1, 15) {
		migrate([]string{c.Host, there}[i%2])
		k.inside(c.Name, shadowtest.Check+" && "+shadowtest.Resume)
	}

	// The limit refuses this migration after the pre-copy rounds. The next one must not rely on what they left.
	k.mustFail(7, []string{"limit is 1ms"}, "migrate", c.Name, "--max-downtime", "1ms")
	k.waitFor("write tracking ends", recoveryTimeout, func() error {
		if n := k.inside(c.Name, "cat /proc/[0-9]*/smaps 2>/dev/null | grep -c '^VmFlags:.* uw' || true"); n != "0" {
			return fmt.Errorf("%s mappings are tracked", n)
		}
		return nil
	})
	migrate(c.Host)
	k.inside(c.Name, shadowtest.Check)
}

// memoryUse returns the bytes that are charged to a container, without its cache of files. Unlike the resident size of
// the processes, that includes the unmapped parts of huge pages.
func (k *kit) memoryUse(name string) int64 {
	k.t.Helper()
	c := k.show(name)
	out, _ := k.on(c.Host, fmt.Sprintf(`cd /sys/fs/cgroup; cd memory/vz/%[1]d 2>/dev/null || cd vz/%[1]d
		echo use $(cat memory.current memory.usage_in_bytes 2>/dev/null); cat memory.stat`, c.ID))
	stat := map[string]int64{}
	for line := range strings.Lines(out) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		stat[key], _ = strconv.ParseInt(value, 10, 64)
	}
	if stat["use"] == 0 {
		k.t.Fatalf("cannot read the memory use of %s: %s", name, out)
	}
	if cache, v1 := stat["total_cache"]; v1 {
		return stat["use"] - cache + stat["total_shmem"]
	}
	return stat["use"] - stat["file"] + stat["shmem"]
}
