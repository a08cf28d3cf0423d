package cgroup

import (
	"errors"
	"os"
	"strconv"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/vzcluster/vzcluster/runtime"
)

func TestProcStatsAreReadFromTheRightFiles(t *testing.T) {
	one := fakeHybrid(t, true)
	writeFiles(t, one.tree.root, map[string]string{
		"memory/vz/101/memory.limit_in_bytes": "1000", "memory/vz/101/memory.memsw.limit_in_bytes": "1500",
		"memory/vz/101/memory.usage_in_bytes": "300",
		"memory/vz/101/memory.stat": "cache 1\ntotal_cache 100\ntotal_rss 50\ntotal_swap " +
			"7\ntotal_inactive_file 20\n",
		"cpuset/vz/101/cpuset.effective_cpus": "1-2\n",
		"cpuacct/vz/101/cpuacct.usage_all":    "cpu user system\n0 9 9\n1 4000 6000\n2 8000 0\n",
		"blkio/vz/101/blkio.throttle.io_service_bytes_recursive": "8:0 Read 100\n8:0 Write 200\n8:0 Total 300\nTotal " +
			"300\n",
		"blkio/vz/101/blkio.throttle.io_serviced_recursive": "8:0 Read 9\n8:0 Write 8\n8:0 Total 17\nTotal 17\n",
	})
	two := fullV2(t)
	writeFiles(t, two.tree.root, map[string]string{
		"vz/101/memory.max": "1000", "vz/101/memory.swap.max": "500", "vz/101/memory.current": "300",
		"vz/101/memory.swap.current": "7",
		"vz/101/memory.stat":         "anon 50\nfile 100\ninactive_file 20\n", "vz/101/cpuset.cpus.effective": "1-2\n",
		"vz/101/cpu.stat": "usage_usec 18\nuser_usec 12\nsystem_usec 6\n",
		"vz/101/io.stat":  "8:0 rbytes=100 wbytes=200 rios=9 wios=8 dbytes=0 dios=0\n",
	})
	want := runtime.ProcStats{
		CPUs: "1-2", RAM: runtime.Memory{Size: 1000, Used: 300}, Swap: runtime.Memory{Size: 500, Used: 7},
		Parts: map[string]int64{"Cached": 100, "AnonPages": 50, "Inactive(file)": 20},
		Disks: []runtime.DiskIO{{Device: "8:0", Read: 100, Written: 200, Reads: 9, Writes: 8}},
	}
	for name, c := range map[string]struct {
		m     *Manager
		times []runtime.CPUTime
	}{
		"v1": {one, []runtime.CPUTime{{CPU: 1, User: 4, System: 6}, {CPU: 2, User: 8}}},
		// It does not say which CPU it was.
		"v2": {two, []runtime.CPUTime{{CPU: 1, User: 6, System: 3}, {CPU: 2, User: 6, System: 3}}},
	} {
		want.CPUTimes = c.times
		got := c.m.MemoryStats(ct)
		got.CPUs = c.m.CPUStats(ct).CPUs
		got.CPUTimes = c.m.CPUStats(ct).CPUTimes
		got.Disks = c.m.DiskStats(ct).Disks
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

func TestFindOutsideContainers(t *testing.T) {
	m := fullV2(t)
	for _, pid := range []int{os.Getpid(), 1 << 22} {
		if id, err := m.Find(pid); !errors.Is(err, runtime.ErrNotFound) {
			t.Errorf("process %s is in container %d: %v", strconv.Itoa(pid), id, err)
		}
	}
}
