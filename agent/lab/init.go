package lab

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	goruntime "runtime"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/cgroup"
	"github.com/vzcluster/vzcluster/runtime/sys/inherited"
	"github.com/vzcluster/vzcluster/runtime/sys/oomlog"
)

// Roles of a lab-init process.
const (
	roleLAN  = "lan"  // holds the LAN's network namespace, and forwards the dashboards' ports
	roleHost = "host" // PID 1 of a machine
)

// initConfig configures a lab-init process.
type initConfig struct {
	Role  string   `json:"role"`
	Name  string   `json:"name"`
	Home  string   `json:"home"`            // the machine's directory on the real machine
	Labs  string   `json:"labs"`            // the directory of all labs, which is hidden inside the machine
	Group string   `json:"group,omitempty"` // the machine's cgroup on the real machine
	Agent []string `json:"agent"`
	RAM   int64    `json:"ram,omitempty"` // limit of all containers of the machine together, in bytes; 0: none
	Net   string   `json:"net,omitempty"` // a path of the real machine's network namespace
	// Shared is the image of the file system that the machine mounts on SharedDir, or "".
	Shared string `json:"shared,omitempty"`
	// Forward has the destination of each listener that the LAN's process inherits.
	Forward []string `json:"forward,omitempty"`
}

// Init implements the hidden lab-init command. It must run on the main goroutine of a new process started by Up. args
// are the arguments after the command name. It returns only on failure.
//
// Init runs twice. The first run reads its configuration, sets up the machine's mounts and re-executes itself, so that
// all of its threads are in the new cgroup namespace. The second run is the machine's PID 1.
func Init(args []string) error {
	if len(args) > 0 && args[0] == "--" {
		args = args[1:]
	}
	if len(args) > 0 && args[0] == "run" {
		if err := inherited.Reset(); err != nil {
			return err
		}
		return runPID1(args[1:])
	}
	goruntime.LockOSThread()
	confPipe := os.NewFile(3, "configuration")
	errPipe := os.NewFile(4, "outcome")
	if confPipe == nil || errPipe == nil {
		return errors.New("lab-init is an internal command; use `vzcluster lab up`")
	}
	unix.CloseOnExec(3)
	unix.CloseOnExec(4) // the final exec closes it, which signals success
	b, err := io.ReadAll(confPipe)
	if err != nil || len(b) == 0 {
		return errors.New("the lab was aborted during startup")
	}
	err = execRole(b, errPipe)
	fmt.Fprint(errPipe, err)
	return err
}

func execRole(conf []byte, ready io.Closer) error {
	var c initConfig
	if err := json.Unmarshal(conf, &c); err != nil {
		return err
	}
	if c.Role == roleLAN {
		if err := forwardToAgents(c.Forward); err != nil {
			return err
		}
		ready.Close()
		select {} // until the lab is removed
	}
	if err := isolate(c); err != nil {
		return err
	}
	if err := os.Setenv(oomlog.RootVariable, c.Group); err != nil {
		return err
	}
	// No other exec may come earlier or later. During one, the lab can fail to find the namespaces of this process.
	return inherited.Exec(binDir+"/vzcluster", append([]string{"vzcluster", "lab-init", "--", "run"}, c.Agent...))
}

// isolate gives a process in new namespaces its own /proc, /sys, /run, /tmp, cgroup root and data directory. It hides
// other labs and machines.
func isolate(c initConfig) error {
	self, err := unix.Open("/proc/self/exe", unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	home, err := unix.Open(c.Home, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0) // the mounts below may hide the path
	if err != nil {
		return err
	}
	realNet, err := unix.Open(c.Net, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("failed to open the machine's network namespace: %w", err)
	}
	shared, err := sharedMounts(c.Shared)
	if err != nil {
		return err
	}
	hierarchies, err := cgroupMounts()
	if err != nil {
		return err
	}
	if err := unix.Unshare(unix.CLONE_NEWCGROUP); err != nil {
		return fmt.Errorf("failed to create a cgroup namespace: %w", err)
	}
	if err := unix.Mount("", "/", "", unix.MS_PRIVATE|unix.MS_REC, ""); err != nil {
		return fmt.Errorf("failed to make the mounts private: %w", err)
	}
	steps := []mount{
		{"proc", "/proc", "proc", unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC, ""},
		{"sysfs", "/sys", "sysfs", unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC, ""},
	}
	steps = append(steps, hierarchies...)
	steps = append(
		steps,
		mount{"tmpfs", "/run", "tmpfs", unix.MS_NOSUID | unix.MS_NODEV, "mode=755"},
		mount{"tmpfs", "/tmp", "tmpfs", unix.MS_NOSUID | unix.MS_NODEV, "mode=1777"},
		mount{"tmpfs", "/dev/shm", "tmpfs", unix.MS_NOSUID | unix.MS_NODEV, "mode=1777"},
		bind(fmt.Sprintf("/proc/self/fd/%d", home), homeDir),
		bind(fmt.Sprintf("/proc/self/fd/%d", self), binDir+"/vzcluster"),
		bind(fmt.Sprintf("/proc/self/fd/%d", realNet), realNetFile),
		mount{"tmpfs", c.Labs, "tmpfs", unix.MS_RDONLY, "mode=711"},
		bind(homeDir+"/data", dataDir),
		bind(homeDir+"/etc", configDir),
		bind(homeDir+"/hosts", "/etc/hosts"),
		bind(homeDir+"/hostname", "/etc/hostname"),
	)
	for _, m := range append(steps, shared...) {
		if err := m.apply(); err != nil {
			return err
		}
	}
	if err := os.MkdirAll("/run/lock", 0o1777); err != nil {
		return err
	}
	if err := wrapMmdebstrap(); err != nil {
		return err
	}
	if err := leaveRootCgroup(); err != nil {
		return err
	}
	if err := limitContainers(c.RAM); err != nil {
		return err
	}
	return unix.Sethostname([]byte(c.Name))
}

// wrapMmdebstrap makes a host build templates in the real machine's network, because the LAN reaches no mirror.
func wrapMmdebstrap() error {
	script := "#!/bin/sh\nPATH=${PATH#" + binDir + ":} exec nsenter --net=" + realNetFile + ` mmdebstrap "$@"` + "\n"
	return os.WriteFile(binDir+"/mmdebstrap", []byte(script), 0o755)
}

// limitContainers gives the containers of this machine as much memory as a real host of that size would.
func limitContainers(ram int64) error {
	if ram == 0 {
		return nil
	}
	cgroups, err := cgroup.New(cgroup.Config{})
	if err != nil {
		return err
	}
	return cgroups.SetHostLimit(ram)
}

// mount holds the arguments of mount(2).
type mount struct {
	source, target, fstype string
	flags                  uintptr
	data                   string
}

func bind(source, target string) mount { return mount{source, target, "", unix.MS_BIND, ""} }

// apply performs the mount. It creates missing mount points only on the machine's own tmpfs. Other missing targets are
// skipped, because there is nothing to hide.
func (m mount) apply() error {
	if m.fstype == "link" {
		return os.Symlink(m.source, m.target)
	}
	if strings.HasPrefix(m.target, "/run/") || strings.HasPrefix(m.target, cgroup.DefaultRoot+"/") {
		if err := createTarget(m.source, m.target); err != nil {
			return err
		}
	}
	err := unix.Mount(m.source, m.target, m.fstype, m.flags, m.data)
	if errors.Is(err, fs.ErrNotExist) && m.target != dataDir && m.target != configDir {
		return nil
	}
	if err != nil {
		return fmt.Errorf("failed to mount %s: %w", m.target, err)
	}
	return nil
}

func createTarget(source, target string) error {
	fi, err := os.Stat(source)
	if err == nil && fi.Mode().IsRegular() {
		if err := os.MkdirAll(filepath.Dir(target), 0o755); err != nil {
			return err
		}
		return os.WriteFile(target, nil, 0o755)
	}
	return os.MkdirAll(target, 0o755)
}

// cgroupMounts returns the mounts that reproduce the real machine's cgroup hierarchies in a new cgroup namespace.
func cgroupMounts() ([]mount, error) {
	f, err := os.Open("/proc/self/mountinfo")
	if err != nil {
		return nil, err
	}
	defer f.Close()
	const flags = unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC
	ms := []mount{{"tmpfs", cgroup.DefaultRoot, "tmpfs", flags, "mode=755"}}
	for s := bufio.NewScanner(f); s.Scan(); {
		left, right, _ := strings.Cut(s.Text(), " - ")
		l := strings.Fields(left)
		r := strings.Fields(right)
		if len(l) < 5 || len(r) < 3 {
			continue
		}
		if !strings.HasPrefix(l[4]+"/", cgroup.DefaultRoot+"/") {
			continue
		}
		switch target := l[4]; {
		case r[0] == "cgroup2" && target == cgroup.DefaultRoot:
			return []mount{{"cgroup2", target, "cgroup2", flags, ""}}, nil
		case r[0] == "cgroup2":
			// Mount it first, as systemd does. runc checks the newest mount, and scans all mounts if that is not cgroup
			// v1.
			ms = slices.Insert(ms, 1, mount{"cgroup2", target, "cgroup2", flags, ""})
		case r[0] == "cgroup":
			ms = append(ms, mount{"cgroup", target, "cgroup", flags, v1Options(r[2])})
		}
	}
	return append(ms, cgroupLinks()...), nil
}

// v1Options returns only the mount options that identify a cgroup v1 hierarchy.
func v1Options(super string) string {
	other := []string{"rw", "ro", "xattr", "clone_children", "noprefix", "none"}
	var keep []string
	for _, o := range strings.Split(super, ",") {
		if slices.Contains(other, o) || strings.HasPrefix(o, "release_agent=") {
			continue
		}
		if strings.HasPrefix(o, "name=") {
			keep = append(keep, "none")
		}
		keep = append(keep, o)
	}
	return strings.Join(keep, ",")
}

// cgroupLinks reproduces symbolic links such as cpu -> cpu,cpuacct.
func cgroupLinks() []mount {
	var ms []mount
	entries, _ := os.ReadDir(cgroup.DefaultRoot)
	for _, e := range entries {
		name := filepath.Join(cgroup.DefaultRoot, e.Name())
		if to, err := os.Readlink(name); err == nil {
			ms = append(ms, mount{source: to, target: name, fstype: "link"})
		}
	}
	return ms
}

// leaveRootCgroup moves PID 1 into a child cgroup on cgroup v2. A cgroup that has processes cannot delegate controllers
// to the containers.
func leaveRootCgroup() error {
	tree, err := cgroup.OpenTree("")
	if err != nil || !tree.V2() {
		return err
	}
	if err := tree.Create("/init"); err != nil {
		return err
	}
	return tree.Add("/init", 1)
}
