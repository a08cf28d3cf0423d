package cgroup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/oomlog"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func eventually(t *testing.T, what string, holds func() bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for !holds() {
		if wait.Sleep(ctx, 10*time.Millisecond) != nil {
			t.Fatal("timed out: " + what)
		}
	}
}

// hog is a process that fills a buffer, and then keeps it.
type hog struct {
	*exec.Cmd
	out *os.File
}

// startHog runs dd in a cgroup, with an OOM score.
func startHog(t *testing.T, m *Manager, path string, mib, score int) hog {
	t.Helper()
	out, in, err := os.Pipe()
	testenv.Must(t, err)
	defer in.Close()
	script := fmt.Sprintf("read go; echo %d >/proc/$$/oom_score_adj; exec dd if=/dev/zero bs=%dM count=1", score, mib)
	h := hog{exec.Command("sh", "-c", script), out}
	h.Stdout = in
	begin, err := h.StdinPipe()
	testenv.Must(t, err)
	testenv.Must(t, h.Start())
	t.Cleanup(func() {
		_ = h.Process.Kill()
		_ = h.Wait()
		out.Close()
	})
	testenv.Must(t, m.tree.Add(path, h.Process.Pid))
	testenv.Must(t, begin.Close())
	return h
}

// filled waits until the buffer is full, and returns false if the process was killed before.
func (h hog) filled() bool {
	n, _ := h.out.Read(make([]byte, 1))
	return n == 1
}

// shortHost returns a host of 64 MiB with the containers ct and ct+1, on which free is called.
func shortHost(t *testing.T, free func(*Manager) bool) *Manager {
	t.Helper()
	m := open(t, DefaultRoot)
	testenv.Must(t, m.SetHostLimit(64<<20))
	for _, id := range []int{ct, ct + 1} {
		testenv.Must(t, m.Create(id, runtime.Limits{RAM: 128 << 20}, 0))
	}
	ended := wait.Async(func() error { return m.OnOOM(t.Context(), func() bool { return free(m) }) })
	t.Cleanup(func() { testenv.Must(t, ended()) })
	eventually(t, "the decoys wait", func() bool {
		pids, _ := procsBelow(m.memory.at(m.parent, "decoys"))
		unready := func(pid int) bool { return proc.Read(pid, "oom_score_adj") != "1000\n" }
		return len(pids) == 3 && !slices.ContainsFunc(pids, unready)
	})
	return m
}

func wantKills(t *testing.T, m *Manager, id int, want int64) {
	t.Helper()
	if u, err := m.Usage(id); err != nil || u.OOMKills != want {
		t.Errorf("container %d has had %d kills, want %d: %v", id, u.OOMKills, want, err)
	}
}

// The kernel would choose the neighbor, which has the largest process and the highest score. The processes that fill
// the host neither fail nor are killed while the caller decides.
func TestKernelWaitsForTheChoiceOfAVictim(t *testing.T) {
	const workers = 8
	victims := make(chan int, workers)
	var kills atomic.Int64
	m := shortHost(t, func(m *Manager) bool {
		_ = wait.Sleep(t.Context(), 50*time.Millisecond) // far longer than the workers need to fill the host
		return m.Kill(ct+1, <-victims, func() { kills.Add(1) }) == nil
	})
	neighbor := startHog(t, m, m.Path(ct), 32, 1000)
	neighbor.filled()
	for range workers {
		worker := startHog(t, m, m.Path(ct+1), 8, 0)
		if !worker.filled() {
			t.Fatal("the new worker has not got its memory")
		}
		victims <- worker.Process.Pid
	}
	if proc.HasExited(neighbor.Process.Pid) || kills.Load() < workers/2 {
		t.Errorf("the neighbor was killed, or only %d workers were", kills.Load())
	}
	wantKills(t, m, ct, 0)
	wantKills(t, m, ct+1, kills.Load())
}

// While the host stays short, the kernel kills the next decoy as soon as the last has exited. Each kill must lead to a
// call and to a new decoy, or else the kernel runs out of decoys and kills the neighbor.
func TestLastingShortageUsesOneDecoyPerCall(t *testing.T) {
	const rounds, reaperDelay = 40, 2 * time.Second
	victim := make(chan int, 1)
	var calls, killedDecoys atomic.Int64
	m := shortHost(t, func(m *Manager) bool {
		if calls.Add(1) != rounds {
			return true
		}
		killedDecoys.Store(keyOrZero(m.memory.at(m.parent, "decoys"), m.memory.kills, "oom_kill"))
		return m.Kill(ct+1, <-victim, func() {}) == nil
	})
	startHog(t, m, m.Path(ct), 32, 1000).filled()

	began := time.Now()
	worker := startHog(t, m, m.Path(ct+1), 48, 0)
	victim <- worker.Process.Pid
	if worker.filled() {
		t.Error("the worker has got memory that the host lacks")
	}
	reaped := int64(time.Since(began) / reaperDelay) // the kernel does not wait longer for one decoy
	if killed := killedDecoys.Load(); killed > rounds+reaped {
		t.Errorf("the kernel has killed %d decoys for %d calls", killed, rounds)
	}
	wantKills(t, m, ct, 0)
}

func TestKernelChoosesIfNothingIsFreed(t *testing.T) {
	m := shortHost(t, func(*Manager) bool { return false })
	if startHog(t, m, m.Path(ct), 80, 0).filled() {
		t.Error("80 MiB have fitted into the host")
	}
	wantKills(t, m, ct, 1)
}

func TestKillEndsAFrozenProcess(t *testing.T) {
	m := open(t, DefaultRoot)
	testenv.Must(t, m.Create(ct, runtime.Limits{}, 0))
	h := startHog(t, m, m.Path(ct), 1, 0)
	h.filled()
	testenv.Must(t, m.Freeze(t.Context(), ct))
	defer m.Thaw(t.Context(), ct)
	if err := m.Kill(ct+1, h.Process.Pid, func() { t.Error("a process of another container was chosen") }); err == nil {
		t.Error("a process of another container was killed")
	}
	testenv.Must(t, m.Kill(ct, h.Process.Pid, func() {}))
	eventually(t, "it exits", func() bool { return proc.HasExited(h.Process.Pid) })
}

// The next agent names a kill once, and it stays counted although its inner cgroup is gone.
func TestKillInAnInnerCgroupIsNamedAndCounted(t *testing.T) {
	m := open(t, DefaultRoot)
	t.Setenv(oomlog.RootVariable, "/"+m.parent) // other tests kill too
	testenv.Must(t, m.Create(ct, runtime.Limits{RAM: 16 << 20}, 0))
	if _, err := m.LoggedKills(); err != nil {
		testenv.Missing(t, err)
	}
	inner := m.Path(ct) + "/inner"
	testenv.Must(t, m.tree.Create(inner))
	var kills []runtime.OOMKill
	eventually(t, "a kill is logged with its cgroup", func() bool { // the kernel does so for ten in five seconds
		h := startHog(t, m, inner, 32, 0)
		_ = h.Wait()
		next, err := New(Config{Parent: m.parent})
		testenv.Must(t, err)
		kills, _ = next.LoggedKills()
		kills = slices.DeleteFunc(kills, func(k runtime.OOMKill) bool { return k.ByHost }) // of an earlier test
		return len(kills) > 0
	})
	if kills[0] != (runtime.OOMKill{Process: "dd"}) {
		t.Errorf("the kills are %+v", kills)
	}
	testenv.Must(t, m.tree.Remove(t.Context(), inner))
	m.CountLoggedKill(ct)
	if u, _ := m.Usage(ct); u.OOMKills == 0 {
		t.Error("the kill is no longer counted")
	}
}

func TestGuaranteedCacheIsNotFree(t *testing.T) {
	m := open(t, DefaultRoot)
	const mib = 1 << 20
	testenv.Must(t, m.SetHostLimit(128*mib))
	testenv.Must(t, m.Create(ct, runtime.Limits{RAM: 128 * mib, Guarantee: 32 * mib}, 0))
	file, err := os.CreateTemp("/var/tmp", "vztest-")
	testenv.Must(t, err)
	defer os.Remove(file.Name())
	defer file.Close()
	fill(t, m, file)

	own, err := m.Memory(ct)
	testenv.Must(t, err)
	host, err := m.HostMemory()
	testenv.Must(t, err)
	for _, used := range []int64{own.Used, host.Used, 128*mib - host.Available} {
		if counted := used > 28*mib && used < 36*mib; counted != m.tree.v2 { // v1 protects nothing
			t.Errorf("the container has %+v, and the host %+v", own, host)
		}
	}
}

// The kernel reports a successful reclaim, but a process has taken the memory again.
func TestLimitIsRejectedAfterGrowthDuringTheReclaim(t *testing.T) {
	m := fullV2(t)
	use := func(cache int) map[string]string {
		return map[string]string{
			"vz/101/memory.current": fmt.Sprint(80 << 20), "vz/101/memory.stat": fmt.Sprintln("active_file", cache<<20),
		}
	}
	writeFiles(t, m.tree.root, use(70))
	reclaim := filepath.Join(m.tree.root, "vz/101/memory.reclaim")
	testenv.Must(t, syscall.Mkfifo(reclaim, 0o600))
	pipe, err := os.OpenFile(reclaim, os.O_RDWR, 0)
	testenv.Must(t, err)
	defer pipe.Close()
	const pipeSize = 4096
	_, _, errno := syscall.Syscall(syscall.SYS_FCNTL, pipe.Fd(), syscall.F_SETPIPE_SZ, pipeSize)
	if _, err := pipe.WriteString(strings.Repeat(" ", os.Getpagesize())); err != nil || errno != 0 {
		t.Fatal(err, errno)
	}

	updated := wait.Async(func() error { return m.Update(ct, runtime.Limits{RAM: 64 << 20}) })
	eventually(t, "the reclaim has begun", func() bool {
		links, _ := filepath.Glob("/proc/self/fd/*")
		opened := 0
		for _, link := range links {
			if target, _ := os.Readlink(link); target == reclaim {
				opened++
			}
		}
		return opened == 2
	})
	writeFiles(t, m.tree.root, use(10))
	_, err = pipe.Read(make([]byte, os.Getpagesize()))
	testenv.Must(t, err)
	if err := updated(); !errors.Is(err, syscall.EBUSY) {
		t.Errorf("Update = %v, want EBUSY", err)
	}
}
