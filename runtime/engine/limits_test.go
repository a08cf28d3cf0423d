package engine_test

import (
	"fmt"
	"os"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// limitProbe tries to raise the memory limit, and prints it. Like Java, it insists on four controllers on cgroup v1.
const limitProbe = `cd /sys/fs/cgroup; limit=memory.max
if [ ! -e $limit ]; then
	for c in cpu cpuacct cpuset memory; do grep -qE " - cgroup .*,$c(,|$)" /proc/self/mountinfo || exit; done
	cd memory; limit=memory.limit_in_bytes
	mount -o remount,bind,rw $(pwd -P)
fi
for file in memory.memsw.limit_in_bytes $limit; do (echo 1G >$file) 2>/dev/null; done
cat $limit`

func TestCgroupShowsTheMemoryLimit(t *testing.T) {
	h, s := newHost(t)
	check := func(when string) {
		t.Helper()
		if got := h.run(limitProbe); got != fmt.Sprint(s.Limits.RAM) {
			t.Errorf("%s, with nesting %t, the container sees %q bytes of %d", when, s.Nesting, got, s.Limits.RAM)
		}
	}
	for _, s.Nesting = range []bool{false, true} {
		must(t, h.Lifecycle.Start(t.Context(), s))
		check("at first")
		must(t, h.Suspender.Suspend(t.Context(), s))
		must(t, h.Lifecycle.Start(t.Context(), s))
		s.Limits.RAM += 32 << 20
		must(t, h.Updater.Update(s.ID, s.Limits))
		check("after a restore and a resize")
		must(t, h.Lifecycle.Kill(t.Context(), s.ID))
	}
}

// The test does what Docker does for --memory.
func TestNestingDelegatesMemoryOnCgroupV1(t *testing.T) {
	if _, err := os.Stat("/sys/fs/cgroup/memory"); err != nil {
		t.Skip("the host has cgroup v2")
	}
	h, s := newHost(t)
	s.Nesting = true
	must(t, h.Lifecycle.Start(t.Context(), s))
	const enter = "set -e; cd /sys/fs/cgroup/memory; "
	h.run(enter + `mkdir empty used; echo 8M | tee empty/memory.limit_in_bytes used/memory.limit_in_bytes
		(cd /; exec setsid sleep 600) </dev/null >/dev/null 2>&1 &
		echo $! >used/cgroup.procs`)
	must(t, h.Suspender.Suspend(t.Context(), s))
	must(t, h.Lifecycle.Start(t.Context(), s))
	got := h.run(enter + `echo $(cat */memory.limit_in_bytes; wc -l <used/cgroup.procs)
		mkdir new empty/new; echo 0 >used/memory.failcnt`)
	if got != "8388608 8388608 1" {
		t.Errorf("after a restore, the two limits and the number of processes are %q", got)
	}

	must(t, h.Lifecycle.Kill(t.Context(), s.ID))
	s.Nesting = false
	must(t, h.Lifecycle.Start(t.Context(), s))
	h.run(enter + "mount -o remount,bind,rw $PWD; ! mkdir other")
}

func TestInitHasTheLowestOOMScore(t *testing.T) {
	if proc.Read(os.Getpid(), "oom_score_adj") != "0\n" {
		t.Skip("init would inherit the OOM score of this process")
	}
	h, s := newHost(t)
	must(t, h.Lifecycle.Start(t.Context(), s))
	h.run(`for score in 0 500; do
		setsid sleep 600 </dev/null >/dev/null 2>&1 &
		echo $score >/proc/$!/oom_score_adj && echo $! >>/root/workers || exit
	done`)
	must(t, h.Updater.ProtectInit(s.ID))
	check := func(when string) {
		t.Helper()
		got := h.run("for p in 1 self $(cat /root/workers); do cat /proc/$p/oom_score_adj; done | xargs")
		if got != "0 59 59 500" {
			t.Errorf("%s, init, a command and two workers have the scores %s", when, got)
		}
	}
	check("at first")
	must(t, h.Suspender.Suspend(t.Context(), s))
	must(t, h.Lifecycle.Start(t.Context(), s))
	check("after a restore")
}
