package criu

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/checkpoint-restore/go-criu/v8/rpc"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/criu/inflight"
	"github.com/vzcluster/vzcluster/runtime/criu/procstate"
)

// Dump implements runtime.Checkpointer. An error includes the first error line of CRIU. The full log is dump.log in the
// images directory.
func (c *Criu) Dump(ct runtime.Checkpoint, pid int, images string, ready func()) (err error) {
	defer func() { err = cleanUpOnError(err, images) }()
	defer unbind(images)
	s, own, err := c.startDump(images, pid)
	if err != nil {
		return err
	}
	if ct.Pages != nil {
		s.pages.serve(ct.Pages.Serve)
	}
	var hookErr error // of our own part of the dump
	defer func() {
		if err = s.pages.end(err); (s.failed || hookErr != nil) && !s.pages.broken {
			err = markFailure(runtime.ErrDumpFailed, err)
		}
	}()
	defer func() { s.end(err) }()
	before, err := ct.PIDs()
	if err != nil {
		return err
	}
	recorded := runtime.Async(func() error { return errors.Join(saveFDState(before, images), dumpSubCgroups(ct, images)) })
	defer func() { _ = recorded() }() // it writes to the images directory
	capture := procstate.StartCapture(procstate.Container{PIDs: before, UIDBase: ct.UID, CPUs: ct.CPUs}, images)
	defer func() { _ = capture.Wait() }() // so does this
	inFlight := runtime.Async(func() error { return inflight.Save(pid, images) })
	defer func() { _ = inFlight() }() // and this
	inspected := runtime.Async(func() error { return s.files.inspect(ct, pid, before, true) })
	saved := runtime.Async(func() error {
		if err := inspected(); err != nil {
			return err
		}
		return s.files.deleted.save(images)
	})
	defer func() { _ = saved(); s.files.pins.release() }()
	answer := func(script string, _ int) (err error) {
		defer func() { hookErr = cmp.Or(hookErr, err) }()
		switch script {
		case "query-ext-files": // CRIU dumps open files next
			if err := inspected(); err != nil {
				return err
			}
			s.external = s.files.deleted.keys()
			return errors.Join(recorded(), capture.Ready(), inFlight())
		case "post-dump":
			if err := errors.Join(recorded(), capture.Wait(), saved()); err != nil {
				return err
			}
			if err := errors.Join(s.files.editImages(images), dropConntrackImages(images)); err != nil {
				return err
			}
			if own != nil {
				if err := own.write(images); err != nil {
					return err
				}
			}
			if ct.Lazy { // nothing will request the omitted pages from CRIU
				s.pages.ours.Close()
			}
			if ready != nil {
				ready()
			}
		}
		return nil
	}
	if s.pending == nil {
		err = s.requestDump(ct, pid, images)
	}
	if err == nil {
		_, err = s.follow(rpc.CriuReqType_DUMP, s.pending.first, answer)
	}
	if err != nil {
		damaged := c.damaged(before, ct.PIDs) // check immediately: code that CRIU left in a process can kill it at any moment
		err = withLogCause(err, filepath.Join(images, "dump.log"))
		_ = inspected() // close releases the pins that it makes
		if s.close(); s.killed() && (damaged || c.damagedSoon(before, ct.PIDs)) {
			return fmt.Errorf("%w: %w", runtime.ErrBroken, err)
		}
		if s.killed() {
			return fmt.Errorf("%w: %w", runtime.ErrCutOff, err)
		}
		return err
	}
	return nil
}

// Begin implements runtime.Checkpointer. It lets CRIU do its host checks, which come before it touches any process.
func (c *Criu) Begin(ct runtime.Checkpoint, pid int, images string) error {
	s, err := c.startFor(images, job{in: pid})
	if err != nil {
		return err
	}
	if pids, err := ct.PIDs(); err == nil {
		_ = s.files.inspect(ct, pid, pids, false) // the processes still change; Dump repeats it and reports errors
	}
	err = s.requestDump(ct, pid, images)
	if err == nil && s.pending.first.GetType() != rpc.CriuReqType_NOTIFY {
		err = responseError(s.pending.first)
	}
	if err != nil {
		s.close()
		return fmt.Errorf("checkpoint: %w", withLogCause(err, filepath.Join(images, "dump.log")))
	}
	c.keep(images, s)
	return nil
}

// requestDump starts a dump and waits for CRIU's first notification.
func (s *session) requestDump(ct runtime.Checkpoint, pid int, images string) error {
	dir, err := os.Open(images)
	if err != nil {
		return err
	}
	s.pending = &pendingRequest{dir: dir}
	o, err := dumpOptions(ct, pid, dir)
	if err != nil {
		return err
	}
	if ct.Pages != nil {
		o.Ps = s.pages.option()
	}
	if err := configure(o, images, ct.Lazy); err != nil {
		return err
	}
	s.pending.first, err = s.request(rpc.CriuReqType_DUMP, o)
	return err
}

// dumpOptions returns the options of every dump.
func dumpOptions(ct runtime.Checkpoint, pid int, images *os.File) (*rpc.CriuOpts, error) {
	o, err := commonOptions(ct, images, "dump.log")
	if err == nil && o.CgroupYard == nil {
		o.CgroupYard, err = mountedHierarchies(ct)
	}
	if err != nil {
		return nil, err
	}
	o.Root = ptr(ct.Root)
	o.Pid = ptr(int32(pid))
	o.LeaveRunning = ptr(true)
	o.FreezeCgroup = ptr(ct.Freezer)
	o.TcpSkipInFlight = ptr(true)
	for _, b := range ct.Binds {
		o.ExtMnt = append(o.ExtMnt, &rpc.ExtMountMap{Key: ptr(b.Path), Val: ptr(b.Path)})
	}
	for _, path := range ct.Masked {
		o.ExtMnt = append(o.ExtMnt, &rpc.ExtMountMap{Key: ptr(path), Val: ptr("/dev/null")})
	}
	return o, nil
}

// Restore implements runtime.Checkpointer. The full log is restore.log in the images directory.
func (c *Criu) Restore(ct runtime.Checkpoint, images string, h runtime.RestoreHooks) (pid int, err error) {
	defer func() { err = cleanUpOnError(err, images) }()
	s, err := c.startFor(images, job{restore: true})
	if err != nil {
		return 0, err
	}
	defer func() { s.end(err) }()
	if err := s.checkReadable(images); err != nil {
		return 0, err
	}
	if !c.HasExtension(streamsExtension) {
		if err := splitStreams(images); err != nil {
			return 0, err
		}
	}
	dir, err := os.Open(images)
	if err != nil {
		return 0, fmt.Errorf("failed to open the checkpoint directory: %w", err)
	}
	defer dir.Close()
	defer unbind(images)
	root, err := bindRoot(ct.Root, images)
	if err != nil {
		return 0, err
	}
	o, err := commonOptions(ct, dir, "restore.log")
	if err != nil {
		return 0, err
	}
	o.Root = ptr(root)
	o.EvasiveDevices = ptr(true)
	o.LazyPages = ptr(ct.Lazy)
	// Masked files are covered with the container's own /dev/null, as at a normal start. Its user namespace may not
	// change the mount flags of the host's /dev, which systemd mounts with strictatime.
	dev := runtime.DevMountPoint(ct.Root)
	null := runtime.Bind{Path: os.DevNull, Source: filepath.Join(dev, "null")}
	for _, b := range append(slices.Clone(ct.Binds), null) {
		if err := errors.Join(checkNoSymlinks(ct.Root, b.Source), checkNoSymlinks(dev, b.Source)); err != nil {
			return 0, err
		}
		o.ExtMnt = append(o.ExtMnt, &rpc.ExtMountMap{Key: ptr(b.Path), Val: ptr(b.Source)})
	}
	if o.CgRoot, err = cgroupRoots(ct.Cgroup); err != nil {
		return 0, err
	}
	inner, limit, err := restoreSubCgroups(ct, images)
	if err := errors.Join(err, freezeAfterRestore(ct, images), fixFilesImage(images), s.setOwner(ct.UID), s.useStaged(inner)); err != nil {
		return 0, err
	}
	deletedFiles, err := createDeleted(ct, images)
	if err != nil {
		return 0, markFailure(runtime.ErrRestoreFailed, err)
	}
	defer func() { err = errors.Join(err, deletedFiles.finish(err == nil)) }()
	var saved procstate.Saved
	loaded := runtime.Async(func() (err error) { saved, err = procstate.Load(images); return err })
	var tcp connections
	defer tcp.close()
	fixed := make(chan error, 1)
	resp, err := s.do(rpc.CriuReqType_RESTORE, o, func(script string, pid int) error {
		switch script {
		case "pre-restore":
			return errors.Join(tcp.load(images), loaded())
		case "setup-namespaces":
			s.init.Store(int32(pid))
			if err := checkOwner(pid, ct.UID); err != nil {
				return err
			}
			return h.Namespaces(pid)
		case "post-setup-namespaces": // init is in its cgroup; the other processes and the sockets come next
			return errors.Join(limit(), tcp.begin(int(s.init.Load()), saved.NeedsLock()), h.Connected())
		case "post-restore":
			pids, err := ct.PIDs()
			if err != nil {
				return err
			}
			counted := runtime.Async(func() error { return restoreLastPID(pids) })
			apply := func() error { return saved.Apply(procstate.Container{PIDs: pids, UIDBase: ct.UID, CPUs: ct.CPUs}) }
			if err := tcp.finish(apply, func() error { return h.Firewall(int(s.init.Load())) }); err != nil {
				return errors.Join(err, counted())
			}
			go func() { fixed <- errors.Join(restoreFDState(pids, images), counted()) }()
		case "pre-resume": // not earlier: CRIU must still stop the processes once more
			pids, err := ct.PIDs()
			reexecSystemd(pids)
			return errors.Join(err, h.Restored(pid))
		}
		return nil
	})
	if err != nil {
		if err = withLogCause(err, filepath.Join(images, "restore.log")); s.failed {
			return 0, markFailure(runtime.ErrRestoreFailed, err)
		}
		return 0, fmt.Errorf("restore: %w", err)
	}
	return int(resp.GetRestore().GetPid()), <-fixed
}

// markFailure wraps err in runtime.ErrDumpFailed or runtime.ErrRestoreFailed, unless its cause is known to be temporary.
func markFailure(mark, err error) error {
	if err == nil || runtime.IsDiskFull(err) || errors.Is(err, runtime.ErrCutOff) || errors.Is(err, runtime.ErrBroken) {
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

// startDump returns a session for a dump, and the namespace settings that CRIU will not save itself, if any.
func (c *Criu) startDump(images string, pid int) (*session, *nsSettings, error) {
	s, err := c.startFor(images, job{in: pid})
	if err != nil || !s.entered {
		return s, nil, err
	}
	if own := readNSSettings(pid); own != nil {
		return s, own, nil
	}
	s.close() // the namespaces have gained objects since CRIU started
	s, err = c.startFor(images, job{})
	return s, nil, err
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
	if s := c.take(images); s != nil {
		s.close()
	}
	if err := c.waitForExit(ctx, images); err != nil {
		return err
	}
	unbind(images)
	return clearMounts(images)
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
		name, err := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid))
		if err != nil || string(name) != "criu\n" {
			return nil
		}
		if p.hangs(c.stallTimeout()) {
			_ = unix.Kill(pid, unix.SIGKILL)
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("failed to wait for criu (pid %d) to exit: %w", pid, ctx.Err())
		case <-time.After(5 * time.Millisecond):
		}
	}
}

// commonOptions returns the options that dump and restore must agree on. CRIU creates an empty network namespace, which
// we configure. It does not lock the network, because the container's bridge port is closed.
func commonOptions(ct runtime.Checkpoint, images *os.File, log string) (*rpc.CriuOpts, error) {
	o := &rpc.CriuOpts{
		ImagesDirFd:       ptr(int32(images.Fd())),
		LogLevel:          ptr(int32(2)),
		LogFile:           ptr(log),
		NotifyScripts:     ptr(true),
		TcpEstablished:    ptr(true),
		FileLocks:         ptr(true),
		ExtUnixSk:         ptr(true),
		OrphanPtsMaster:   ptr(true),
		ManageCgroups:     ptr(true),
		ManageCgroupsMode: ptr(rpc.CriuCgMode_FULL),
		NetworkLock:       ptr(rpc.CriuNetworkLockMethod_SKIP),
		EmptyNs:           ptr(uint32(unix.CLONE_NEWNET)),
	}
	yard, err := bindCgroups(ct, images.Name())
	if yard != "" {
		o.CgroupYard = ptr(yard)
	}
	return o, err
}

// checkNoSymlinks rejects a path below root that goes through a symlink. The container controls those files, and CRIU
// would resolve the link on the host.
func checkNoSymlinks(root, path string) error {
	rel, below := strings.CutPrefix(path, root+"/")
	if !below {
		return nil // a host path
	}
	dir, err := unix.Open(root, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("failed to open the container's root: %w", err)
	}
	defer unix.Close(dir)
	fd, err := unix.Openat2(dir, rel, &unix.OpenHow{
		Flags: unix.O_PATH | unix.O_CLOEXEC, Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_SYMLINKS,
	})
	if err != nil {
		return fmt.Errorf("the container has changed its /%s; put it back: %w", rel, err)
	}
	return unix.Close(fd)
}

// bindRoot bind-mounts the root on a separate directory, because CRIU needs a mount point whose parent is not
// overmounted.
func bindRoot(root, images string) (string, error) {
	dir := rootOf(images)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", fmt.Errorf("failed to create the mount point for a restore: %w", err)
	}
	if err := unix.Mount(root, dir, "", unix.MS_BIND|unix.MS_REC, ""); err != nil {
		return "", fmt.Errorf("failed to bind-mount the root for a restore: %w", err)
	}
	return dir, nil
}

func rootOf(images string) string { return images + ".root" }

// unbind undoes bindRoot and bindCgroups, also after a crash. It never removes recursively, because the files below
// these mounts belong to a container or to the host.
func unbind(images string) {
	for _, at := range []string{rootOf(images), cgroupsOf(images)} {
		for unix.Unmount(at, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW) == nil {
		}
		_ = os.Remove(at)
	}
	hold := filepath.Join(yardOf(images), freezerName, freezerGroup)
	for _, name := range []string{filepath.Join(hold, freezerFile), hold, filepath.Dir(hold), yardOf(images)} {
		_ = os.Remove(name)
	}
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
	return fmt.Errorf("criu: %s (%w)", line, err)
}
