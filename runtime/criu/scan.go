package criu

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// namespaceKinds are the namespaces that a scan compares.
var namespaceKinds = []string{"cgroup", "ipc", "net", "pid", "time", "user", "uts"}

// transientTimeout is how long a scan waits for a transient condition to clear: an uninterruptible sleep, an unread
// message, or an exiting process whose main thread is already gone. A busy database is in uninterruptible sleep most of
// the time, but not always.
const transientTimeout = time.Second

// Scan implements runtime.Checkpointer. It skips processes that exit meanwhile. It never accesses a file system that
// the container may serve itself, because that could block forever.
func (c *Criu) Scan(init int, pids []int) (runtime.Scan, error) {
	s, err := readProcesses(init, pids)
	if err != nil {
		return s.scan, err
	}
	s.scan.Queues = messageQueues(init)
	s.devices(c)
	s.connections(init)
	s.waitForTransient()
	err = s.obstacles()
	return s.scan, err
}

// Inventory implements runtime.Checkpointer.
func (*Criu) Inventory(init int, pids []int) (runtime.Scan, error) {
	s, err := readProcesses(init, pids)
	return s.scan, err
}

func readProcesses(init int, pids []int) (*scanner, error) {
	s := &scanner{pids: pids, mounts: map[int]string{}, seen: map[string]bool{}}
	s.scan.Init, s.databases = init, newDatabaseFinder(init)
	if err := s.readMounts(init); err != nil {
		return s, err
	}
	for _, pid := range pids {
		if id, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/mnt", pid)); err == nil && !s.seen[id] {
			_ = s.readMounts(pid) // it may have exited
		}
	}
	for _, pid := range pids {
		if p, err := s.process(pid); err == nil { // otherwise it has exited
			s.scan.Processes = append(s.scan.Processes, p)
		}
	}
	return s, nil
}

// ExecProcesses implements runtime.Checkpointer.
func (*Criu) ExecProcesses(init int, pids []int) []runtime.Process {
	var out []runtime.Process
	for _, pid := range pids {
		dir := fmt.Sprintf("/proc/%d", pid)
		st, err := readStatus(dir)
		if err == nil && pid != init && !slices.Contains(pids, st.parent) {
			out = append(out, runtime.Process{PID: pid, Name: st.name, Unit: unit(dir), Foreign: true})
		}
	}
	return out
}

// scanner reads one container.
type scanner struct {
	scan   runtime.Scan
	pids   []int
	mounts map[int]string  // file system type by mount ID, for all of the container's mount namespaces
	seen   map[string]bool // mount namespaces that were read

	databases *databaseFinder
}

func (s *scanner) process(pid int) (runtime.Process, error) {
	dir := fmt.Sprintf("/proc/%d", pid)
	st, err := readStatus(dir)
	if err != nil {
		return runtime.Process{}, err
	}
	p := runtime.Process{
		PID: pid, Name: st.name, Unit: unit(dir), Namespaces: map[string]string{}, Traced: st.traced, Stuck: st.state == 'D',
		Foreign: pid != s.scan.Init && !slices.Contains(s.pids, st.parent), New: pid != s.scan.Init && isNew(pid),
	}
	if st.state == 'Z' {
		p.Headless = st.threads > 1
		return p, nil
	}
	p.AtLimit = atFileLimit(pid)
	p.Stopped = st.threads > 1 && partlyStopped(dir)
	for _, kind := range namespaceKinds {
		if id, err := os.Readlink(dir + "/ns/" + kind); err == nil {
			p.Namespaces[kind] = id
		}
	}
	if p.Files, err = s.files(dir); err != nil {
		return p, err
	}
	maps, err := os.ReadFile(dir + "/maps")
	p.Mapped, p.Sealed = mapped(maps), sealed(maps)
	p.Databases = s.databases.find(dir, maps)
	return p, err
}

// status holds fields of /proc/PID/status.
type status struct {
	name            string
	state           byte
	parent, threads int
	traced          bool
}

func readStatus(dir string) (st status, err error) {
	b, err := runtime.ReadProc(dir + "/status")
	if err != nil {
		return st, err
	}
	for line := range strings.Lines(string(b)) {
		key, value, _ := strings.Cut(line, ":")
		value = strings.TrimSpace(value)
		switch key {
		case "Name":
			st.name = value
		case "State":
			st.state = (value + "?")[0]
		case "PPid":
			st.parent, err = strconv.Atoi(value)
		case "TracerPid":
			st.traced = value != "0"
		case "Threads":
			st.threads, _ = strconv.Atoi(value)
		}
	}
	if st.state == 0 || err != nil {
		return st, errors.Join(fmt.Errorf("cannot parse %s/status", dir), err)
	}
	return st, nil
}

// stat returns the fields of /proc/PID/stat, starting with the third one, the state.
func stat(pid int) []string {
	b, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid)) // it may have exited
	_, after, _ := strings.Cut(string(b[max(0, bytes.LastIndexByte(b, ')')):]), " ")
	return strings.Fields(after)
}

// startupTime is how long a service may take to start. Until then, its processes may have temporary namespaces, mounts
// and descriptors.
const startupTime = 5 * time.Second

// isNew reports whether a process started less than startupTime ago.
func isNew(pid int) bool {
	const startTime, perSecond = 19, 100 // USER_HZ
	f := stat(pid)
	var now unix.Timespec
	if len(f) <= startTime || unix.ClockGettime(unix.CLOCK_BOOTTIME, &now) != nil {
		return true // it has exited
	}
	began, err := strconv.ParseInt(f[startTime], 10, 64)
	return err == nil && time.Duration(now.Nano())-time.Duration(began)*time.Second/perSecond < startupTime
}

// partlyStopped reports whether some threads of a process are stopped and others are not.
func partlyStopped(dir string) bool {
	threads, _ := filepath.Glob(dir + "/task/*")
	stopped := 0
	for _, t := range threads {
		if st, err := readStatus(t); err == nil && st.state == 'T' {
			stopped++
		}
	}
	return stopped > 0 && stopped < len(threads)
}

// mapped lists the special files that a process has mapped, which a checkpoint may not support.
func mapped(maps []byte) (out []string) {
	for line := range bytes.Lines(maps) {
		i := bytes.IndexAny(line, "/[")
		if j := bytes.Index(line, []byte("anon_inode:")); j >= 0 {
			i = j
		}
		if i < 0 {
			continue
		}
		from := line[i : len(line)-1]
		odd := bytes.HasPrefix(from, []byte("anon_inode:")) || string(from) == "[uprobes]" || bytes.HasPrefix(from, []byte("/secretmem")) ||
			bytes.HasPrefix(from, []byte("/dev/")) && !bytes.HasPrefix(from, []byte("/dev/zero")) && !bytes.HasPrefix(from, []byte("/dev/shm/")) &&
				!bytes.HasPrefix(from, []byte("/dev/.")) // not a device: the helper that holds exec sessions
		if odd && !slices.Contains(out, string(from)) {
			out = append(out, string(from))
		}
	}
	return out
}

// sealed reports whether the first executable mapping of a process is shared and read-only.
func sealed(maps []byte) bool {
	for line := range bytes.Lines(maps) {
		if f := bytes.Fields(line); len(f) > 1 && len(f[1]) == 4 && f[1][2] == 'x' {
			return f[1][1] != 'w' && f[1][3] == 's'
		}
	}
	return false
}

// waitForTransient checks transient conditions again until they clear or transientTimeout expires.
func (s *scanner) waitForTransient() {
	for end := time.Now().Add(transientTimeout); s.hasTransient() && time.Now().Before(end); time.Sleep(5 * time.Millisecond) {
		unread := s.unreadNetlink()
		found, _ := unreadSockets(s.scan.Init)
		for _, u := range found {
			unread[u.target()] = true
		}
		for i := range s.scan.Processes {
			p := &s.scan.Processes[i]
			p.AtLimit = p.AtLimit && atFileLimit(p.PID)
			if p.Stuck || p.Headless {
				st, err := readStatus(fmt.Sprintf("/proc/%d", p.PID))
				p.Stuck = p.Stuck && err == nil && st.state == 'D'
				p.Headless = p.Headless && err == nil && st.state == 'Z' && st.threads > 1
			}
			for j := range p.Files {
				p.Files[j].Events = p.Files[j].Events &&
					slices.ContainsFunc(inotifyQueues([]int{p.PID}), inotifyQueue.unread)
				p.Files[j].Unread = p.Files[j].Unread && unread[p.Files[j].Target]
			}
		}
	}
}

// hasTransient reports whether a transient condition still blocks a checkpoint.
func (s *scanner) hasTransient() bool {
	return slices.ContainsFunc(s.scan.Processes, func(p runtime.Process) bool {
		return p.Stuck || p.Headless || p.AtLimit ||
			slices.ContainsFunc(p.Files, func(f runtime.File) bool { return f.Unread || f.Events })
	})
}

// unit returns the systemd unit of a process: the last service or scope in its cgroup path.
func unit(dir string) string {
	b, err := os.ReadFile(dir + "/cgroup")
	if err != nil {
		return ""
	}
	for line := range strings.Lines(string(b)) {
		f := strings.SplitN(strings.TrimSpace(line), ":", 3)
		if len(f) != 3 || f[1] != "" && f[1] != "name=systemd" {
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
