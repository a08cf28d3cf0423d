package lab

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// state is the content of lab.json. Each process is saved here before it can outlive its creator.
type state struct {
	Name      string     `json:"name"`
	Root      string     `json:"root"` // the directory of all labs
	Binary    string     `json:"binary"`
	Agent     []string   `json:"agent,omitempty"`
	Faults    bool       `json:"faults,omitempty"`
	CPUs      float64    `json:"cpus"`
	RAM       int64      `json:"ram"`
	Disk      int64      `json:"disk"`
	Reserve   bool       `json:"reserve,omitempty"`
	NAT       bool       `json:"nat,omitempty"`
	Shared    bool       `json:"shared_storage,omitempty"`
	LAN       process    `json:"lan"`
	Machines  []*machine `json:"machines"`
	Partition []string   `json:"partition,omitempty"`

	dir string
	mu  sync.Mutex
}

// machine is one simulated machine.
type machine struct {
	Name      string  `json:"name"`
	Address   string  `json:"address"`
	Dashboard string  `json:"dashboard,omitempty"` // see Lab.DashboardURL
	Proc      process `json:"proc"`                // its PID 1
}

// process identifies a process. The start time guards against PID reuse.
type process struct {
	PID   int    `json:"pid"`
	Start uint64 `json:"start"` // clock ticks after boot
}

func procOf(pid int) (process, error) {
	start, _, err := procStat(pid)
	return process{pid, start}, err
}

// alive reports whether the process is running. A zombie is not.
func (p process) alive() bool {
	if p.PID == 0 {
		return false
	}
	start, status, err := procStat(p.PID)
	exited := status == "Z" || status == "X"
	return err == nil && start == p.Start && !exited
}

// kill sends SIGKILL to the process, unless its PID has been reused.
func (p process) kill() {
	if fd, err := unix.PidfdOpen(p.PID, 0); p.PID > 0 && err == nil {
		if p.alive() { // checked after opening the pidfd, so the signal cannot reach another process
			_ = unix.PidfdSendSignal(fd, unix.SIGKILL, nil, 0)
		}
		_ = unix.Close(fd)
	}
}

// procStat returns the start time and state of a process.
func procStat(pid int) (start uint64, status string, err error) {
	stat, err := proc.ReadStat(pid)
	return stat.Started, stat.State, err
}

func newState(dir string, o Options) (*state, error) {
	s := &state{
		Name: o.Name, Root: o.Dir, Binary: o.Binary, Agent: o.Agent, Faults: o.Faults, CPUs: o.CPUs, RAM: o.RAM,
		Disk: o.Disk, Reserve: o.Reserve, dir: dir,
		NAT: o.NAT, Shared: o.SharedStorage,
	}
	if err := os.MkdirAll(dir, 0o711); err != nil {
		return nil, err
	}
	if err := s.defaultCapacity(o.Hosts); err != nil {
		return nil, err
	}
	for i := range o.Hosts {
		s.Machines = append(s.Machines, &machine{Name: fmt.Sprintf("host%d", i+1), Address: hostAddress(i + 1)})
	}
	s.Machines = append(s.Machines, &machine{Name: Outside, Address: outsideAddress})
	return s, s.save()
}

func loadState(dir string) (*state, error) {
	b, err := os.ReadFile(filepath.Join(dir, "lab.json"))
	if err != nil {
		return nil, fmt.Errorf("failed to read the lab's state: %w", err)
	}
	s := &state{dir: dir}
	if err := json.Unmarshal(b, s); err != nil {
		return nil, fmt.Errorf("failed to parse %s/lab.json: %w", dir, err)
	}
	return s, nil
}

func (s *state) save() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	b, err := json.MarshalIndent(s, "", "  ")
	if err != nil {
		return err
	}
	return atomicfile.WriteFileNoSync(filepath.Join(s.dir, "lab.json"), b, 0o644)
}

// setProc updates a process in the state and saves the state.
func (s *state) setProc(at *process, p process) error {
	s.mu.Lock()
	*at = p
	s.mu.Unlock()
	return s.save()
}

func (s *state) machine(name string) *machine {
	for _, m := range s.Machines {
		if m.Name == name {
			return m
		}
	}
	return nil
}

func (s *state) anyAlive() bool {
	for _, m := range s.Machines {
		if m.Proc.alive() {
			return true
		}
	}
	return s.LAN.alive()
}

// lock takes the lab's file lock. The file is deleted with the lab, so lock retries if it locked a deleted file.
func (l *Lab) lock() (unlock func(), err error) {
	if err := os.MkdirAll(filepath.Dir(l.dir), 0o711); err != nil {
		return nil, fmt.Errorf("failed to lock lab %s: %w", l.name, err)
	}
	for {
		f, err := os.OpenFile(l.lockFile(), os.O_CREATE|os.O_RDWR, 0o600)
		if err == nil {
			err = unix.Flock(int(f.Fd()), unix.LOCK_EX)
		}
		if err != nil {
			return nil, fmt.Errorf("failed to lock lab %s: %w", l.name, err)
		}
		mine, err1 := f.Stat()
		there, err2 := os.Stat(l.lockFile())
		if err1 == nil && err2 == nil && os.SameFile(mine, there) {
			return func() { l.unlock(f) }, nil
		}
		f.Close()
	}
}

func (l *Lab) lockFile() string { return l.dir + ".lock" }

// unlock releases the lock. If the lab was removed, it also deletes the lock file and the mount points.
func (l *Lab) unlock(f *os.File) {
	if _, err := os.Stat(l.dir); errors.Is(err, fs.ErrNotExist) {
		_ = os.Remove(l.lockFile())
		_ = os.Remove(filepath.Dir(l.dir)) // fails if it holds other labs
		removeMountPoints(l.tree)
	}
	f.Close()
}

// remove kills all processes of the lab and deletes its files. It works without lab.json, because the lab's cgroup
// contains all of its processes.
func (l *Lab) remove(ctx context.Context) error {
	if s, err := loadState(l.dir); err == nil {
		for _, m := range s.Machines {
			m.Proc.kill()
		}
		s.LAN.kill()
	}
	if err := l.tree.Destroy(ctx, l.group("")); err != nil {
		return fmt.Errorf("failed to kill the processes of lab %s: %w", l.name, err)
	}
	if err := removeTree(l.dir); err != nil {
		return fmt.Errorf("failed to remove lab %s: %w", l.name, err)
	}
	return nil
}

// removeTree removes a directory. It removes the entries concurrently, because each host has templates with thousands
// of files.
func removeTree(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	var all errgroup.Group
	for _, e := range entries {
		all.Go(func() error { return removeImmutable(filepath.Join(dir, e.Name())) })
	}
	return errors.Join(all.Wait(), os.RemoveAll(dir))
}

// removeImmutable is os.RemoveAll that also removes immutable files, with which a test can make the writes to an image
// fail.
func removeImmutable(dir string) error {
	for last := ""; ; {
		var failed *fs.PathError
		err := os.RemoveAll(dir)
		if !errors.Is(err, syscall.EPERM) || !errors.As(err, &failed) || failed.Path == last {
			return err
		}
		last = failed.Path
		_ = exec.Command("chattr", "-i", last).Run() // the next attempt reports what is left
	}
}

// groupPrefix is the prefix of every lab's cgroup name.
const groupPrefix = "vzlab-"

// group returns the cgroup of a machine, or of the whole lab if machine is empty.
func (l *Lab) group(machine string) string {
	return filepath.Join("/"+groupPrefix+l.name, machine)
}
