package lab

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/goccy/go-yaml"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// Paths inside a lab host.
const (
	dataDir      = "/var/lib/vzcluster"
	configDir    = "/etc/vzcluster"
	runDir       = "/run/vzcluster"
	homeDir      = "/run/lab" // the machine's directory in the lab
	faultsDir    = "faults"   // below homeDir
	binDir       = "/run/bin"
	ownBin       = "bin"           // below homeDir; its programs outlast a power cut
	realNetFile  = "/run/real-net" // the network namespace of the real machine
	stayDownFile = "stay"          // init does not start the agent while this file exists
	pidFile      = "agent.pid"     // in the machine's pid namespace
)

// searchPath prefers vzcluster's own runc and CRIU to the system's.
const searchPath = binDir + ":" + homeDir + "/" + ownBin + ":" + config.ProgramPath +
	":/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

// minCPUs is the least that a host offers, even on a smaller machine. CPU time is shared by weight, so this is safe.
const minCPUs = 4

// defaultCapacity fills in the unset capacity of each host with an equal share of 90% of the real machine.
func (s *state) defaultCapacity(hosts int) error {
	const tenths = 0.9
	if s.CPUs == 0 {
		var set unix.CPUSet
		if err := unix.SchedGetaffinity(0, &set); err != nil {
			return fmt.Errorf("failed to count the CPUs: %w", err)
		}
		s.CPUs = max(minCPUs, float64(int(float64(set.Count())*tenths/float64(hosts)*100))/100)
	}
	if s.RAM == 0 {
		var info unix.Sysinfo_t
		if err := unix.Sysinfo(&info); err != nil {
			return fmt.Errorf("failed to read the memory size: %w", err)
		}
		s.RAM = int64(float64(info.Totalram)*float64(info.Unit)*tenths) / int64(hosts)
	}
	if s.Disk == 0 {
		var st unix.Statfs_t
		if err := unix.Statfs(s.dir, &st); err != nil {
			return fmt.Errorf("failed to read the free disk space: %w", err)
		}
		s.Disk = int64(float64(st.Bavail)*float64(st.Bsize)*tenths) / int64(hosts)
	}
	return nil
}

// prepareMachine creates a machine's empty data directory and its configuration.
func prepareMachine(dir string, m *machine, s *state) error {
	home := filepath.Join(dir, m.Name)
	for _, d := range []string{"data", "etc"} {
		if err := os.MkdirAll(filepath.Join(home, d), 0o711); err != nil {
			return err
		}
	}
	hosts := "127.0.0.1 localhost\n"
	for _, other := range s.Machines {
		hosts += other.Address + " " + other.Name + "\n"
	}
	files := map[string]string{"hosts": hosts, "hostname": m.Name + "\n"}
	if m.Name != Outside {
		conf, err := yaml.Marshal(agentConfig(m, s))
		if err != nil {
			return fmt.Errorf("failed to encode the configuration of %s: %w", m.Name, err)
		}
		files["etc/agent.yaml"] = string(conf)
	}
	for name, content := range files {
		if err := os.WriteFile(filepath.Join(home, name), []byte(content), 0o644); err != nil {
			return err
		}
	}
	return nil
}

// agentConfig returns a host's agent.yaml.
func agentConfig(m *machine, s *state) config.Config {
	c := config.Default()
	c.Name = m.Name
	c.Listen = m.Address + ":7443"
	c.Advertise = m.Address + ":7443"
	c.Gossip = config.Gossip{Bind: m.Address + ":7946", Advertise: m.Address + ":7946"}
	c.DashboardURL = m.Dashboard
	c.DataDir = dataDir
	c.RunDir = runDir
	c.Capacity = config.Capacity{CPUs: s.CPUs, RAM: config.Size(s.RAM), Disk: config.Size(s.Disk)}
	// The hosts share a kernel, and a lab must not fill the real machine's disk.
	c.Storage = config.Storage{Thin: !s.Reserve, DeviceNumbers: 0, ScrubMinutes: c.Storage.ScrubMinutes}
	if !s.NAT {
		c.Network.Uplink = "eth0"
		c.Network.Pool = pool
		c.Network.Gateway = gateway
		c.Network.PoolFirst = poolFirst
		c.Network.PoolLast = poolLast
	}
	return c
}

// startLAN starts the process that holds the LAN's network namespace, and configures the LAN.
func (l *Lab) startLAN() error {
	listeners, agents, err := l.state.listenForHosts()
	for _, f := range listeners {
		defer f.Close()
	}
	if err != nil {
		return err
	}
	c, err := l.spawn(initConfig{Role: roleLAN, Forward: agents}, unix.CLONE_NEWNET, l.dir, listeners...)
	if err != nil {
		return fmt.Errorf("failed to start the LAN: %w", err)
	}
	defer c.close()
	if err := l.state.setProc(&l.state.LAN, c.proc); err != nil {
		return err
	}
	if err := l.enterGroup("lan", c.proc.PID); err != nil {
		return err
	}
	if err := configureLAN(c.proc.PID); err != nil {
		return fmt.Errorf("failed to configure the LAN: %w", err)
	}
	return c.release()
}

// boot powers a machine on.
func (l *Lab) boot(ctx context.Context, m *machine) error {
	if err := l.tree.Destroy(ctx, l.group(m.Name)); err != nil { // left from the previous boot
		return err
	}
	home := filepath.Join(l.dir, m.Name)
	conf := initConfig{Role: roleHost, Name: m.Name, Home: home, Labs: l.state.Root, Group: l.group(m.Name)}
	if m.Name != Outside {
		conf.RAM = l.state.RAM
		conf.Shared = l.sharedImage()
		conf.Agent = l.state.Agent
		if len(conf.Agent) == 0 {
			conf.Agent = []string{binDir + "/vzcluster", "agent"}
			if l.state.Faults {
				conf.Agent = append(conf.Agent, "--fault-dir", filepath.Join(homeDir, faultsDir))
			}
		}
	}
	conf.Net = fmt.Sprintf("/proc/%d/ns/net", os.Getpid())
	const namespaces = unix.CLONE_NEWNET | unix.CLONE_NEWNS | unix.CLONE_NEWPID | unix.CLONE_NEWUTS | unix.CLONE_NEWIPC
	c, err := l.spawn(conf, namespaces, home)
	if err != nil {
		return fmt.Errorf("failed to start %s: %w", m.Name, err)
	}
	defer c.close()
	if err := l.state.setProc(&m.Proc, c.proc); err != nil {
		return err
	}
	if err := l.enterGroup(m.Name, c.proc.PID); err != nil {
		return err
	}
	if err := l.plug(m); err != nil {
		return fmt.Errorf("failed to connect %s to the LAN: %w", m.Name, err)
	}
	// The socket is in the machine's private /run. A link through /proc makes it reachable from outside.
	link := l.Socket(m.Name)
	if err := os.Remove(link); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.Symlink(fmt.Sprintf("/proc/%d/root%s/agent.sock", m.Proc.PID, runDir), link); err != nil {
		return err
	}
	if err := c.release(); err != nil {
		return fmt.Errorf("failed to start %s: %w", m.Name, err)
	}
	return nil
}

// enterGroup creates a cgroup of the lab and moves a process into it.
func (l *Lab) enterGroup(name string, pid int) error {
	path := l.group(name)
	if err := l.tree.Create(path); err != nil {
		return err
	}
	if l.tree.V2() {
		if err := delegateControllers(l.tree.Dirs()[0], path); err != nil {
			return err
		}
	}
	return l.tree.Add(path, pid)
}

// delegateControllers enables the controllers that containers use, from the root cgroup down to path. It leaves the
// other controllers alone, because nothing would disable them again.
func delegateControllers(root, path string) error {
	b, err := os.ReadFile(filepath.Join(root, "cgroup.controllers"))
	if err != nil {
		return fmt.Errorf("failed to list the cgroup controllers: %w", err)
	}
	for at := root; ; {
		for _, c := range strings.Fields(string(b)) {
			if !slices.Contains([]string{"cpu", "cpuset", "io", "memory", "pids"}, c) {
				continue
			}
			err := os.WriteFile(filepath.Join(at, "cgroup.subtree_control"), []byte("+"+c), 0)
			if err != nil && c != "cpuset" && c != "io" { // these may be unavailable below the root
				return fmt.Errorf("failed to enable cgroup controller %s: %w", c, err)
			}
		}
		rest, _ := strings.CutPrefix(filepath.Join(root, path), at+"/")
		next, _, more := strings.Cut(rest, "/")
		if !more {
			return nil
		}
		at = filepath.Join(at, next)
	}
}

// child is a lab-init process that waits until it is released.
type child struct {
	proc     process
	conf     initConfig
	confPipe *os.File // receives conf; EOF without it makes the child exit
	errPipe  *os.File // yields an error message, or only EOF once the child is ready
}

// spawn starts lab-init in new namespaces. The child waits for release, and exits if this process dies first.
func (l *Lab) spawn(conf initConfig, namespaces uintptr, logDir string, listeners ...*os.File) (*child, error) {
	logFile, err := os.OpenFile(filepath.Join(logDir, "init.log"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		return nil, err
	}
	defer logFile.Close()
	toR, toW, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer toR.Close()
	fromR, fromW, err := os.Pipe()
	if err != nil {
		toW.Close()
		return nil, err
	}
	defer fromW.Close()
	cmd := exec.Command(l.state.Binary, "lab-init")
	cmd.Dir = "/"
	cmd.Env = []string{"PATH=" + searchPath, "HOME=/root", "LANG=C.UTF-8"}
	cmd.Stdout = logFile
	cmd.Stderr = logFile
	cmd.ExtraFiles = append([]*os.File{toR, fromW}, listeners...) // 3, 4, and from firstListener
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: namespaces, Setsid: true}
	c := &child{conf: conf, confPipe: toW, errPipe: fromR}
	if err := cmd.Start(); err != nil {
		c.close()
		return nil, err
	}
	go func() { _ = cmd.Wait() }() // reap the child if this process outlives it
	if c.proc, err = procOf(cmd.Process.Pid); err != nil {
		c.close()
		return nil, err
	}
	return c, nil
}

// release sends the child its configuration and waits until it is ready.
func (c *child) release() error {
	b, err := json.Marshal(c.conf)
	if err != nil {
		return err
	}
	if _, err := c.confPipe.Write(b); err != nil {
		return err
	}
	if err := c.confPipe.Close(); err != nil {
		return err
	}
	if msg, err := io.ReadAll(c.errPipe); err != nil || len(msg) > 0 {
		return errors.Join(err, errors.New(string(msg)))
	}
	if !c.proc.alive() {
		return errors.New("its init process exited immediately")
	}
	return nil
}

func (c *child) close() {
	c.confPipe.Close()
	c.errPipe.Close()
}

// powerOff kills a machine and removes its cgroups. It disconnects the machine first: the kernel would otherwise close
// the connections of the killed processes, which does not happen in a real power failure.
func (l *Lab) powerOff(ctx context.Context, m *machine) error {
	l.unplug(m)
	m.Proc.kill() // killing PID 1 kills its whole PID namespace
	if err := l.tree.Destroy(ctx, l.group(m.Name)); err != nil {
		return err
	}
	if err := os.Remove(filepath.Join(l.dir, m.Name, pidFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// agentPID returns the agent's PID in the caller's PID namespace, or 0 if no agent is running.
func (l *Lab) agentPID(m *machine) int {
	inside, err := os.ReadFile(filepath.Join(l.dir, m.Name, pidFile))
	if err != nil {
		return 0
	}
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", m.Proc.PID))
	for _, name := range threads {
		b, _ := os.ReadFile(name)
		for _, f := range strings.Fields(string(b)) {
			pid, _ := strconv.Atoi(f)
			if _, status, err := procStat(pid); err == nil && status != "Z" && innerPID(pid) == string(inside) {
				return pid
			}
		}
	}
	return 0
}

// innerPID returns a process's PID in its own PID namespace.
func innerPID(pid int) string { return strconv.Itoa(proc.Status(pid).InnerPID()) }
