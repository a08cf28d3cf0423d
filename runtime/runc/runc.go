// Package runc runs containers with the runc command, and adopts containers that CRIU has restored without it. It owns
// the OCI specification and runc's state directory. Other adapters create the root, the cgroup limits and the network.
//
// The one rule for callers: call Forget only after the container's processes have exited.
package runc

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/sys/spare"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Config holds the paths that runc uses.
type Config struct {
	Binary  string // path of runc
	State   string // runc's own state, on a file system that a reboot empties
	Bundles string // one directory per container: Bundles/<id>/bundle
	Unified bool   // the host has cgroup v2 only
	ProcFS  ProcFS
	// ExpectCommand announces that runc is about to move a command into the cgroups of a container. May be nil.
	ExpectCommand func()
}

// ProcFS describes the files of package procview, which are bind-mounted over the container's.
type ProcFS struct {
	Dir   string   // mount point on this host; empty: none
	Files []string // paths below Dir and in the container
}

// Runc implements runtime.OCI.
type Runc struct {
	cfg     Config
	memlock unix.Rlimit // the original RLIMIT_MEMLOCK

	mu    sync.Mutex          // also held while the covers are mounted
	cache map[int]cachedState // cache of runc's records

	stalls stall.Tracker
}

// New returns a Runc. It does not change the host.
func New(cfg Config) *Runc {
	r := &Runc{cfg: cfg, cache: map[int]cachedState{}}
	_ = unix.Getrlimit(unix.RLIMIT_MEMLOCK, &r.memlock) // cannot fail
	return r
}

func (r *Runc) bundle(id int) string {
	return filepath.Join(r.cfg.Bundles, strconv.Itoa(id), "bundle")
}

// command returns a runc command that uses the records in the directory state.
func (r *Runc) command(ctx context.Context, state string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, r.cfg.Binary, append([]string{"--root", state}, args...)...)
	// With NOTIFY_SOCKET or LISTEN_FDS, runc would pass sockets of the agent to the container.
	cmd.Env = []string{defaultPath}
	return cmd
}

// run executes runc for a container. It uses no pipes, because the container's init inherits the standard streams.
func (r *Runc) run(ctx context.Context, id int, verb string, args ...string) error {
	log := filepath.Join(r.bundle(id), "runc.log")
	if err := os.Remove(log); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("failed to remove the old log of runc: %w", err)
	}
	cmd := r.command(ctx, r.cfg.State, append([]string{"--log", log, verb}, args...)...)
	err := cmd.Run()
	if cmd.Process == nil && err != nil { // runc is missing or not executable
		return fmt.Errorf("cannot run runc; see 'vzcluster doctor': %w", err)
	}
	if err != nil {
		return fmt.Errorf("runc %s of container %d: %w: %s", verb, id, err, lastError(log))
	}
	return nil
}

// lastError returns the message of the last error line that runc logged.
func lastError(log string) string {
	b, err := os.ReadFile(log)
	if err != nil {
		return "no log was written"
	}
	lines := strings.Split(strings.TrimSpace(string(b)), "\n")
	last := lines[len(lines)-1]
	if _, msg, ok := strings.Cut(last, "msg="); ok {
		if text, err := strconv.Unquote(msg); err == nil {
			return text
		}
		return msg
	}
	return last
}

// writeBundle writes the OCI bundle of a container, and returns its directory and specification. A container that
// boots joins the user namespace at the path userNS. For one that is restored, userNS is empty.
func (r *Runc) writeBundle(s runtime.Spec, root, cgroup, userNS string) (string, *specs.Spec, error) {
	spec, err := r.spec(s, root, cgroup)
	if err != nil {
		return "", nil, err
	}
	if s.Application != nil && userNS != "" {
		p, _, err := processFor(spec, root, "")
		if err != nil {
			return "", nil, runtime.StartError(fmt.Sprintf("%v; choose another with 'vzcluster set %s --user USER'",
				err, s.Name))
		}
		spec.Process.User = p.User // runc sets HOME from /etc/passwd unless the image does
	}
	for i, n := range spec.Linux.Namespaces {
		if n.Type == specs.UserNamespace && userNS != "" {
			spec.Linux.Namespaces[i].Path = userNS
			// runc reads the mappings from the namespace.
			spec.Linux.UIDMappings = nil
			spec.Linux.GIDMappings = nil
		}
	}
	if err := r.mountCovers(); err != nil {
		return "", nil, err
	}
	if err := r.mountTerminals(s); err != nil {
		return "", nil, err
	}
	dir := r.bundle(s.ID)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return "", nil, fmt.Errorf("failed to create the bundle of container %d: %w", s.ID, err)
	}
	b, err := json.Marshal(spec)
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, "config.json"), b, 0o600)
	}
	if err != nil {
		return "", nil, fmt.Errorf("failed to write the specification of container %d: %w", s.ID, err)
	}
	spare.Keep(filepath.Join(dir, "config.json"))
	return dir, spec, nil
}

// Create implements runtime.OCI.
func (r *Runc) Create(ctx context.Context, s runtime.Spec, root, cgroup string) (int, error) {
	userNS, release, err := userNamespace(s.UIDBase)
	if err != nil {
		return 0, err
	}
	defer release()
	defer r.unmountTerminals(s.ID) // every mount of the host slows runc down; Forget reports a failure
	dir, _, err := r.writeBundle(s, root, cgroup, userNS)
	if err != nil {
		return 0, err
	}
	// No --pid-file: if runc is killed while writing it, the leftover file makes every later create fail.
	if err := r.run(ctx, s.ID, "create", "--bundle", dir, strconv.Itoa(s.ID)); err != nil {
		return 0, err
	}
	if r.cfg.Unified && s.Systemd {
		if err := createCgroupAs(filepath.Join("/sys/fs/cgroup", cgroup, initScope), int(s.UIDBase)); err != nil {
			return 0, fmt.Errorf("failed to create the cgroup of the init of container %d: %w", s.ID, err)
		}
	}
	if err := r.delegateMemory(s, cgroup); err != nil {
		return 0, fmt.Errorf("failed to delegate the memory cgroup of container %d: %w", s.ID, err)
	}
	created, err := r.record(s.ID)
	if err != nil {
		return 0, err
	}
	if err := mountBootID(created.PID, s.Nesting); err != nil {
		return 0, fmt.Errorf("failed to give container %d its boot ID: %w", s.ID, err)
	}
	if !s.Systemd {
		return created.PID, nil
	}
	if err := shareMounts(created.PID); err != nil {
		return 0, fmt.Errorf("failed to make the mounts of container %d shared: %w", s.ID, err)
	}
	return created.PID, nil
}

// createCgroupAs creates a cgroup v2 directory with the owners that it would have if owner had created it. systemd
// exits at boot if it cannot move itself into init.scope.
func createCgroupAs(dir string, owner int) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	return filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return os.Lchown(path, owner, owner)
	})
}

// Start implements runtime.OCI.
func (r *Runc) Start(ctx context.Context, id int) error {
	created, _ := r.record(id) // without it, runc fails and says why
	runcInit := commandLine(created.PID)
	spare.Keep(r.recordFile(id))
	if err := r.run(ctx, id, "start", strconv.Itoa(id)); err != nil {
		return err
	}
	awaitInit(ctx, created.PID, runcInit)
	return nil
}

// awaitInit waits until the init of a container has replaced runc, whose command line is given, and the shell of
// initArgs. Both have files of the host open, so a checkpoint would fail. The wait has a limit, because the shell is
// the guest's.
func awaitInit(ctx context.Context, pid int, runcInit string) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	for !proc.HasExited(pid) {
		line := commandLine(pid) // empty during an execve
		isInit := line != "" && line != runcInit && !strings.Contains(line, initScript)
		if isInit || wait.Sleep(ctx, 2*time.Millisecond) != nil {
			return
		}
	}
}

// commandLine returns the beginning of the arguments of a process, or "" if it has exited.
func commandLine(pid int) string {
	line, _ := proc.ReadHead(proc.Path(pid, "cmdline"), 256)
	return string(line)
}

// RepairRecords restores the damaged records and specifications of running containers. A container without its record
// would be taken for one that has exited.
func (r *Runc) RepairRecords() (err error) {
	entries, _ := os.ReadDir(r.cfg.State) // there are none after a boot
	for _, e := range entries {
		if id, notID := strconv.Atoi(e.Name()); notID == nil {
			specification := filepath.Join(r.bundle(id), "config.json")
			err = errors.Join(err, spare.Repair(r.recordFile(id), json.Valid), spare.Repair(specification, json.Valid))
		}
	}
	return err
}

// state is the part of runc's state.json that is read back.
type state struct {
	PID     int               `json:"init_process_pid"`
	Start   uint64            `json:"init_process_start"`
	Cgroups map[string]string `json:"cgroup_paths"` // by controller; "" on v2
}

// cachedState is a parsed record with the identity of its file. Every change replaces the file.
type cachedState struct {
	state
	file os.FileInfo
}

// record reads runc's record of a container. It returns fs.ErrNotExist if there is none.
func (r *Runc) record(id int) (s state, err error) {
	name := r.recordFile(id)
	file, err := os.Stat(name)
	r.mu.Lock()
	defer r.mu.Unlock()
	old, is := r.cache[id]
	sameFile := is && err == nil && os.SameFile(old.file, file)
	if sameFile && old.file.ModTime().Equal(file.ModTime()) && old.file.Size() == file.Size() {
		return old.state, nil
	}
	delete(r.cache, id)
	var b []byte
	if err == nil {
		b, err = os.ReadFile(name)
	}
	if err == nil {
		err = json.Unmarshal(b, &s)
	}
	if err != nil {
		return state{}, fmt.Errorf("failed to read runc's record of container %d: %w", id, err)
	}
	r.cache[id] = cachedState{s, file}
	return s, nil
}

// Status implements runtime.OCI. It reads runc's record and the kernel instead of starting runc.
func (r *Runc) Status(id int) (runtime.Status, error) {
	s, err := r.record(id)
	if errors.Is(err, fs.ErrNotExist) {
		return runtime.Status{}, nil
	}
	if err != nil {
		return runtime.Status{}, err
	}
	start, alive := startTime(s.PID)
	if !alive || start != s.Start {
		return runtime.Status{}, nil
	}
	if _, err := os.Lstat(r.fifo(id)); err == nil {
		return runtime.Status{}, nil // created but never started
	}
	return runtime.Status{Running: true, PID: s.PID}, nil
}

// fifo returns the FIFO on which a created container waits. runc removes it at the start.
func (r *Runc) fifo(id int) string {
	return filepath.Join(r.cfg.State, strconv.Itoa(id), "exec.fifo")
}

// startTime returns the start time of a process in clock ticks since boot, and false if it is gone or a zombie.
func startTime(pid int) (uint64, bool) {
	stat, err := proc.ReadStat(pid)
	if err != nil || stat.State == "Z" || stat.State == "X" {
		return 0, false
	}
	return stat.Started, true
}

// Forget implements runtime.OCI.
func (r *Runc) Forget(id int) error {
	if err := os.RemoveAll(filepath.Join(r.cfg.State, strconv.Itoa(id))); err != nil {
		return fmt.Errorf("failed to remove runc's record of container %d: %w", id, err)
	}
	return r.unmountTerminals(id)
}
