// Package lab runs several simulated hosts on one machine, for tests and demos. Each host has its own namespaces, state
// directory and cgroup subtree, and a LAN in a separate network namespace connects them. The package owns their
// processes and network, and can power them off or partition them.
//
// The one rule for callers: call Down to clean up, even after a crash. Outside its namespaces, a lab has only its
// directory, its cgroup (/vzlab-NAME) and a loopback port for each host, and Down removes them.
package lab

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/cgroup"
)

// Default names.
const (
	DefaultDir  = "/var/lib/vzcluster-lab"
	DefaultName = "lab"
	Outside     = "outside" // a machine on the LAN that is not a cluster member
)

// Errors for use with errors.Is.
var (
	ErrNotUp     = errors.New("lab is not running")
	ErrNoMachine = errors.New("no such machine in the lab")
	ErrNoAgent   = errors.New("that machine has no agent")
)

// Options configures a lab. The zero value means three hosts that share 90% of the machine.
type Options struct {
	Name     string   // unique on the machine, regardless of Dir; empty: DefaultName
	Dir      string   // parent directory of all labs; empty: DefaultDir
	Hosts    int      // 0: three
	Spare    int      // how many of the last hosts stay outside of the cluster until Join
	CPUs     float64  // cores that each host offers; 0: its share of the machine
	RAM      int64    // bytes that each host offers; 0: its share
	Disk     int64    // bytes that each host offers; 0: its share
	Reserve  bool     // hosts reserve the disk space of their containers, as real hosts do
	NAT      bool     // the default network is the one that init proposes, instead of the LAN
	Binary   string   // the vzcluster binary that the hosts run; empty: the running program
	Faults   bool     // enable fault injection through the files in FaultDir
	Agent    []string // command that each host runs; empty: the real agent, and Up forms a cluster
	Progress func(string)

	SharedStorage bool // the cluster has the storage pool SharedPool, on a file system that all hosts see
	Ceph          bool // the cluster has the storage pool CephPool, in a real Ceph
}

func (o *Options) setDefaults() error {
	if o.Name == "" {
		o.Name = DefaultName
	}
	if err := CheckName(o.Name); err != nil {
		return err
	}
	if o.Dir == "" {
		o.Dir = DefaultDir
	}
	if o.Hosts == 0 {
		o.Hosts = 3
	}
	if o.Hosts < 1 || o.Hosts > MaxHosts {
		return fmt.Errorf("a lab must have between 1 and %d hosts, not %d", MaxHosts, o.Hosts)
	}
	if o.Spare < 0 || o.Spare >= o.Hosts {
		return fmt.Errorf("%d of %d hosts cannot be spare", o.Spare, o.Hosts)
	}
	if o.CPUs < 0 || o.RAM < 0 || o.Disk < 0 {
		return errors.New("the CPUs, RAM and disk of a host must not be negative")
	}
	if o.Binary == "" {
		exe, err := os.Executable()
		if err != nil {
			return err
		}
		o.Binary = exe
	}
	if o.Progress == nil {
		o.Progress = func(string) {}
	}
	return nil
}

// Lab is a set of simulated hosts. Several processes may use a lab at once; a file lock serializes changes.
type Lab struct {
	dir   string // of this lab
	name  string
	tree  cgroup.Tree
	state *state // as of Up or Open; methods that inspect processes reload it
}

// Up creates a lab and, if it runs real agents, forms the cluster. On failure it removes everything that it created.
// It sets the umask of this process to 022, because the users of containers must traverse its directories and cgroups.
func Up(ctx context.Context, o Options) (_ *Lab, err error) {
	if err := o.setDefaults(); err != nil {
		return nil, err
	}
	if os.Geteuid() != 0 {
		return nil, errors.New("a lab needs root; run it with sudo")
	}
	unix.Umask(0o022)
	if err := checkNeighborTable(o.Hosts); err != nil {
		return nil, err
	}
	tree, err := cgroup.OpenTree("")
	if err != nil {
		return nil, err
	}
	l := &Lab{dir: filepath.Join(o.Dir, o.Name), name: o.Name, tree: tree}
	unlock, err := l.lock()
	if err != nil {
		return nil, err
	}
	defer unlock()
	if old, err := loadState(l.dir); err == nil && old.anyAlive() {
		return nil, fmt.Errorf("lab %s is already running; remove it with `vzcluster lab down%s`", o.Name, l.nameFlag())
	}
	if err := l.remove(ctx); err != nil { // leftovers of a crash or reboot
		return nil, err
	}
	defer func() {
		if err != nil {
			clean, cancel := context.WithTimeout(context.WithoutCancel(ctx), 20*time.Second)
			defer cancel()
			err = errors.Join(err, l.remove(clean))
		}
	}()
	if err := l.build(ctx, o); err != nil {
		return nil, err
	}
	if len(o.Agent) == 0 {
		if err := l.form(ctx, o.Spare, o.Progress); err != nil {
			return nil, l.withLogs(err)
		}
		if err := l.createPools(ctx, o); err != nil {
			return nil, l.withLogs(err)
		}
	}
	return l, nil
}

// build creates the LAN and the machines.
func (l *Lab) build(ctx context.Context, o Options) error {
	s, err := newState(l.dir, o)
	if err != nil {
		return err
	}
	l.state = s
	if err := l.tree.Create(l.group("")); err != nil {
		return err
	}
	if err := createMountPoints(); err != nil {
		return err
	}
	if err := l.formatShared(ctx); err != nil {
		return err
	}
	o.Progress("LAN")
	if err := l.startLAN(); err != nil {
		return err
	}
	hosts := "hosts"
	if o.Hosts == 1 {
		hosts = "host"
	}
	o.Progress(fmt.Sprintf("%d %s and %s", o.Hosts, hosts, Outside))
	var g errgroup.Group
	for _, m := range s.Machines {
		g.Go(func() error {
			if err := prepareMachine(l.dir, m, s); err != nil {
				return err
			}
			return l.boot(ctx, m)
		})
	}
	return g.Wait()
}

// Open opens an existing lab in DefaultDir.
func Open(name string) (*Lab, error) { return OpenAt(DefaultDir, name) }

// OpenAt opens an existing lab in dir. The error wraps ErrNotUp if there is none.
func OpenAt(dir, name string) (*Lab, error) {
	if name == "" {
		name = DefaultName
	}
	l := &Lab{dir: filepath.Join(dir, name), name: name}
	var err error
	if l.tree, err = cgroup.OpenTree(""); err != nil {
		return nil, err
	}
	if l.state, err = loadState(l.dir); err != nil {
		if errors.Is(err, fs.ErrNotExist) {
			return nil, l.errNotUp()
		}
		return nil, err
	}
	return l, nil
}

// Name returns the lab's name.
func (l *Lab) Name() string { return l.name }

// Hosts returns the names of the hosts, without Outside.
func (l *Lab) Hosts() []string {
	var names []string
	for _, m := range l.state.Machines {
		if m.Name != Outside {
			names = append(names, m.Name)
		}
	}
	return names
}

// Address returns a machine's address on the LAN, without a port.
func (l *Lab) Address(host string) string {
	if m := l.state.machine(host); m != nil {
		return m.Address
	}
	return ""
}

// Socket returns the path of a host's agent socket as seen from outside the lab.
func (l *Lab) Socket(host string) string { return filepath.Join(l.dir, host, "agent.sock") }

// Endpoint returns Socket as a URL for the CLI and the client.
func (l *Lab) Endpoint(host string) string { return "unix://" + l.Socket(host) }

// Log returns the path of a host's agent log.
func (l *Lab) Log(host string) string { return filepath.Join(l.dir, host, "agent.log") }

// FaultDir returns the directory that controls fault injection in a host's agent; see package runtime/sys/fault.
func (l *Lab) FaultDir(host string) string { return filepath.Join(l.dir, host, faultsDir) }

// MachineStatus is the status of one machine of a lab.
type MachineStatus struct {
	Name        string `json:"name"`
	Address     string `json:"address"`
	Dashboard   string `json:"dashboard,omitempty"` // see Lab.DashboardURL
	On          bool   `json:"on"`
	Init        int    `json:"init,omitempty"`  // PID of its init, as seen from outside
	Agent       int    `json:"agent,omitempty"` // PID of its agent, as seen from outside; 0 if not running
	Partitioned bool   `json:"partitioned"`     // cut off by Partition
}

// Status returns the status of every machine.
func (l *Lab) Status() ([]MachineStatus, error) {
	current, err := l.reload()
	if err != nil {
		return nil, err
	}
	var all []MachineStatus
	for _, m := range current.state.Machines {
		st := MachineStatus{
			Name: m.Name, Address: m.Address, Dashboard: m.Dashboard, On: m.Proc.alive(),
			Partitioned: slices.Contains(current.state.Partition, m.Name),
		}
		if st.On {
			st.Init = m.Proc.PID
			st.Agent = l.agentPID(m)
		}
		all = append(all, st)
	}
	return all, nil
}

// InitPID returns the PID of a host's init as seen from outside, or 0 if the host is powered off.
func (l *Lab) InitPID(host string) (int, error) {
	_, m, err := l.find(host)
	if err != nil || !m.Proc.alive() {
		return 0, err
	}
	return m.Proc.PID, nil
}

// AgentPID returns the PID of a host's agent as seen from outside, or 0 if it is not running.
func (l *Lab) AgentPID(host string) (int, error) {
	_, m, err := l.find(host)
	if err != nil {
		return 0, err
	}
	return l.agentPID(m), nil
}

// Kill sends SIGKILL to a host's agent and waits for it to exit. The host's init restarts the agent within a second. If
// stayDown is set, the agent stays down until Start is called.
func (l *Lab) Kill(ctx context.Context, host string, stayDown bool) error {
	if host == Outside {
		return fmt.Errorf("%s: %w", host, ErrNoAgent)
	}
	unlock, _, m, err := l.lockRunning(host)
	if err != nil {
		return err
	}
	defer unlock()
	pid := l.agentPID(m)
	if stayDown {
		if err := os.WriteFile(filepath.Join(l.dir, host, stayDownFile), nil, 0o644); err != nil {
			return err
		}
	}
	if pid == 0 {
		return nil // not running; the stay-down file prevents a pending restart
	}
	fd, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return nil // already exited
	}
	defer unix.Close(fd)
	if err := unix.Kill(m.Proc.PID, unix.SIGUSR1); err != nil {
		return fmt.Errorf("failed to signal %s: %w", host, err)
	}
	return waitExit(ctx, fd)
}

// Start powers a machine on after PowerOff, or starts an agent that Kill left down. It waits until the agent responds.
func (l *Lab) Start(ctx context.Context, host string) error {
	unix.Umask(0o022) // as in Up
	unlock, err := l.lock()
	if err != nil {
		return err
	}
	defer unlock()
	current, m, err := l.find(host)
	if err != nil {
		return err
	}
	if err := os.Remove(filepath.Join(l.dir, host, stayDownFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if m.Proc.alive() {
		if err := unix.Kill(m.Proc.PID, unix.SIGUSR2); err != nil {
			return fmt.Errorf("failed to signal %s: %w", host, err)
		}
	} else if err := current.boot(ctx, m); err != nil {
		return err
	}
	if len(l.state.Agent) > 0 || host == Outside {
		return nil
	}
	return l.WaitReady(ctx, host)
}

// PowerOff simulates a power failure. The machine loses all processes and mounts, and keeps its disk.
func (l *Lab) PowerOff(ctx context.Context, host string) error {
	unlock, current, m, err := l.lockRunning(host)
	if err != nil {
		return err
	}
	defer unlock()
	return current.powerOff(ctx, m)
}

// Partition isolates the given machines from the rest of the LAN. They can still reach each other. It replaces any
// previous partition.
func (l *Lab) Partition(hosts ...string) error {
	unlock, err := l.lock()
	if err != nil {
		return err
	}
	defer unlock()
	current, err := l.reload()
	if err != nil {
		return err
	}
	for _, h := range hosts {
		if current.state.machine(h) == nil {
			return l.errNoMachine(h)
		}
	}
	current.state.Partition = hosts
	if err := current.state.save(); err != nil {
		return err
	}
	return current.rewire()
}

// Heal undoes Partition.
func (l *Lab) Heal() error { return l.Partition() }

// Down removes the lab and everything in it.
func (l *Lab) Down(ctx context.Context) error { return Down(ctx, filepath.Dir(l.dir), l.name) }

// Down removes a lab, even a broken or partly created one. A missing lab is not an error. An empty dir means
// DefaultDir.
func Down(ctx context.Context, dir, name string) error {
	if dir == "" {
		dir = DefaultDir
	}
	tree, err := cgroup.OpenTree("")
	if err != nil {
		return err
	}
	l := &Lab{dir: filepath.Join(dir, name), name: name, tree: tree}
	unlock, err := l.lock()
	if err != nil {
		return err
	}
	defer unlock()
	return l.remove(ctx)
}

// reload returns a copy of the lab with its current state.
func (l *Lab) reload() (*Lab, error) {
	s, err := loadState(l.dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, l.errNotUp()
	}
	return &Lab{dir: l.dir, name: l.name, tree: l.tree, state: s}, err
}

// find reloads the lab and looks up a machine.
func (l *Lab) find(host string) (*Lab, *machine, error) {
	current, err := l.reload()
	if err != nil {
		return nil, nil, err
	}
	if m := current.state.machine(host); m != nil {
		return current, m, nil
	}
	return nil, nil, l.errNoMachine(host)
}

// lockRunning locks the lab and looks up a machine, which must be powered on.
func (l *Lab) lockRunning(host string) (unlock func(), current *Lab, m *machine, err error) {
	unlock, err = l.lock()
	if err != nil {
		return nil, nil, nil, err
	}
	if current, m, err = l.find(host); err == nil && !m.Proc.alive() {
		err = l.errPoweredOff(host)
	}
	if err != nil {
		unlock()
		return nil, nil, nil, err
	}
	return unlock, current, m, nil
}
