package e2e

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// hostInitPID returns the pid of a host's PID 1, or 0 if the host is powered off.
func (k *kit) hostInitPID(host string) int {
	k.t.Helper()
	pid, err := k.lab.InitPID(host)
	if err != nil {
		k.t.Fatal(err)
	}
	return pid
}

// hostPath returns the path under which the test sees a file of a host.
func (k *kit) hostPath(host, path string) string {
	return fmt.Sprintf("/proc/%d/root%s", k.hostInitPID(host), path)
}

// cgroups returns a container's cgroups on a host, one directory for each hierarchy.
func (k *kit) cgroups(host string, id int) []string {
	var found []string
	for _, pattern := range []string{"/sys/fs/cgroup/vz/%d", "/sys/fs/cgroup/*/vz/%d"} {
		dirs, err := filepath.Glob(k.hostPath(host, fmt.Sprintf(pattern, id)))
		if err != nil {
			k.t.Fatal(err)
		}
		found = append(found, dirs...)
	}
	return found
}

// initPIDs returns the PID 1 of each copy of a container on a host, as the test sees those pids.
func (k *kit) initPIDs(host string, id int) []int {
	k.t.Helper()
	pids := map[int]bool{}
	for _, dir := range k.cgroups(host, id) {
		err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
			if err != nil || d.Name() != "cgroup.procs" {
				return ignoreGone(err)
			}
			b, err := os.ReadFile(path)
			for _, text := range strings.Fields(string(b)) {
				if pid, err := strconv.Atoi(text); err == nil && isInit(pid) {
					pids[pid] = true
				}
			}
			return ignoreGone(err)
		})
		if err != nil {
			k.t.Fatal(err)
		}
	}
	var out []int
	for pid := range pids {
		out = append(out, pid)
	}
	return out
}

// ignoreGone ignores the errors of a file that is removed while it is read.
func ignoreGone(err error) error {
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENODEV) {
		return nil
	}
	return err
}

func isInit(pid int) bool {
	all := pidsOf(pid)
	return len(all) > 0 && all[len(all)-1] == "1"
}

// pidsOf returns a process's pid in each namespace, from the test's to the container's. It returns nil if the process
// has exited.
func pidsOf(pid int) []string {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil || strings.Contains(string(b), "State:\tZ") {
		return nil
	}
	_, line, _ := strings.Cut(string(b), "NSpid:")
	line, _, _ = strings.Cut(line, "\n")
	return strings.Fields(line)
}

// copies returns the hosts on which a container runs, one entry for each copy.
func (k *kit) copies(id int) []string {
	k.t.Helper()
	var hosts []string
	for _, h := range k.lab.Hosts() {
		if k.hostInitPID(h) == 0 {
			continue
		}
		for range k.initPIDs(h, id) {
			hosts = append(hosts, h)
		}
	}
	return hosts
}

// leftovers lists everything that a host still has of a container.
func (k *kit) leftovers(host string, id int) []string {
	k.t.Helper()
	found := k.cgroups(host, id)
	for _, path := range []string{
		fmt.Sprintf("/sys/class/net/vz%d", id), fmt.Sprintf("/run/vzcluster/runc/%d", id),
		fmt.Sprintf("/run/vzcluster/containers/%d.json", id),
		fmt.Sprintf("/var/lib/vzcluster/containers/%d", id),
	} {
		if _, err := os.Lstat(k.hostPath(host, path)); err == nil {
			found = append(found, path)
		}
	}
	found = append(found, k.leftMigrations(host)...)
	return append(found, k.mounts(host, fmt.Sprintf("/containers/%d/", id))...)
}

// mounts lists a host's mount points whose path contains part.
func (k *kit) mounts(host, part string) (found []string) {
	k.t.Helper()
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/mountinfo", k.hostInitPID(host)))
	if err != nil {
		k.t.Fatal(err)
	}
	for _, line := range strings.Split(string(b), "\n") {
		if f := strings.Fields(line); len(f) > 4 && strings.Contains(f[4], part) {
			found = append(found, "mount "+f[4])
		}
	}
	return found
}

// leftMigrations lists the checkpoints, journals and mounts that migrations have left on a host.
func (k *kit) leftMigrations(host string) (found []string) {
	k.t.Helper()
	left, err := os.ReadDir(k.hostPath(host, "/var/lib/vzcluster/migrations"))
	if err != nil {
		k.t.Fatal(err)
	}
	for _, e := range left {
		if strings.HasSuffix(e.Name(), ".log") {
			continue // the log of a failed CRIU is kept as long as its operation
		}
		found = append(found, "migrations/"+e.Name())
	}
	return append(found, k.mounts(host, "/migrations/")...)
}

// waitForCleanup waits until a host has nothing left of a container.
func (k *kit) waitForCleanup(host string, id int) {
	k.t.Helper()
	k.waitFor(fmt.Sprintf("nothing of container %d is left on %s", id, host), recoveryTimeout, func() error {
		if found := k.leftovers(host, id); len(found) > 0 {
			return fmt.Errorf("left over: %s", strings.Join(found, ", "))
		}
		return nil
	})
}

// checkReservations checks that each host's reservations equal the needs of its containers.
func (k *kit) checkReservations() error {
	st := k.status()
	need := map[string]cluster.Resources{}
	for _, c := range st.Containers {
		need[c.Host] = need[c.Host].Add(c.Limits.Resources())
		for _, m := range c.Mounts {
			need[c.Host] = need[c.Host].Add(cluster.Resources{Disk: m.Size})
		}
	}
	for _, c := range vzJSON[[]api.Container](k, "trash", "ls") {
		need[c.Host] = need[c.Host].Add(cluster.Resources{Disk: c.Limits.Disk})
	}
	for _, h := range st.Hosts {
		if h.Reserved != need[h.Name] {
			return fmt.Errorf("%s has %v reserved, its containers need %v", h.Name, h.Reserved, need[h.Name])
		}
	}
	return nil
}
