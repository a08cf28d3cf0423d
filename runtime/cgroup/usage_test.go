package cgroup

import (
	"path/filepath"
	"reflect"
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
)

func TestUsageIsReadFromTheRightFiles(t *testing.T) {
	waits := func(dir string) map[string]string {
		files := map[string]string{}
		for name, total := range map[string]string{"cpu": "11", "memory": "12", "io": "13"} {
			files[filepath.Join(dir, name+".pressure")] = "some avg10=0.00 avg60=0.00 avg300=0.00 total=" + total +
				"\nfull avg10=0.00 avg60=0.00 avg300=0.00 total=5\n"
		}
		return files
	}
	one := fakeHybrid(t, true)
	writeFiles(t, one.tree.root, map[string]string{
		"memory/vz/101/memory.usage_in_bytes": "50000",
		"memory/vz/101/memory.stat": "inactive_file 1\ntotal_inactive_file 10000\ntotal_rss " +
			"3\ntotal_shmem 2\n",
		"memory/vz/101/memory.oom_control": "oom_kill_disable 0\noom_kill 2\n",
		"cpuacct/vz/101/cpuacct.usage":     "7000999", "pids/vz/101/pids.current": "5",
		"blkio/vz/101/blkio.throttle.io_service_bytes_recursive": "8:0 Read 100\n8:0 Write 200\n8:0 Total 300\n8:16 " +
			"Read 1\n8:16 Write 2\n8:16 Total 3\nTotal 303\n",
		"blkio/vz/101/blkio.throttle.io_serviced_recursive": "8:0 Read 9\n8:0 Write 8\n8:0 Total 17\nTotal 17\n",
	})
	two := fullV2(t)
	writeFiles(t, two.tree.root, map[string]string{
		"vz/101/memory.current": "50000", "vz/101/memory.stat": "anon 3\nshmem 2\ninactive_file 10000\n",
		"vz/101/memory.events": "oom 2\noom_kill 2\n",
		"vz/101/cpu.stat":      "usage_usec 7000\nuser_usec 1\n", "vz/101/pids.current": "5",
		"vz/101/io.stat": "8:0 rbytes=100 wbytes=200 rios=9 wios=8 dbytes=0 dios=0\n8:16 rbytes=1 wbytes=2\n",
	})
	want := runtime.Usage{
		RAM: 40000, Own: 5, Shmem: 2,
		CPUUsec: 7000, PIDs: 5, OOMKills: 2, Read: 101, Written: 202, Reads: 9, Writes: 8,
	}
	for dir, m := range map[string]*Manager{"unified/vz/101": one, "vz/101": two} {
		if u, err := m.Usage(ct); err != nil || u != want {
			t.Errorf("without pressure, below %s: %+v, %v", dir, u, err)
		}
		writeFiles(t, m.tree.root, waits(dir))
		want := want
		want.Pressure = &runtime.Pressure{CPU: 11, RAM: 12, IO: 13}
		if u, err := m.Usage(ct); err != nil || !reflect.DeepEqual(u, want) {
			t.Errorf("below %s: %+v, %v", dir, u, err)
		}
		if cpu, err := m.CPUTime(ct); err != nil || cpu != 7000 {
			t.Errorf("below %s: CPU time %d, %v", dir, cpu, err)
		}
	}
}
