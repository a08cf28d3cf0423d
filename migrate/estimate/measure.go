package estimate

import (
	"os"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// Measure counts what the running processes pids hold, and measures the speed of this host. It skips processes that
// have exited.
func Measure(pids []int) Container {
	c := Container{Slowness: recentSlowness()}
	seen := map[string]bool{}
	isFirstIn := func(pid int, kind string) bool {
		namespace := proc.Link(pid, "ns/"+kind)
		first := namespace != "" && !seen[namespace]
		seen[namespace] = true
		return first
	}
	for _, pid := range pids {
		threads := entries(pid, "task")
		if threads == 0 {
			continue
		}
		c.Processes++
		c.Threads += threads
		c.Files += entries(pid, "fd")
		c.Mappings += lines(pid, "maps")
		if isFirstIn(pid, "mnt") {
			c.Mounts += lines(pid, "mountinfo")
		}
		if isFirstIn(pid, "net") {
			c.Connections += socketsInUse(pid, "sockstat", "TCP") + socketsInUse(pid, "sockstat6", "TCP6")
		}
	}
	return c
}

// socketsInUse reads a line such as "TCP: inuse 4 orphan 0" for the network namespace of a process.
func socketsInUse(pid int, file, protocol string) int {
	words := proc.Fields(proc.Read(pid, "net/"+file)).Words(protocol)
	if len(words) < 2 {
		return 0
	}
	n, _ := strconv.Atoi(words[1]) // zero only lowers the prediction
	return n
}

func lines(pid int, file string) (n int) {
	_ = proc.Lines(proc.Path(pid, file), func([]byte) error { // the process may exit meanwhile
		n++
		return nil
	})
	return n
}

func entries(pid int, dir string) (n int) {
	f, err := os.Open(proc.Path(pid, dir))
	if err != nil {
		return 0
	}
	defer f.Close()
	for range proc.DirEntries(int(f.Fd()), make([]byte, 4<<10)) {
		n++
	}
	return n
}

// referenceProbe is the CPU time of probe on the reference machine.
const referenceProbe = 200 * time.Microsecond

// measured holds the last result of slowness.
var measured struct {
	sync.Mutex
	slowness float64
	at       time.Time
}

// recentSlowness reuses a measurement for some seconds, so that a drain does not repeat it for each container.
func recentSlowness() float64 {
	measured.Lock()
	defer measured.Unlock()
	if time.Since(measured.at) > 10*time.Second {
		measured.slowness = slowness()
		measured.at = time.Now()
	}
	return measured.slowness
}

// slowness compares the CPU time of probe with that on the reference machine. CPU time does not include the waits for a
// CPU, which change from one moment to the next.
func slowness() float64 {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var took [15]time.Duration
	for i := range took {
		began := threadTime()
		probe()
		took[i] = threadTime() - began
	}
	slices.Sort(took[:])
	if median := took[len(took)/2]; median > 0 {
		return float64(median) / float64(referenceProbe)
	}
	return 1
}

// probe does the kind of work that CRIU spends its time on: it reads files in /proc, maps memory and takes page faults.
// Only its duration matters, so it ignores errors.
func probe() {
	for range 4 {
		_, _ = os.ReadFile("/proc/thread-self/status")
		pages, err := unix.Mmap(-1, 0, 16<<12, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
		if err != nil {
			continue
		}
		for i := 0; i < len(pages); i += 1 << 12 {
			pages[i] = 1
		}
		_ = unix.Munmap(pages)
	}
}

func threadTime() time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &t) // zero if it fails
	return time.Duration(t.Nano())
}
