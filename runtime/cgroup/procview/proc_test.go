package procview

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/vzcluster/vzcluster/runtime"
)

const mib = 1 << 20

// one has two CPUs of a host with four, and has used each for a second.
func one() runtime.ProcStats {
	return runtime.ProcStats{
		CPUs: "1-2", CPUTimes: []runtime.CPUTime{{CPU: 1, User: 600_000, System: 400_000}, {CPU: 2, User: 1_000_000}},
		RAM: runtime.Memory{Size: 100 * mib, Used: 30 * mib}, Swap: runtime.Memory{Size: 50 * mib, Used: mib},
		Parts: map[string]int64{
			"Active(file)": 5 * mib, "Inactive(file)": 3 * mib, "SReclaimable": mib, "AnonPages": 20 * mib,
			"Cached": 8 * mib,
		},
		Disks: []runtime.DiskIO{{Device: "8:0", Read: 1024, Written: 4096, Reads: 1, Writes: 2}},
	}
}

func same(t *testing.T, got, want string) {
	t.Helper()
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestMeminfo(t *testing.T) {
	host := `MemTotal:       24683728 kB
MemFree:        20540616 kB
MemAvailable:   23540616 kB
Cached:          1000000 kB
SwapTotal:         40960 kB
SwapFree:          40960 kB
AnonPages:       1000000 kB
Mlocked:           14808 kB
VmallocTotal:   34359738367 kB
HugePages_Total:       0
`
	same(t, meminfo(host, one()), `MemTotal:         102400 kB
MemFree:           71680 kB
MemAvailable:      80896 kB
Cached:             8192 kB
SwapTotal:         40960 kB
SwapFree:          39936 kB
AnonPages:         20480 kB
Mlocked:               0 kB
VmallocTotal:   34359738367 kB
HugePages_Total:       0
`)
	unlimited := one()
	unlimited.RAM.Size = -1
	same(t, meminfo(host, unlimited), host)
}

func TestStat(t *testing.T) {
	host := `cpu  9 9 9 9 9 9 9 9 9 9
cpu0 9 9 9 9 9 9 9 9 9 9
intr 77 1 2 3
ctxt 88
btime 1000
procs_running 9
procs_blocked 9
`
	now := clock{up: 10 * time.Second, ahead: -3990 * time.Second}
	same(t, stat(host, one(), now, runtime.Tasks{Running: 2, Blocked: 1, All: 7}), `cpu  160 0 40 1800 0 0 0 0 0 0
cpu1 60 0 40 900 0 0 0 0 0 0
cpu2 100 0 0 900 0 0 0 0 0 0
intr 77
ctxt 88
btime 4990
procs_running 2
procs_blocked 1
`)
}

func TestCPUInfo(t *testing.T) {
	host := "processor\t: 0\nflags\t\t: fpu\n\nprocessor\t: 1\nflags\t\t: fpu\n\nprocessor\t: 2\nflags\t\t: " +
		"fpu\n\nHardware\t: board\n"
	same(t, cpuinfo(host, one()),
		"processor\t: 1\nflags\t\t: fpu\n\nprocessor\t: 2\nflags\t\t: fpu\n\nHardware\t: board\n\n")
}

func TestDiskstats(t *testing.T) {
	host := `   7       0 loop0 3811 72 685406 3377 44763 35476 49709806 239096 0 34716 263501 220 0 3760304 260 6375 20768
   8       0 sda 3811 72 685406 3377 44763 35476 49709806 239096 0 34716 263501 220 0 3760304 260 6375 20768
`
	same(t, diskstats(host, one()), "   8       0 sda 1 0 2 0 2 0 8 0 0 0 0 0 0 0 0 0 0\n")
}

func TestSwaps(t *testing.T) {
	const heading = "Filename\t\t\t\tType\t\tSize\t\tUsed\t\tPriority\n"
	same(t, swaps(heading, one()), heading)
	same(t, swaps(heading+"/dev/zram0 partition 20480 5 100\n/swap file 20480 0 -2\n", one()),
		heading+"none\t\t\t\t\tvirtual\t\t40960\t\t1024\t\t0\n")
}

// After a minute at load 2, each average has risen according to its time constant.
func TestLoads(t *testing.T) {
	tasks, gone := runtime.Tasks{Running: 1, Blocked: 1, All: 5}, error(nil)
	ls := &loads{of: map[int]*load{}, tasks: func(int) (runtime.Tasks, error) { return tasks, gone }}
	same(t, loadavg(ls.read(101), "33"), "0.00 0.00 0.00 1/5 33\n")
	for range int(time.Minute / sampleInterval) {
		ls.sampleAll()
	}
	same(t, loadavg(ls.read(101), "33"), "1.26 0.36 0.13 1/5 33\n")
	ls.of[101].read = time.Now().Add(-idleTimeout)
	ls.sampleAll()
	if len(ls.of) != 0 {
		t.Error("it is counted though nobody reads it")
	}
	ls.read(101)
	gone = errors.New("no such container")
	ls.sampleAll()
	if len(ls.of) != 0 {
		t.Error("it is counted though it is gone")
	}
}

// Sequential reads get the text once. A read that starts near the end of the file gets its last part.
func TestPartsOfAFile(t *testing.T) {
	text, long := "first\nsecond\nlast\n", strings.Repeat("x", tailSize)+"last\n"
	for _, c := range []struct {
		text   string
		off    int64
		length int
		want   string
	}{
		{text, 0, 6, "first\n"},
		{text, 6, 100, "second\nlast\n"},
		{text, int64(len(text)), 100, ""},
		{text, fileSize / 2, 100, ""},
		{text, fileSize - tailSize, tailSize, text},
		{text, fileSize - tailSize + int64(len(text)), tailSize, ""},
		{long, fileSize - tailSize, tailSize, long[5:]},
		{long, fileSize - 5, 5, "last\n"},
	} {
		same(t, textAt(c.text, c.off, c.length), c.want)
	}
}

func TestTextsTakeBoundedMemory(t *testing.T) {
	f := &file{server: newServer(noContainers{})}
	k := &f.texts
	greedy, other := []*handle{}, &handle{file: f, container: 102}
	for range 2 * maxCached / mib {
		o := &handle{file: f, container: 101}
		o.cache(strings.Repeat("x", mib))
		greedy = append(greedy, o)
	}
	other.cache("text")
	if k.used[101] != maxCached || other.cached == "" {
		t.Errorf("%v bytes are kept, for another one %q", k.used, other.cached)
	}
	for _, o := range append(greedy, other) {
		o.Release(t.Context())
	}
	if len(k.used) != 0 {
		t.Errorf("when all are closed %v are kept", k.used)
	}
}
