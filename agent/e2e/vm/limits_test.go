package vm

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// limits returns all limits in a container's cgroup and its descendants on a host.
func (k *kit) limits(host string, id int) string {
	k.t.Helper()
	return k.on(host,
		fmt.Sprintf("cd /sys/fs/cgroup/vz/%d && find . -name '*.max' -o -name '*.high' -o -name cpu.weight -o -name "+
			"cgroup.subtree_control | sort | xargs grep -H ''", id))
}

// A container's cgroup v2 limits apply on the target from the first moment.
func TestLimitsHold(t *testing.T) {
	testenv.NeedLong(t)
	k := sharedLab(t)
	c := k.run("tight", "busybox", "--ram", "64M", "--swap", "8M")
	k.vz("set", "tight", "--cpus", "0.5")
	before := k.limits(c.Host, c.ID)
	for _, want := range []string{"./memory.max:67108864", "./memory.swap.max:8388608", "./cpu.max:50000 100000"} {
		if !strings.Contains(before, want+"\n") {
			t.Fatalf("%s is missing in\n%s", want, before)
		}
	}
	r := k.migrate("tight")
	if after := k.limits(r.To, c.ID); after != before {
		t.Errorf("the limits were\n%s\nand are\n%s", before, after)
	}
	// A process in the container exceeds the memory limit.
	if out, err := k.try(nil, "exec", "tight", "--", "sh", "-c", "head -c 200m /dev/zero | tail"); err == nil {
		t.Errorf("200 MiB fit into 64: %.100q", out)
	}
	if kills := k.on(r.To, fmt.Sprintf("sed -n 's/^oom_kill //p' /sys/fs/cgroup/vz/%d/memory.events",
		c.ID)); kills == "0" || kills == "" {
		t.Errorf("the OOM kill count is %q", kills)
	}
}

// On cgroup v2 the write rate limit also covers writes through the page cache, before and after a migration.
func TestWriteRateHolds(t *testing.T) {
	testenv.NeedLong(t)
	k := sharedLab(t)
	c := k.run("slow", "busybox")
	k.vz("set", "slow", "--write-rate", "1M", "--read-iops", "400")
	holds := func(host string) {
		if got := k.on(host, fmt.Sprintf("cat /sys/fs/cgroup/vz/%d/io.max", c.ID)); strings.Count(got,
			"wbps=1048576") != 1 {
			t.Errorf("on %s the limits are %q; on a second device, they would halve the rate", host, got)
		}
		for _, how := range []string{"bs=64k count=96 conv=fsync", "bs=1M count=6 oflag=direct"} {
			began := time.Now()
			k.inside("slow", "dd if=/dev/zero of=/file "+how+" && rm /file")
			took := time.Since(began)
			if t.Logf("on %s, dd %s took %v", host, how, took); took < 4*time.Second {
				t.Errorf("on %s 6 MiB were written in %v, at 1 MiB a second", host, took)
			}
		}
	}
	holds(c.Host)
	holds(k.migrate("slow").To)
}

// The disk limit is enforced, is visible in the container, and can grow while the container runs.
func TestDiskLimitHolds(t *testing.T) {
	testenv.NeedLong(t)
	k := sharedLab(t)
	k.run("small", "busybox", "--host", "host1", "--disk", "40M")
	write := func(file string, size int) error {
		_, err := k.try(nil, "exec", "small", "--", "dd", "if=/dev/zero", "of="+file, "bs=1M",
			fmt.Sprintf("count=%d", size))
		return err
	}
	if err := write("/file", 30); err != nil {
		t.Fatal(err)
	}
	holds := func() {
		t.Helper()
		if write("/more", 20) == nil {
			t.Error("50 MiB went into 40")
		}
		// The image, which also holds the structures of ext4, is rounded up to a whole MiB.
		if size := k.inside("small", "df -m / | awk 'END { print $2 }'"); size != "40" && size != "41" {
			t.Errorf("df shows a disk of %s MiB", size)
		}
	}
	holds()
	k.vz("restart", "small") // with a full disk
	k.inside("small", "rm /more")
	k.vz("migrate", "small")
	k.vz("migrate", "small", "host1")
	holds()
	k.vz("set", "small", "--disk", "80M")
	if err := write("/more", 40); err != nil {
		t.Errorf("with a larger limit: %v", err)
	}
}

// Java and .NET find no limit in the cgroup of a service, and then ask sysinfo(2), as BusyBox's free does.
func TestSysinfoShowsTheMemoryLimit(t *testing.T) {
	testenv.NeedLong(t)
	k := sharedLab(t)
	k.run("sized", "busybox")
	const total = `free -m | awk '/^Mem/ && $4 > 0 && $4 <= $2 { print $2 }'`
	check := func(when, want string) {
		t.Helper()
		got := k.inside("sized", total+`
			mkdir -p /sys/fs/cgroup/slice/service && echo $$ >/sys/fs/cgroup/slice/service/cgroup.procs && `+total)
		if got != want+"\n"+want {
			t.Errorf("%s, a command and a service see %q MiB of %s", when, got, want)
		}
	}
	check("at first", "128")
	k.vz("set", "sized", "--ram", "192M")
	check("after a resize", "192")
	k.migrate("sized")
	check("after a migration", "192")

	// An agent with CAP_SYS_RESOURCE must not make its score the lowest that a process may set.
	k.inside("sized", "! grep -qx 0 /proc/self/oom_score_adj && echo 0 >/proc/self/oom_score_adj")
}
