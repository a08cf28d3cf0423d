package cgroup

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// hardware holds the CPUs, memory nodes and disks that a container's limits apply to on this host. CPUs and nodes are
// kernel lists, empty for all. Disks is empty if I/O has no old or new limit.
type hardware struct {
	cpus, nodes string
	disks       []diskLimit
	explicit    bool // the user named CPUs or nodes, so a host without cpusets is an error
}

// optional returns the value of cpuset.cpus that may be skipped on a host without that file.
func (on hardware) optional(cpus string) string {
	if on.explicit {
		return ""
	}
	return cpus
}

// hardware chooses the CPUs and finds the disks for a container's limits.
func (m *Manager) hardware(id int, l runtime.Limits) (on hardware, err error) {
	if l.CPUMask != "" || l.NUMANodes != "" || l.CPUCount > 0 {
		if on, err = m.place(id, l); err != nil {
			return on, err
		}
	}
	on.disks, err = m.diskLimits(id, ratesOf(l))
	return on, err
}

// place chooses the CPUs and memory nodes of a container.
func (m *Manager) place(id int, l runtime.Limits) (on hardware, err error) {
	all, nodes := m.available()
	cpus := all
	on.explicit = l.CPUMask != "" || l.NUMANodes != ""
	if l.NUMANodes != "" {
		on.nodes = l.NUMANodes
		if !within(l.NUMANodes, nodes) {
			return on, runtime.UnsupportedError(fmt.Sprintf("this host has memory nodes %s, not %s", formatList(nodes),
				l.NUMANodes))
		}
		cpus = slices.DeleteFunc(slices.Clone(all),
			func(c int) bool { return !slices.Contains(cpusOf(l.NUMANodes), c) })
	}
	switch {
	case l.CPUMask != "":
		on.cpus = l.CPUMask
		if !within(l.CPUMask, all) {
			return on, runtime.UnsupportedError(fmt.Sprintf("this host has CPUs %s, not %s", formatList(all),
				l.CPUMask))
		}
	case l.CPUCount > 0 && int(l.CPUCount) < len(cpus):
		on.cpus = formatList(chooseCPUs(id, int(l.CPUCount), cpus))
	case l.NUMANodes != "":
		on.cpus = formatList(cpus)
	}
	return on, nil
}

// CPUs implements runtime.Cgroups.
func (m *Manager) CPUs(id int) ([]int, error) {
	file := filepath.Join(m.tree.root, "cpuset", m.Path(id), "cpuset.effective_cpus")
	if m.tree.v2 {
		file = filepath.Join(m.tree.root, m.Path(id), "cpuset.cpus.effective")
	}
	_, cpus := allowedCPUs(file)
	if len(cpus) == 0 {
		return nil, fmt.Errorf("cannot read the CPUs of cgroup %s from %s", m.Path(id), file)
	}
	return cpus, nil
}

// chooseCPUs picks n CPUs for a container. Containers with consecutive IDs get different CPUs where possible.
func chooseCPUs(id, n int, cpus []int) []int {
	var out []int
	for i := range n {
		out = append(out, cpus[(id*n+i)%len(cpus)])
	}
	slices.Sort(out)
	return out
}

// available returns the CPUs and memory nodes that containers may use on this host.
func (m *Manager) available() (cpus, nodes []int) {
	top := filepath.Join(m.tree.root, "cpuset", m.parent)
	if m.tree.v2 {
		top = filepath.Join(m.tree.root, m.parent)
	}
	read := func(files ...string) []int {
		for _, f := range files {
			b, err := os.ReadFile(f)
			if ns, bad := parseList(strings.TrimSpace(string(b))); err == nil && bad == nil && len(ns) > 0 {
				return ns
			}
		}
		return nil
	}
	cpus = read(filepath.Join(top, "cpuset.cpus.effective"), filepath.Join(top, "cpuset.cpus"),
		"/sys/devices/system/cpu/online")
	return cpus, read(filepath.Join(top, "cpuset.mems.effective"), filepath.Join(top, "cpuset.mems"),
		"/sys/devices/system/node/online")
}

// parentCpuset returns the CPUs and memory nodes of the parent cgroup. Cgroup v1 needs them written explicitly.
func (hardware) parentCpuset(root, path string) (cpus, nodes string) {
	parent := filepath.Join(root, "cpuset", filepath.Dir(path))
	c, _ := os.ReadFile(filepath.Join(parent, "cpuset.cpus"))
	n, _ := os.ReadFile(filepath.Join(parent, "cpuset.mems"))
	return strings.TrimSpace(string(c)), strings.TrimSpace(string(n))
}

func cpusOf(nodes string) (cpus []int) {
	ns, _ := parseList(nodes)
	for _, n := range ns {
		b, _ := os.ReadFile(fmt.Sprintf("/sys/devices/system/node/node%d/cpulist", n))
		cs, _ := parseList(strings.TrimSpace(string(b)))
		cpus = append(cpus, cs...)
	}
	return cpus
}

func within(text string, has []int) bool {
	ns, err := parseList(text)
	return err == nil && !slices.ContainsFunc(ns, func(n int) bool { return !slices.Contains(has, n) })
}

// maxList is the upper bound for the numbers in a list.
const maxList = 8192

// parseList parses the kernel's list format, such as "0-3,8".
func parseList(text string) (ns []int, err error) {
	for part := range strings.SplitSeq(text, ",") {
		from, to, isRange := strings.Cut(part, "-")
		if !isRange {
			to = from
		}
		a, err := strconv.Atoi(from)
		b, err2 := strconv.Atoi(to)
		inOrder := 0 <= a && a <= b && b < maxList
		if err != nil || err2 != nil || !inOrder {
			return nil, fmt.Errorf("%q is not a list of numbers", text)
		}
		for n := a; n <= b; n++ {
			ns = append(ns, n)
		}
	}
	slices.Sort(ns)
	return slices.Compact(ns), nil
}

// formatList formats numbers in the kernel's list format.
func formatList(ns []int) string {
	var parts []string
	for i := 0; i < len(ns); {
		j := i
		for j+1 < len(ns) && ns[j+1] == ns[j]+1 {
			j++
		}
		part := strconv.Itoa(ns[i])
		if j > i {
			part += "-" + strconv.Itoa(ns[j])
		}
		parts = append(parts, part)
		i = j + 1
	}
	return strings.Join(parts, ",")
}

// backingDisk returns the number of the whole disk that holds dir. The kernel cannot limit I/O per partition.
func backingDisk(dir string) (string, error) {
	if dir == "" {
		return "", errors.New("the disk that holds the containers is unknown")
	}
	var st unix.Stat_t
	if err := unix.Stat(dir, &st); err != nil {
		return "", fmt.Errorf("failed to stat %s: %w", dir, err)
	}
	dev := st.Dev
	if unix.Major(dev) == 0 { // btrfs and others report an anonymous device; use the mount source
		source, err := mountSource(dir)
		if err != nil {
			return "", err
		}
		if err := unix.Stat(source, &st); err != nil || st.Mode&unix.S_IFMT != unix.S_IFBLK {
			return "", fmt.Errorf("%s is on %s, which is not a disk", dir, source)
		}
		dev = st.Rdev
	}
	name := fmt.Sprintf("%d:%d", unix.Major(dev), unix.Minor(dev))
	at, err := filepath.EvalSymlinks("/sys/dev/block/" + name)
	if err != nil {
		return "", fmt.Errorf("%s is on device %s, which is not a disk: %w", dir, name, err)
	}
	if exists(filepath.Join(at, "partition")) {
		b, err := os.ReadFile(filepath.Join(filepath.Dir(at), "dev"))
		if err != nil {
			return "", fmt.Errorf("failed to find the disk of %s: %w", name, err)
		}
		name = strings.TrimSpace(string(b))
	}
	return name, nil
}

func mountSource(dir string) (string, error) {
	ms, err := mountinfo.GetMounts(mountinfo.ParentsFilter(dir))
	if err != nil {
		return "", fmt.Errorf("failed to find the mount source of %s: %w", dir, err)
	}
	source := ""
	longest := -1
	for _, m := range ms {
		if len(m.Mountpoint) >= longest {
			source = m.Source
			longest = len(m.Mountpoint)
		}
	}
	return source, nil
}
