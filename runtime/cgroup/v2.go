package cgroup

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/containerd/cgroups/v3/cgroup2"

	"github.com/vzcluster/vzcluster/runtime"
)

// v2 controls the unified hierarchy.
type v2 struct {
	root        string
	controllers []string
}

func newV2(root string) (v2, error) {
	m, err := cgroup2.Load("/", cgroup2.WithMountpoint(root))
	if err != nil {
		return v2{}, fmt.Errorf("cannot open the cgroup hierarchy: %w", err)
	}
	cs, err := m.RootControllers()
	if err != nil {
		return v2{}, fmt.Errorf("cannot list the cgroup controllers: %w", err)
	}
	return v2{root, cs}, nil
}

func (c v2) has(controller string) bool { return slices.Contains(c.controllers, controller) }

// prepare enables the controllers, including those that only the container's systemd may use.
func (c v2) prepare(path string) error {
	m, err := cgroup2.Load(path, cgroup2.WithMountpoint(c.root))
	if err != nil {
		return err
	}
	var enable []string
	for _, name := range []string{"cpu", "cpuset", "io", "memory", "pids"} {
		if c.has(name) {
			enable = append(enable, name)
		}
	}
	if len(enable) == 0 {
		return nil
	}
	return m.ToggleControllers(enable, cgroup2.Enable)
}

func (c v2) settings(path string, l runtime.Limits, on hardware) ([]setting, error) {
	at := func(file string) string { return filepath.Join(c.root, path, file) }
	swap := "max"
	quota := "max"
	if l.RAM > 0 {
		swap = number(l.Swap)
	}
	if l.MilliCPU > 0 {
		quota = number(microQuota(l))
	}
	if err := c.reclaim(path, l.RAM); err != nil {
		return nil, err
	}
	shares := number(int64(cgroup2.ConvertCPUSharesToCgroupV2Value(uint64(weight(l)))))
	ss := []setting{
		{file: at("memory.max"), value: orMax(l.RAM), none: "max", resource: "memory"},
		{file: at("memory.swap.max"), value: swap, none: swap},
		{file: at("memory.min"), value: number(l.Guarantee), none: "0", resource: "guaranteed memory"},
		{file: at("memory.high"), value: orMax(l.SoftRAM), none: "max", resource: "memory"},
		{file: at("cpu.weight"), value: shares, none: shares},
		{file: at("cpu.max"), value: quota + " " + number(period), none: "max " + number(period), resource: "CPU time"},
		{file: at("cpuset.cpus"), value: on.cpus, none: on.optional(on.cpus), resource: "the set of CPUs"},
		{file: at("cpuset.mems"), value: on.nodes, none: "", resource: "the set of memory nodes"},
		{file: at("pids.max"), value: orMax(l.PIDs), none: "max", resource: "the number of processes"},
	}
	ss = append(ss, nestingLimits(at("."))...)
	weight := setting{
		file: at("io.weight"), key: "default", value: number(ioWeight(l)), none: "100", resource: "the I/O weight",
	}
	if bfq := at("io.bfq.weight"); exists(bfq) && !exists(weight.file) {
		weight.file = bfq
	}
	ss = append(ss, weight)
	for _, d := range on.disks {
		ss = append(ss, setting{
			file: at("io.max"), key: d.device, none: "rbps=max wbps=max riops=max wiops=max", resource: "I/O",
			value: fmt.Sprintf("rbps=%s wbps=%s riops=%s wiops=%s", orMax(d.readBytes), orMax(d.writeBytes),
				orMax(d.reads), orMax(d.writes)),
		})
	}
	return ss, nil
}

// reclaim reduces memory usage to a new limit. Like v1, it fails if that is impossible; v2 would kill processes
// instead. It also fails if the container grows so fast that it would exceed the limit in the time of another reclaim.
func (c v2) reclaim(path string, ram int64) error {
	files := memoryFilesOf(Tree{root: c.root, v2: true})
	limit, err := readNumber(files.at(path, files.limit))
	if err != nil || ram == 0 || ram >= limit {
		return nil
	}
	before, _ := files.use(path) // the write of the limit reports a missing cgroup
	if err := shrink(files.at(path, ""), ram); err != nil {
		return err
	}
	after, _ := files.use(path)
	if growth := max(after.Used-before.Used, 0); after.Used+growth > ram {
		return fmt.Errorf("%d bytes of memory are in use, and more are being allocated: %w", after.Used, syscall.EBUSY)
	}
	return nil
}

// shrink has the kernel reclaim what a cgroup uses above a number of bytes.
func shrink(dir string, ram int64) error {
	exhausted := false
	for {
		now, err := readNumber(filepath.Join(dir, "memory.current"))
		if err != nil || now <= ram {
			return nil
		}
		if exhausted {
			return fmt.Errorf("%d bytes of memory are in use: %w", now, syscall.EBUSY)
		}
		err = requestReclaim(filepath.Join(dir, "memory.reclaim"), now-ram)
		if err == nil {
			return nil // a container that reads files has new caches already, which the limit drops
		}
		exhausted = !errors.Is(err, syscall.EINTR)
	}
}

// afterUpdate sets the parent's memory.min to the sum of its children's. The kernel would share a smaller value among
// them.
func (c v2) afterUpdate(path string) error {
	parent := filepath.Dir(filepath.Join(c.root, path))
	total := filepath.Join(parent, "memory.min")
	if !exists(total) {
		return nil
	}
	entries, err := os.ReadDir(parent)
	if err != nil {
		return err
	}
	var sum int64
	for _, e := range entries {
		if n, err := readNumber(filepath.Join(parent, e.Name(), "memory.min")); err == nil {
			sum += n
		}
	}
	return os.WriteFile(total, []byte(number(sum)), 0)
}

func (c v2) setFrozen(path string, on bool) error {
	state := "0"
	if on {
		state = "1"
	}
	return os.WriteFile(filepath.Join(c.root, path, "cgroup.freeze"), []byte(state), 0)
}

func (c v2) frozen(path string) (requested, still bool, err error) {
	b, err := os.ReadFile(filepath.Join(c.root, path, "cgroup.freeze"))
	if err != nil {
		return false, false, err
	}
	n, err := readKey(filepath.Join(c.root, path, "cgroup.events"), "frozen")
	return strings.TrimSpace(string(b)) == "1", n == 1, err
}
