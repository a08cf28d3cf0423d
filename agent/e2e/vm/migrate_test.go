package vm

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// The other tests assume that the machines have separate kernels, only cgroup v2, and different clocks.
func TestMachinesAreSeparate(t *testing.T) {
	k := sharedLab(t)
	boots := map[string]string{}
	for _, m := range k.lab.Machines() {
		id := k.on(m.Name, "cat /proc/sys/kernel/random/boot_id")
		if other := boots[id]; other != "" {
			t.Errorf("%s and %s have one kernel", m.Name, other)
		}
		boots[id] = m.Name
		if got := k.on(
			m.Name, "stat -f -c %T /sys/fs/cgroup; ls /sys/fs/cgroup/cgroup.controllers",
		); !strings.HasPrefix(got, "cgroup2fs\n") {
			t.Errorf("%s has at /sys/fs/cgroup: %s", m.Name, got)
		}
	}
	// clocks returns a kernel's boot time by this machine's clock, and how far its wall clock is ahead.
	clocks := func(host string) (booted time.Time, ahead float64) {
		asked := time.Now()
		var up, wall float64
		if _, err := fmt.Sscan(k.on(host, `echo $(cut -d" " -f1 /proc/uptime) $(date +%s)`), &up, &wall); err != nil {
			t.Fatal(err)
		}
		return asked.Add(-time.Duration(up * float64(time.Second))), wall - float64(asked.Unix())
	}
	booted1, ahead1 := clocks("host1")
	booted2, ahead2 := clocks("host2")
	if later := booted2.Sub(booted1); later < 5*time.Second || ahead2-ahead1 < 1000 {
		t.Errorf("host2 was booted %s after host1; its wall clock is %.0f s ahead", later, ahead2-ahead1)
	}
}

// The container migrates live, and back by post-copy. Few build machines permit post-copy, but these machines do.
func TestBusyboxMigratesAndReturns(t *testing.T) {
	k := sharedLab(t)
	k.randomizeAddresses()
	c := k.run("small", "busybox")
	k.installProgram("small", shared.traffic, "serve :9000 /var/log/counter")
	client := k.count(address(c) + ":9000")
	for _, mode := range []string{cluster.ModeLive, cluster.ModePostCopy} {
		k.migrateWithMode(mode, "small")
		client.waitForProgress()
	}
	last := client.finish()
	if got := k.inside("small",
		"awk '$1 != NR {print \"wrong at \" NR; exit} END {print NR}' /var/log/counter"); got != fmt.Sprint(last) {
		t.Errorf("the file holds %s values, the client saw %d", got, last)
	}
}

// waitForSystemd waits until systemd has finished booting, and checks that no unit has failed.
func (k *kit) waitForSystemd(name string) {
	k.t.Helper()
	k.waitFor("systemd of "+name, func() error {
		out, err := k.try(nil, "exec", name, "--", "systemctl", "is-system-running", "--wait")
		switch strings.TrimSpace(out) {
		case "running":
			return nil
		case "degraded":
			failed, _ := k.try(nil, "exec", name, "--", "systemctl", "--failed", "--no-legend")
			k.t.Fatalf("units of %s have failed: %s", name, failed)
		}
		return errors.Join(fmt.Errorf("got %q", out), err)
	})
}

func TestSystemdMigratesAndReturns(t *testing.T) {
	testenv.NeedLong(t)
	k := sharedLab(t)
	c := k.run("whole", debian, "--ram", "256M")
	// An exec during the boot must not cost units their limits.
	k.inside("whole", "sleep 3600 </dev/null >/dev/null 2>&1 &")
	k.waitForSystemd("whole")
	k.inside("whole", "redis-cli config set protected-mode no && redis-cli config set bind '* -::*'")
	client := k.count(address(c) + ":6379")
	pid := k.inside("whole", "systemctl show -p MainPID redis-server")
	k.inside("whole", "systemctl set-property --runtime redis-server MemoryMax=100M TasksMax=33 CPUWeight=77")
	limits := k.limits(c.Host, c.ID)
	for _, want := range []string{"memory.max:104857600", "pids.max:33", "cpu.weight:77"} {
		if !strings.Contains(limits, "./system.slice/redis-server.service/"+want+"\n") {
			t.Errorf("%s is missing in\n%s", want, limits)
		}
	}
	for range 2 {
		r := k.migrate("whole")
		client.waitForProgress()
		now := strings.Split(k.limits(r.To, c.ID), "\n")
		for limit := range strings.SplitSeq(limits, "\n") { // a timer may have started another unit
			if !slices.Contains(now, limit) {
				t.Errorf("on %s %s is lost", r.To, limit)
			}
		}
		k.waitForSystemd("whole")
	}
	last := client.finish()
	if got := k.inside("whole", "redis-cli get counter"); got != fmt.Sprint(last) {
		t.Errorf("redis has counted to %s, its client to %d", got, last)
	}
	if got := k.inside("whole", "systemctl show -p MainPID redis-server"); got != pid {
		t.Errorf("redis was %s and is %s: it was restarted", pid, got)
	}
	// systemd still manages its cgroups.
	k.inside("whole", "systemctl restart nginx && systemctl is-active nginx")
}
