// Package criu drives CRIU through its RPC interface, with one `criu swrk` process per checkpoint or restore. It owns
// the protocol, CRIU's options, and the order in which the packages below it take part in a dump and a restore. The
// caller handles freezing, networks, root file systems and cgroup limits.
//
// The one rule for callers: freeze the container's cgroup before Dump and read the freezer state again afterwards,
// because a killed CRIU may thaw it.
package criu

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/checkpoint-restore/go-criu/v8/rpc"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/files"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/innernet"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/process"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/systemd"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/waits"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/pages"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/scan"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Criu implements runtime.Checkpointer with the CRIU program at Binary.
type Criu struct {
	scan.Scanner

	Binary string
	At     func(point string) error // failpoint, called at every notification of CRIU; may be nil
	// StallTimeout is how long a dump or restore may make no progress before CRIU is killed. Zero means 20 seconds.
	StallTimeout time.Duration
	// HostMemory bounds the memory that is staged. If nil, only the machine's memory does.
	HostMemory func() (runtime.HostMemory, error)

	mu      sync.Mutex
	version map[string]version  // by the binary's path, time and size
	ready   map[string]*session // by images directory: started by Ready and not used yet

	// By images directory, from the first round of runtime.TmpfsCopier to the dump or the restore.
	layouts          sync.Map // proc.Layouts of the dumps in progress, by the PID of init
	savers, builders sync.Map
}

// failpoint runs the failpoint of a named step.
func (c *Criu) failpoint(name string) error {
	if c.At == nil {
		return nil
	}
	return c.At(name)
}

// markFailure wraps err in runtime.ErrDumpFailed or runtime.ErrRestoreFailed, unless its cause is known to be
// temporary.
func markFailure(mark, err error) error {
	if err == nil {
		return nil
	}
	killed := errors.Is(err, runtime.ErrCutOff) || errors.Is(err, runtime.ErrBroken)
	if killed || runtime.IsDiskFull(err) {
		return err
	}
	return fmt.Errorf("%w: %w", mark, err)
}

// pidFile holds the PID of the CRIU that uses these images, so that a restarted agent can wait for it.
const pidFile = "criu.pid"

// Ready implements runtime.Checkpointer.
func (c *Criu) Ready(images string, pid int) error {
	s, err := c.startFor(images, job{restore: pid == 0, in: pid})
	if err != nil {
		return err
	}
	c.keep(images, s)
	return nil
}

// keep stores a session for take.
func (c *Criu) keep(images string, s *session) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ready == nil {
		c.ready = map[string]*session{}
	}
	c.ready[images] = s
}

// take returns the session that Ready or Begin started for these images, or nil if none is still running.
func (c *Criu) take(images string) *session {
	c.mu.Lock()
	s := c.ready[images]
	delete(c.ready, images)
	c.mu.Unlock()
	if s == nil {
		return nil
	}
	select {
	case <-s.exited:
		s.close()
		return nil
	default:
		return s
	}
}

// startFor returns the waiting session for these images, or starts one.
func (c *Criu) startFor(images string, j job) (*session, error) {
	if s := c.take(images); s != nil {
		return s, nil
	}
	if j.in != 0 && readNSSettings(j.in) == nil {
		j.in = 0
	}
	s, err := c.start(j)
	if err != nil {
		return nil, err
	}
	if err := os.WriteFile(filepath.Join(images, pidFile), []byte(strconv.Itoa(s.cmd.Process.Pid)), 0o600); err != nil {
		s.close()
		return nil, fmt.Errorf("failed to record the PID of criu: %w", err)
	}
	if err := c.failpoint("criu.started"); err != nil {
		s.close()
		return nil, err
	}
	return s, nil
}

// WaitForCRIU implements runtime.Checkpointer. If CRIU's caller has died, CRIU finds its socket closed at the next
// notification and rolls back.
func (c *Criu) WaitForCRIU(ctx context.Context, images string) error {
	c.ReleaseTmpfs(images)
	if s := c.take(images); s != nil {
		s.close()
	}
	if err := c.waitForExit(ctx, images); err != nil {
		return err
	}
	unbind(images)
	return errors.Join(pages.Clear(images), clearMounts(images))
}

func (c *Criu) waitForExit(ctx context.Context, images string) error {
	b, err := os.ReadFile(filepath.Join(images, pidFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("failed to read the PID of criu: %w", err)
	}
	pid, err := strconv.Atoi(string(b))
	if err != nil {
		return nil // a power failure emptied the file, and criu is gone too
	}
	for p := (stallDetector{pid: pid}); ; {
		if proc.Read(pid, "comm") != "criu\n" {
			return nil
		}
		if p.hangs(c.stallTimeout()) {
			_ = unix.Kill(pid, unix.SIGKILL)
		}
		if err := wait.Sleep(ctx, 5*time.Millisecond); err != nil {
			return fmt.Errorf("failed to wait for criu (pid %d) to exit: %w", pid, err)
		}
	}
}

// commonOptions returns the options that dump and restore must agree on. CRIU creates an empty network namespace, which
// we configure. It does not lock the network, because the container's bridge port is closed.
func commonOptions(ct runtime.Checkpoint, images *os.File, log string) (*rpc.CriuOpts, error) {
	o := &rpc.CriuOpts{
		ImagesDirFd:       new(int32(images.Fd())),
		LogLevel:          new(int32(2)),
		LogFile:           new(log),
		NotifyScripts:     new(true),
		TcpEstablished:    new(true),
		FileLocks:         new(true),
		ExtUnixSk:         new(true),
		OrphanPtsMaster:   new(true),
		ManageCgroups:     new(true),
		ManageCgroupsMode: new(rpc.CriuCgMode_FULL),
		NetworkLock:       new(rpc.CriuNetworkLockMethod_SKIP),
		EmptyNs:           new(uint32(unix.CLONE_NEWNET)),
	}
	yard, err := bindCgroups(ct, images.Name())
	if yard != "" {
		o.CgroupYard = new(yard)
	}
	return o, err
}

// withLogCause adds the cause from CRIU's log to err.
func withLogCause(err error, log string) error {
	f, ferr := os.Open(log)
	if ferr != nil {
		return err
	}
	defer f.Close()
	line := ""
	s := bufio.NewScanner(f)
	s.Buffer(make([]byte, 64<<10), 1<<20)
	for s.Scan() {
		// The first error is the cause and the rest follow from it. A failure to raise an rlimit is harmless.
		if _, text, ok := strings.Cut(s.Text(), "Error ("); ok && line == "" && !strings.Contains(text, "rlimit: ") {
			_, line, _ = strings.Cut(text, "): ")
		}
	}
	if line == "" {
		return err
	}
	return fmt.Errorf("criu: %s (%w)", strings.ReplaceAll(line, "\t", ""), err)
}

// Scan implements runtime.Checkpointer.
func (c *Criu) Scan(r runtime.ScanRequest) (runtime.Scan, error) {
	found, err := scan.Full(r, c.HasExtension)
	if err != nil {
		return found, err
	}
	files.BlockUnreachable(&found, r.PIDs)
	if unusable := c.checkBuild(); unusable != nil {
		scan.Block(&found, r.Init, runtime.Obstacle{
			What: unusable.Error(), Remedy: "install the current vzcluster package on its host",
		})
	}
	return found, nil
}

// Inventory implements runtime.Checkpointer.
func (c *Criu) Inventory(r runtime.ScanRequest) (runtime.Scan, error) {
	return scan.Inventory(r, c.HasExtension)
}

// Recheck implements runtime.Checkpointer.
func (c *Criu) Recheck(r runtime.ScanRequest) (runtime.Scan, error) {
	stored, _ := c.layouts.Load(r.Init)
	layouts, _ := stored.(proc.Layouts)
	return scan.Recheck(r, c.HasExtension, layouts)
}

// Quiesce implements runtime.Checkpointer.
func (*Criu) Quiesce(pids []int) error {
	if err := systemd.ForgetIDs(pids); err != nil {
		return err
	}
	return process.WaitForIO(pids)
}

// HoldConnections implements runtime.Checkpointer.
func (*Criu) HoldConnections(init int, pids []int) (runtime.ConnectionHold, error) {
	return innernet.HoldSYNs(init, pids)
}

// Waits implements runtime.Checkpointer.
func (*Criu) Waits() runtime.Waits { return waits.NewWaits() }
