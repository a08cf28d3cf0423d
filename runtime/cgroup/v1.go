package cgroup

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/runtime"
)

// period is the CPU quota period in microseconds.
const period = 100000

// unlimited means no limit in both cgroup versions.
const unlimited = math.MaxInt64

// v1 controls the separately mounted v1 hierarchies that have a limit or a counter. Tree.Create creates the cgroup in
// the others.
type v1 struct {
	root string
	swap bool // the kernel accounts swap
}

func newV1(root string) (v1, error) {
	for _, need := range []string{"freezer", "memory", "cpu", "cpuacct", "pids"} {
		if !exists(filepath.Join(root, need, "cgroup.procs")) {
			return v1{}, fmt.Errorf(
				"the cgroup controller %s is not mounted below %s; mount it, or boot with cgroup v2", need, root,
			)
		}
	}
	return v1{root, exists(filepath.Join(root, "memory", "memory.memsw.limit_in_bytes"))}, nil
}

// prepare creates a permanently frozen, empty sibling cgroup. The kernel patches its own code when the first cgroup is
// frozen or the last one is thawed. That can take 5 ms, which would add to the downtime of a migration.
func (c v1) prepare(path string) error {
	still := filepath.Join(filepath.Dir(path), "frozen")
	if requested, _, err := c.frozen(still); err == nil && requested {
		return nil
	}
	err := os.Mkdir(filepath.Dir(c.freezer(still)), 0o755)
	if err == nil || errors.Is(err, fs.ErrExist) {
		err = c.setFrozen(still, true)
	}
	return err
}

func (c v1) afterUpdate(string) error { return nil }

func (c v1) settings(path string, l runtime.Limits, on hardware) ([]setting, error) {
	at := func(controller, file string) string { return filepath.Join(c.root, controller, path, file) }
	quota := int64(-1)
	if l.MilliCPU > 0 {
		quota = microQuota(l)
	}
	ss := append(c.memory(path, l),
		setting{file: at("cpu", "cpu.shares"), value: number(weight(l))},
		setting{file: at("cpu", "cpu.cfs_period_us"), value: number(period)},
		setting{file: at("cpu", "cpu.cfs_quota_us"), value: number(quota)},
		setting{file: at("pids", "pids.max"), value: orMax(l.PIDs), none: "max"},
	)
	cpus, nodes := on.parentCpuset(c.root, path)
	if on.cpus != "" {
		cpus = on.cpus
	}
	if on.nodes != "" {
		nodes = on.nodes
		ss = append(ss, setting{file: at("cpuset", "cpuset.memory_migrate"), value: "1"})
	}
	ss = append(ss,
		setting{file: at("cpuset", "cpuset.cpus"), value: cpus, none: on.optional(cpus), resource: "the set of CPUs"},
		setting{file: at("cpuset", "cpuset.mems"), value: nodes, none: nodes, resource: "the set of memory nodes"},
	)
	ss = append(ss, nestingLimits(at("unified", "."))...) // a container can mount the cgroup2 of a hybrid host
	return append(ss, c.io(path, l, on)...), nil
}

// memory returns the memory settings. The memory limit must never exceed memory+swap, so their order depends on whether
// the limit grows. The kernel leaves a cgroup its soft limit when memory is short, so a guarantee is set as the soft
// limit.
func (c v1) memory(path string, l runtime.Limits) []setting {
	at := func(file string) string { return filepath.Join(c.root, "memory", path, file) }
	ram := int64(unlimited)
	both := int64(unlimited)
	soft := int64(unlimited)
	if l.RAM > 0 {
		ram = l.RAM
		both = l.RAM + min(l.Swap, unlimited-l.RAM)
	}
	if l.SoftRAM > 0 {
		soft = l.SoftRAM
	}
	if l.Guarantee > 0 {
		soft = l.Guarantee
	}
	ss := []setting{{file: at("memory.limit_in_bytes"), value: number(ram)}}
	if c.swap {
		ss = append(ss, setting{file: at("memory.memsw.limit_in_bytes"), value: number(both)})
	}
	if now, err := readNumber(ss[0].file); err == nil && ram > now {
		slices.Reverse(ss)
	}
	return append(ss, setting{
		file: at("memory.soft_limit_in_bytes"), value: number(soft), none: number(unlimited),
		resource: "guaranteed memory",
	})
}

// io returns the I/O settings. On v1, writeback from the page cache is not charged to any cgroup.
func (c v1) io(path string, l runtime.Limits, on hardware) []setting {
	at := func(file string) string { return filepath.Join(c.root, "blkio", path, file) }
	ss := []setting{{file: at("blkio.bfq.weight"), value: number(ioWeight(l)), none: "100", resource: "the I/O weight"}}
	if exists(at("blkio.weight")) {
		ss[0].file = at("blkio.weight")
		ss[0].value = number(max(ioWeight(l), 10))
	}
	for _, d := range on.disks {
		for _, t := range []struct {
			of string
			n  int64
		}{{"read_bps", d.readBytes}, {"write_bps", d.writeBytes}, {"read_iops", d.reads}, {"write_iops", d.writes}} {
			ss = append(ss, setting{
				file: at("blkio.throttle." + t.of + "_device"), key: d.device, value: number(t.n), none: "0",
				resource: "I/O",
			})
		}
	}
	return ss
}

// weight returns the CPU weight. The default is 1024.
func weight(l runtime.Limits) int64 {
	if l.CPUUnits == 0 {
		return 1024
	}
	return l.CPUUnits
}

// microQuota returns the CPU time per period in microseconds. The kernel rejects less than 1 ms.
func microQuota(l runtime.Limits) int64 { return max(l.MilliCPU*period/1000, 1000) }

func (c v1) freezer(path string) string {
	return filepath.Join(c.root, "freezer", path, "freezer.state")
}

func (c v1) setFrozen(path string, on bool) error {
	state := "THAWED"
	if on {
		state = "FROZEN"
	}
	return os.WriteFile(c.freezer(path), []byte(state), 0)
}

func (c v1) frozen(path string) (requested, still bool, err error) {
	b, err := os.ReadFile(c.freezer(path))
	if err != nil {
		return false, false, err
	}
	state := strings.TrimSpace(string(b))
	return state != "THAWED", state == "FROZEN", nil // FREEZING is in between; a thaw completes immediately
}
