// Package scan finds the state of a container's processes that affects a checkpoint: what blocks it, what delays the
// freeze, and how much memory a restore needs. It changes nothing, and does not decide what the findings mean.
//
// The one rule for callers: pass all processes of the container, because any other counts as foreign.
package scan

import (
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/process"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/tmpfs"
	"github.com/vzcluster/vzcluster/runtime/sys/kernel"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// Scanner implements the methods of runtime.ProcessScanner that do not depend on the build of CRIU.
type Scanner struct{}

// HasExtension reports whether the CRIU that will restore the processes has the extension of this name.
type HasExtension func(name string) bool

// namespaceKinds are the namespaces that a scan compares.
var namespaceKinds = []string{"cgroup", "ipc", "net", "pid", "time", "user", "uts"}

// transientTimeout is how long a scan waits for a transient condition to clear: an uninterruptible sleep, an unread
// message, or an exiting process whose main thread is already gone. A busy database is in uninterruptible sleep most of
// the time, but not always.
const transientTimeout = time.Second

// Full does the work of runtime.ProcessScanner.Scan. It skips processes that exit meanwhile. It avoids the container's
// FUSE mounts, but an overlay of one can block it.
func Full(r runtime.ScanRequest, has HasExtension) (runtime.Scan, error) {
	s, err := readProcesses(r, has)
	if err != nil {
		return s.scan, err
	}
	s.scan.Queues = messageQueues(r.Init)
	s.scan.Renumbered = tmpfs.Renumbered(r.Init)
	s.networks = networks(r.Init, r.PIDs)
	s.connections(r.Init)
	s.waitForTransient()
	err = s.obstacles(r.Shared)
	s.coveredFiles()
	s.binaryFormats()
	s.systemdMemory()
	return s.scan, err
}

// Inventory does the work of runtime.ProcessScanner.Inventory.
func Inventory(r runtime.ScanRequest, has HasExtension) (runtime.Scan, error) {
	s, err := readProcesses(r, has)
	return s.scan, err
}

// Recheck does the work of runtime.ProcessScanner.Recheck.
func Recheck(r runtime.ScanRequest, has HasExtension) runtime.Scan {
	layouts := proc.ReadLayouts(r.PIDs)
	found := runtime.Scan{Init: r.Init, Processes: databaseUsers(r, layouts)}
	found.Memory.Sharing = sharing(r, layouts, has)
	return found
}

func readProcesses(r runtime.ScanRequest, has HasExtension) (*reader, error) {
	init := r.Init
	pids := r.PIDs
	s := &reader{pids: pids, mounts: map[int]string{}, seen: map[string]bool{}, initDevices: map[[2]int]bool{}}
	s.udpGroups = udpGroups{}
	s.layouts = proc.ReadLayouts(pids)
	s.scan.Memory.Sharing = sharing(r, s.layouts, has)
	s.scan.Init = init
	s.databases = newDatabaseFinder(init)
	if err := s.readMounts(init); err != nil {
		return s, err
	}
	for _, pid := range pids {
		if id := proc.Link(pid, "ns/mnt"); id != "" && !s.seen[id] {
			_ = s.readMounts(pid) // it may have exited
		}
	}
	for _, pid := range pids {
		if p, err := s.process(pid); err == nil { // otherwise it has exited
			s.scan.Processes = append(s.scan.Processes, p)
		}
	}
	for i, p := range s.scan.Processes {
		s.scan.Processes[i].SharedUDPPort = s.udpGroups.portOf(p.PID)
	}
	return s, nil
}

// ExecProcesses implements runtime.ProcessScanner.
func (Scanner) ExecProcesses(init int, pids []int) []runtime.Process {
	var out []runtime.Process
	for _, pid := range pids {
		st := proc.Status(pid)
		if st != "" && pid != init && !slices.Contains(pids, st.Int("PPid")) {
			out = append(out, runtime.Process{
				PID: pid, GuestPID: st.GuestPID(), Name: st.Text("Name"), Unit: unit(pid), Foreign: true,
			})
		}
	}
	return out
}

// reader reads one container.
type reader struct {
	scan    runtime.Scan
	pids    []int
	layouts proc.Layouts
	mounts  map[int]string  // file system type by mount ID, for all of the container's mount namespaces
	seen    map[string]bool // mount namespaces that were read

	initDevices map[[2]int]bool // major and minor numbers of the file systems that init has mounted
	databases   *databaseFinder
	udpGroups   udpGroups
	networks    []int // one process for each network namespace
}

func (s *reader) process(pid int) (p runtime.Process, err error) {
	st := proc.Status(pid)
	if st == "" {
		return p, unix.ESRCH
	}
	p = runtime.Process{
		PID: pid, GuestPID: st.GuestPID(), Name: st.Text("Name"), Unit: unit(pid), Namespaces: map[string]string{},
		Stuck: isStuck(st), Headless: isHeadless(st),
		Foreign: pid != s.scan.Init && !slices.Contains(s.pids, st.Int("PPid")), New: pid != s.scan.Init && isNew(pid),
	}
	s.findTracer(&p)
	if st.Word("State") == "Z" {
		return p, nil
	}
	p.AtLimit = atFileLimit(pid)
	p.Stopped = st.Int("Threads") > 1 && partlyStopped(pid)
	for _, kind := range namespaceKinds {
		if id := proc.Link(pid, "ns/"+kind); id != "" {
			p.Namespaces[kind] = id
		}
	}
	if p.Files, err = s.files(pid); err != nil {
		return p, err
	}
	maps := s.layouts[pid]
	p.Mapped = mapped(maps)
	p.StartTimeLibrary = startTimeLibrary(maps, func() bool { return s.hasChildren(pid) })
	p.Databases, p.TmpfsFiles = s.databases.find(pid, maps)
	return p, nil
}

func isStuck(status proc.Fields) bool { return status.Word("State") == "D" }

func isHeadless(status proc.Fields) bool {
	return status.Word("State") == "Z" && status.Int("Threads") > 1
}

// startupTime is how long a service may take to start. Until then, its processes may have temporary namespaces, mounts
// and descriptors.
const startupTime = 5 * time.Second

// isNew reports whether a process started less than startupTime ago.
func isNew(pid int) bool {
	stat, err := proc.ReadStat(pid)
	if err != nil {
		return true // it has exited
	}
	return kernel.BootTime()-time.Duration(stat.Started)*proc.ClockTick < startupTime
}

// partlyStopped reports whether some threads of a process are stopped and others are not.
func partlyStopped(pid int) bool {
	threads, _ := proc.Threads(pid)
	stopped := 0
	for _, tid := range threads {
		if proc.Status(tid).Word("State") == "T" {
			stopped++
		}
	}
	return stopped > 0 && stopped < len(threads)
}

func isSpecialMapping(name string) bool {
	begins := func(prefix string) bool { return strings.HasPrefix(name, prefix) }
	if begins("/dev/") {
		isMemory := begins("/dev/zero") || begins("/dev/shm/")
		isExecHelper := begins("/dev/.") // it holds exec sessions
		return !isMemory && !isExecHelper
	}
	return begins("anon_inode:") || begins("/secretmem") || name == "[uprobes]"
}

// mapped lists the special files that a process has mapped, which a checkpoint may not support.
func mapped(maps []*proc.Mapping) (out []string) {
	for _, m := range maps {
		if isSpecialMapping(m.Name) && !slices.Contains(out, m.Name) {
			out = append(out, m.Name)
		}
	}
	return out
}

// hasMapped reports whether the name of one of the mappings contains part.
func hasMapped(maps []*proc.Mapping, part string) bool {
	return slices.ContainsFunc(maps, func(m *proc.Mapping) bool { return strings.Contains(m.Name, part) })
}

// waitForTransient checks transient conditions again until they clear or transientTimeout expires.
func (s *reader) waitForTransient() {
	for end := time.Now().Add(transientTimeout); s.hasTransient() &&
		time.Now().Before(end); time.Sleep(5 * time.Millisecond) {
		unread := s.unreadNetlink()
		found, _ := process.UnreadUnixSockets(s.networks...)
		for target := range found {
			unread[target] = true
		}
		for i := range s.scan.Processes {
			p := &s.scan.Processes[i]
			p.Held = p.Held && tracerOf(p.PID) != 0
			p.AtLimit = p.AtLimit && atFileLimit(p.PID)
			if p.Stuck || p.Headless {
				st := proc.Status(p.PID)
				p.Stuck = p.Stuck && isStuck(st)
				p.Headless = p.Headless && isHeadless(st)
			}
			for j := range p.Files {
				p.Files[j].Events = p.Files[j].Events &&
					slices.ContainsFunc(inotifyQueues([]int{p.PID}), Queue.unread)
				p.Files[j].Unread = p.Files[j].Unread && unread[p.Files[j].Target]
			}
		}
	}
}

// hasTransient reports whether a transient condition still blocks a checkpoint.
func (s *reader) hasTransient() bool {
	return slices.ContainsFunc(s.scan.Processes, func(p runtime.Process) bool {
		if p.Stuck || p.Headless || p.AtLimit || p.Held {
			return true
		}
		return slices.ContainsFunc(p.Files, func(f runtime.File) bool { return f.Unread || f.Events })
	})
}

// unit returns the systemd unit of a process: the last service or scope in its cgroup path.
func unit(pid int) string {
	for line := range strings.Lines(proc.Read(pid, "cgroup")) {
		f := strings.SplitN(strings.TrimSpace(line), ":", 3)
		if len(f) != 3 {
			continue
		}
		if hierarchy := f[1]; hierarchy != "" && hierarchy != "name=systemd" {
			continue
		}
		for _, part := range slices.Backward(strings.Split(f[2], "/")) {
			if strings.HasSuffix(part, ".service") || strings.HasSuffix(part, ".scope") {
				return part
			}
		}
	}
	return ""
}
