package scan

import (
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/innernet"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/overlays"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/runtimes"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// nameNested sets runtime.Process.Nested. The processes of a nested container share its mount namespace.
func (s *reader) nameNested() {
	c, _ := containerOf(s.scan.Init, s.pids) // obstacles has reported both errors
	guest := runtimes.Guest{Init: s.scan.Init, PIDs: s.pids, Root: c.UIDBase}
	records, _ := guest.Find()
	names := map[string]string{}
	for _, p := range s.scan.Processes {
		i := slices.IndexFunc(records, func(r runtimes.Record) bool { return r.PID == p.GuestPID })
		if i >= 0 && s.budget.Spend("the nested containers", entryCost) == nil {
			names[proc.Link(p.PID, "ns/mnt")] = guest.NameOf(records[i])
		}
	}
	delete(names, "")
	for i, p := range s.scan.Processes {
		if len(names) > 0 {
			s.scan.Processes[i].Nested = names[proc.Link(p.PID, "ns/mnt")]
		}
	}
}

// findEngine reports whether one of the processes belongs to a container engine, and whether one is runc or crun.
func findEngine(pids []int) (hasEngine, isBusy bool) {
	for _, pid := range pids {
		name := proc.Name(pid)
		if runtimes.IsRuntime(name) {
			return true, true
		}
		hasEngine = hasEngine || slices.Contains([]string{"dockerd", "containerd", "podman", "conmon"}, name)
	}
	return hasEngine, false
}

// runtimePatience bounds the wait for a step of runc or crun that has begun since the preflight check.
const runtimePatience = 10 * time.Second

// awaitRuntimes waits until those of the processes that are runc or crun have ended.
func awaitRuntimes(pids []int) {
	isOther := func(pid int) bool { return !runtimes.IsRuntime(proc.Name(pid)) || proc.HasExited(pid) }
	left := slices.DeleteFunc(slices.Clone(pids), isOther)
	for end := time.Now().Add(runtimePatience); len(left) > 0 && time.Now().Before(end); {
		time.Sleep(5 * time.Millisecond)
		left = slices.DeleteFunc(left, isOther)
	}
}

// HasNested implements runtime.ProcessScanner.
func (Scanner) HasNested(init int, pids []int) (bool, error) {
	c, err := containerOf(init, pids)
	if err != nil {
		return false, err
	}
	guest := runtimes.Guest{Init: init, PIDs: pids, Root: c.UIDBase}
	if records, err := guest.Find(); err != nil || len(records) > 0 {
		return true, err
	}
	mounts, err := proc.Mounts(init)
	if err != nil {
		return false, err
	}
	if own, err := overlays.Find(mounts); err != nil || len(own) > 0 {
		return true, err
	}
	networks, err := innernet.Open(init, pids)
	if err != nil {
		return false, err
	}
	defer networks.Close()
	return !networks.IsEmpty(), nil
}
