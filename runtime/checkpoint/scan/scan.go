// Package scan finds the state of a container's processes that affects a checkpoint: what blocks it, what delays the
// freeze, and how much memory a restore needs. It changes nothing, and does not decide what the findings mean.
//
// A scan has one budget of memory and time. Beyond it, the scan fails with budget.ErrExceeded.
//
// The one rule for callers: pass all processes of the container, because any other counts as foreign.
package scan

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/process"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/runtimes"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/tmpfs"
	"github.com/vzcluster/vzcluster/runtime/sys/budget"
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
	s, err := readProcesses(budget.New(), r, has)
	if err != nil {
		return s.scan, err
	}
	s.scan.Queues = s.messageQueues()
	s.scan.Renumbered = tmpfs.Renumbered(r.Init)
	s.networks = networks(r.Init, r.PIDs)
	s.connections(r.Init)
	s.waitForTransient()
	s.coveredFiles()
	if err := s.budget.Err(); err != nil {
		return s.scan, err
	}
	if err := s.obstacles(r.Shared); err != nil {
		return s.scan, err
	}
	s.binaryFormats()
	s.systemdMemory()
	s.nameNested()
	return s.scan, s.budget.Err()
}

// Inventory does the work of runtime.ProcessScanner.Inventory.
func Inventory(r runtime.ScanRequest, has HasExtension) (runtime.Scan, error) {
	s, err := readProcesses(budget.New(), r, has)
	return s.scan, err
}

// Recheck does the work of runtime.ProcessScanner.Recheck.
// Layouts are those of the frozen processes, or nil if nobody has read them yet.
func Recheck(r runtime.ScanRequest, has HasExtension, layouts proc.Layouts) (runtime.Scan, error) {
	b := budget.New()
	isUnknown := func(pid int) bool {
		_, known := layouts[pid]
		return !known
	}
	if slices.ContainsFunc(r.PIDs, isUnknown) {
		layouts = proc.ReadLayoutsWithin(b, r.PIDs)
	}
	found := runtime.Scan{Init: r.Init, Processes: databaseUsers(b, r, layouts)}
	found.Memory.Sharing = sharing(b, r, layouts, has)
	return found, b.Err()
}

// What a scan charges to its budget, in bytes.
const (
	processCost = 1 << 10
	entryCost   = 64 // of an element of a list or a map, without its text
	// textCopies is how often a text of the result may be in memory: the blockers quote it, and the caller may still
	// have the previous scan.
	textCopies = 3
)

// keep charges an element of the result that has a text.
func keep(b *budget.Budget, what, text string) error {
	return b.Spend(what, entryCost+textCopies*len(text))
}

func readProcesses(b *budget.Budget, r runtime.ScanRequest, has HasExtension) (*reader, error) {
	s := &reader{budget: b, pids: r.PIDs, tables: newMountTables(b), udpGroups: udpGroups{}}
	s.scan.Init = r.Init
	if err := b.Spend("the processes", processCost*len(r.PIDs)); err != nil {
		return s, err
	}
	if err := s.readMounts(); err != nil {
		return s, cmp.Or(b.Err(), err)
	}
	s.layouts = proc.ReadLayoutsWithin(b, r.PIDs)
	s.scan.Memory.Sharing = sharing(b, r, s.layouts, has)
	s.databases = newDatabaseFinder(s.tables, r.Init)
	for _, pid := range r.PIDs {
		if err := b.Spend("the processes", 0); err != nil {
			return s, err
		}
		if p, err := s.process(pid); err == nil { // otherwise it has exited, or the budget has the error
			s.scan.Processes = append(s.scan.Processes, p)
		}
	}
	for i, p := range s.scan.Processes {
		s.scan.Processes[i].SharedUDPPort = s.udpGroups.portOf(p.PID)
	}
	return s, b.Err()
}

// ExecProcesses implements runtime.ProcessScanner.
func (Scanner) ExecProcesses(init int, pids []int) []runtime.Process {
	var out []runtime.Process
	for _, pid := range pids {
		st := proc.Status(pid)
		if st != "" && pid != init && !slices.Contains(pids, st.Int("PPid")) {
			p := identify(pid, st)
			p.Foreign = true
			out = append(out, p)
		}
	}
	return out
}

// Identify returns the PID, the Name and the outermost Unit of a process. That unit belongs to the system's manager.
func Identify(pid int) runtime.Process {
	p := runtime.Process{PID: pid, Name: proc.Name(pid)}
	if all := units(pid); len(all) > 0 {
		p.Unit = strings.Clone(all[0])
	}
	return p
}

// identify returns the fields that name a process. They keep no part of the status, which can be large.
func identify(pid int, status proc.Fields) runtime.Process {
	name := strings.Clone(status.Text("Name"))
	return runtime.Process{PID: pid, GuestPID: status.GuestPID(), Name: name, Unit: unit(pid)}
}

// reader reads one container.
type reader struct {
	scan    runtime.Scan
	budget  *budget.Budget
	pids    []int
	layouts proc.Layouts
	tables  *mountTables

	descriptorBytes int // the cost of all descriptors so far
	databases       *databaseFinder
	udpGroups       udpGroups
	networks        []int // one process for each network namespace
}

func (s *reader) process(pid int) (p runtime.Process, err error) {
	st := proc.Status(pid)
	if st == "" {
		return p, unix.ESRCH
	}
	p = identify(pid, st)
	s.scan.RuntimeIsBusy = s.scan.RuntimeIsBusy || runtimes.IsRuntime(p.Name)
	p.Namespaces = map[string]string{}
	p.Stuck = isStuck(st)
	p.Headless = isHeadless(st)
	p.Foreign = pid != s.scan.Init && !slices.Contains(s.pids, st.Int("PPid"))
	p.New = pid != s.scan.Init && isNew(pid)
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
	p.Mapped = s.mapped(maps)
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

// maxMapped is the number of special files that are listed for a process. One is enough to block a checkpoint.
const maxMapped = 16

// mapped lists the special files that a process has mapped, which a checkpoint may not support.
func (s *reader) mapped(maps []*proc.Mapping) (out []string) {
	for _, m := range maps {
		if !isSpecialMapping(m.Name) || slices.Contains(out, m.Name) {
			continue
		}
		if len(out) == maxMapped || keep(s.budget, "the memory mappings", m.Name) != nil {
			break
		}
		out = append(out, m.Name)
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
			if s.budget.Spend("the processes", 0) != nil {
				return
			}
			p := &s.scan.Processes[i]
			p.Held = p.Held && tracerOf(p.PID) != 0
			p.AtLimit = p.AtLimit && atFileLimit(p.PID)
			if p.Stuck || p.Headless {
				st := proc.Status(p.PID)
				p.Stuck = p.Stuck && isStuck(st)
				p.Headless = p.Headless && isHeadless(st)
			}
			for j := range p.Files {
				p.Files[j].Events = p.Files[j].Events && hasUnreadEvents(p.PID)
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
	if all := units(pid); len(all) > 0 {
		return strings.Clone(all[len(all)-1])
	}
	return ""
}

// units returns the units that contain a process, the outermost first. They are parts of a long text.
func units(pid int) (all []string) {
	for line := range strings.Lines(proc.Read(pid, "cgroup")) {
		f := strings.SplitN(strings.TrimSpace(line), ":", 3)
		if len(f) != 3 {
			continue
		}
		if hierarchy := f[1]; hierarchy != "" && hierarchy != "name=systemd" {
			continue
		}
		for part := range strings.SplitSeq(f[2], "/") {
			if strings.HasSuffix(part, ".service") || strings.HasSuffix(part, ".scope") {
				all = append(all, part[max(0, len(part)-unix.NAME_MAX):])
			}
		}
		if len(all) > 0 {
			break
		}
	}
	return all
}
