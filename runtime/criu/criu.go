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
	"github.com/vzcluster/vzcluster/runtime/criu/procstate"
)

// Dump implements runtime.Checkpointer. The error carries CRIU's own decisive line; the full log is dump.log in the
// images directory.
func (c *Criu) Dump(ct runtime.Checkpoint, pid int, images string, ready func()) (err error) {
	defer func() { err = afterFault(err, images) }()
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
		if err = s.pages.end(err); (s.gaveUp || hookErr != nil) && !s.pages.broken {
			err = markFailure(runtime.ErrDumpFailed, err)
		}
	}()
	defer func() { s.end(err) }()
	before, err := ct.PIDs()
	if err != nil {
		return err
	}
	noted := runtime.Beside(func() error { return errors.Join(noteOpened(before, images), dumpFolders(ct, images)) })
	defer func() { _ = noted() }() // it writes into the images folder
	capture := procstate.StartCapture(procstate.Container{PIDs: before, UIDBase: ct.UID, CPUs: ct.CPUs}, images)
	defer func() { _ = capture.Wait() }() // so does this
	inspected := runtime.Beside(func() error { return s.files.inspect(ct, pid, before) })
	saved := runtime.Beside(func() error {
		if err := inspected(); err != nil {
			return err
		}
		return s.files.deleted.save(images)
	})
	defer func() { _ = saved(); s.files.pins.release() }()
	answer := func(script string, _ int) (err error) {
		defer func() { hookErr = cmp.Or(hookErr, err) }()
		switch script {
		case "query-ext-files": // CRIU looks at open files next
			if err := inspected(); err != nil {
				return err
			}
			s.external = s.files.deleted.keys()
			return errors.Join(noted(), capture.Ready())
		case "post-dump":
			if err := errors.Join(noted(), capture.Wait(), saved()); err != nil {
				return err
			}
			if err := s.files.editImages(images); err != nil {
				return err
			}
			if own != nil {
				if err := own.write(images); err != nil {
					return err
				}
			}
			if ct.Lazy { // nobody asks CRIU for what it has left out
				s.pages.ours.Close()
			}
			if ready != nil {
				ready()
			}
		}
		return nil
	}
	if s.asked == nil {
		err = s.askForDump(ct, pid, images)
	}
	if err == nil {
		_, err = s.follow(rpc.CriuReqType_DUMP, s.asked.first, answer)
	}
	if err != nil {
		hurt := c.hurt(before, ct.PIDs) // at once: what CRIU has left in a process may end it at any moment
		err = decisive(err, filepath.Join(images, "dump.log"))
		_ = inspected() // close releases the pins that it makes
		if s.close(); s.killed() && (hurt || c.hurtSoon(before, ct.PIDs)) {
			return fmt.Errorf("%w: %w", runtime.ErrBroken, err)
		}
		if s.killed() {
			return fmt.Errorf("%w: %w", runtime.ErrCutOff, err)
		}
		return err
	}
	return nil
}

// Begin implements runtime.Checkpointer: CRIU looks at the machine before it looks at processes.
func (c *Criu) Begin(ct runtime.Checkpoint, pid int, images string) error {
	s, err := c.startFor(images, job{in: pid})
	if err != nil {
		return err
	}
	if pids, err := ct.PIDs(); err == nil {
		_ = s.files.inspect(ct, pid, pids) // the processes still change; Dump repeats it and reports errors
	}
	err = s.askForDump(ct, pid, images)
	if err == nil && s.asked.first.GetType() != rpc.CriuReqType_NOTIFY {
		err = refusal(s.asked.first)
	}
	if err != nil {
		s.close()
		return fmt.Errorf("checkpoint: %w", decisive(err, filepath.Join(images, "dump.log")))
	}
	c.keep(images, s)
	return nil
}

// askForDump has criu begin with a dump, up to its first notification.
func (s *session) askForDump(ct runtime.Checkpoint, pid int, images string) error {
	dir, err := os.Open(images)
	if err != nil {
		return err
	}
	s.asked = &asked{dir: dir}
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
	if ct.Pages != nil && ct.Pages.Marked {
		if err := marked(o, images); err != nil {
			return err
		}
	}
	s.asked.first, err = s.ask(rpc.CriuReqType_DUMP, o)
	return err
}

// dumpOptions are those of every dump.
func dumpOptions(ct runtime.Checkpoint, pid int, images *os.File) (*rpc.CriuOpts, error) {
	o, err := common(ct, images, "dump.log")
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
	defer func() { err = afterFault(err, images) }()
	s, err := c.startFor(images, job{restore: true})
	if err != nil {
		return 0, err
	}
	defer func() { s.end(err) }()
	dir, err := os.Open(images)
	if err != nil {
		return 0, fmt.Errorf("open the folder of the checkpoint: %w", err)
	}
	defer dir.Close()
	defer unbind(images)
	root, err := bindRoot(ct.Root, images)
	if err != nil {
		return 0, err
	}
	o, err := common(ct, dir, "restore.log")
	if err != nil {
		return 0, err
	}
	o.Root = ptr(root)
	o.EvasiveDevices = ptr(true)
	o.LazyPages = ptr(ct.Lazy)
	// Masked files lie behind the root's own /dev/null, as at the start: the container's user namespace may not change the
	// mount flags of the host's /dev, which systemd mounts with strictatime.
	null := runtime.Bind{Path: os.DevNull, Source: filepath.Join(ct.Root, os.DevNull)}
	for _, b := range append(slices.Clone(ct.Binds), null) {
		if err := inside(ct.Root, b.Source); err != nil {
			return 0, err
		}
		o.ExtMnt = append(o.ExtMnt, &rpc.ExtMountMap{Key: ptr(b.Path), Val: ptr(b.Source)})
	}
	if o.CgRoot, err = cgroupRoots(ct.Cgroup); err != nil {
		return 0, err
	}
	limit, err := restoreFolders(ct, images)
	if err := errors.Join(err, holdAtEnd(ct, images), mendFiles(images)); err != nil {
		return 0, err
	}
	deletedFiles, err := createDeleted(ct, images)
	if err != nil {
		return 0, markFailure(runtime.ErrRestoreFailed, err)
	}
	defer func() { err = errors.Join(err, deletedFiles.finish(err == nil)) }()
	var saved procstate.Saved
	loaded := runtime.Beside(func() (err error) { saved, err = procstate.Load(images); return err })
	mended := make(chan error, 1)
	ready := runtime.Beside(func() error { return waitAgain(images) })
	defer func() { _ = ready() }() // it writes into the images folder
	resp, err := s.do(rpc.CriuReqType_RESTORE, o, func(script string, pid int) error {
		switch script {
		case "pre-restore": // CRIU looks at threads next
			return errors.Join(ready(), loaded())
		case "setup-namespaces":
			s.init.Store(int32(pid))
			return h.Namespaces(pid)
		case "post-setup-namespaces": // the container's init is in its cgroup, the other processes and the sockets come next
			return errors.Join(limit(), h.Connected())
		case "post-restore":
			pids, err := ct.PIDs()
			if err != nil {
				return err
			}
			h.Mapped()
			counted := runtime.Beside(func() error { return countOn(pids) })
			if err := saved.Apply(procstate.Container{PIDs: pids, UIDBase: ct.UID, CPUs: ct.CPUs}); err != nil {
				return errors.Join(err, counted())
			}
			go func() { mended <- errors.Join(mendOpened(pids, images), counted()) }()
		case "pre-resume": // not earlier: CRIU must still stop the processes once more
			pids, err := ct.PIDs()
			lookAgain(pids)
			return errors.Join(err, h.Restored(pid))
		}
		return nil
	})
	if err != nil {
		if err = decisive(err, filepath.Join(images, "restore.log")); s.gaveUp {
			return 0, markFailure(runtime.ErrRestoreFailed, err)
		}
		return 0, fmt.Errorf("restore: %w", err)
	}
	return int(resp.GetRestore().GetPid()), <-mended
}

// markFailure wraps err in runtime.ErrDumpFailed or runtime.ErrRestoreFailed, unless its cause is known to be temporary.
func markFailure(mark, err error) error {
	if err == nil || runtime.Full(err) || errors.Is(err, runtime.ErrCutOff) || errors.Is(err, runtime.ErrBroken) {
		return err
	}
	return fmt.Errorf("%w: %w", mark, err)
}

// pidFile names the criu that works with these images, for a caller that comes after one that died.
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

// keep keeps a session for take.
func (c *Criu) keep(images string, s *session) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ready == nil {
		c.ready = map[string]*session{}
	}
	c.ready[images] = s
}

// take returns the session that Ready or Begin has started for these images, nil if there is none that still waits.
func (c *Criu) take(images string) *session {
	c.mu.Lock()
	s := c.ready[images]
	delete(c.ready, images)
	c.mu.Unlock()
	if s == nil {
		return nil
	}
	select {
	case <-s.ended:
		s.close()
		return nil
	default:
		return s
	}
}

// startDump returns a criu for a dump, and the settings that it will leave to us; nil: none.
func (c *Criu) startDump(images string, pid int) (*session, *settings, error) {
	s, err := c.startFor(images, job{in: pid})
	if err != nil || !s.entered {
		return s, nil, err
	}
	if own := readSettings(pid); own != nil {
		return s, own, nil
	}
	s.close() // something has come into the namespaces since it was started
	s, err = c.startFor(images, job{})
	return s, nil, err
}

// startFor returns the criu that waits for these images, or starts one.
func (c *Criu) startFor(images string, j job) (*session, error) {
	if s := c.take(images); s != nil {
		return s, nil
	}
	if j.in != 0 && readSettings(j.in) == nil {
		j.in = 0
	}
	s, err := c.start(j)
	if err != nil {
		return nil, err
	}
	if err := os.WriteFile(filepath.Join(images, pidFile), []byte(strconv.Itoa(s.cmd.Process.Pid)), 0o600); err != nil {
		s.close()
		return nil, fmt.Errorf("note the pid of criu: %w", err)
	}
	if err := c.point("criu.started"); err != nil {
		s.close()
		return nil, err
	}
	return s, nil
}

// Settle implements runtime.Checkpointer. A criu whose caller has died finds its socket closed at the next question
// and undoes what it was doing.
func (c *Criu) Settle(ctx context.Context, images string) error {
	if s := c.take(images); s != nil {
		s.close()
	}
	if err := c.awaitEnd(ctx, images); err != nil {
		return err
	}
	unbind(images)
	return clearMounts(images)
}

func (c *Criu) awaitEnd(ctx context.Context, images string) error {
	b, err := os.ReadFile(filepath.Join(images, pidFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read the pid of criu: %w", err)
	}
	pid, err := strconv.Atoi(string(b))
	if err != nil {
		return nil // a loss of power has emptied the file, and ended criu too
	}
	for p := (stuck{pid: pid}); ; {
		name, err := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid))
		if err != nil || string(name) != "criu\n" {
			return nil
		}
		if p.hangs(c.patience()) {
			_ = unix.Kill(pid, unix.SIGKILL)
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("wait for criu (pid %d) to end: %w", pid, ctx.Err())
		case <-time.After(5 * time.Millisecond):
		}
	}
}

// common are the options that dump and restore must agree on. The network is an empty namespace, filled by us; nothing
// is locked by CRIU, because the container's port on the bridge is closed.
func common(ct runtime.Checkpoint, images *os.File, log string) (*rpc.CriuOpts, error) {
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

// inside refuses a path below the root that leads through a symbolic link: the container made what is there, and CRIU
// would bind to what the link means on the host.
func inside(root, path string) error {
	rel, below := strings.CutPrefix(path, root+"/")
	if !below {
		return nil // the host's own
	}
	dir, err := unix.Open(root, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("open the root of a restore: %w", err)
	}
	defer unix.Close(dir)
	fd, err := unix.Openat2(dir, rel, &unix.OpenHow{
		Flags: unix.O_PATH | unix.O_CLOEXEC, Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_SYMLINKS,
	})
	if err != nil {
		return fmt.Errorf("the container has changed its /%s, put it back there: %w", rel, err)
	}
	return unix.Close(fd)
}

// bindRoot binds the root to a place of its own, because CRIU wants a mount point whose parent is not overmounted.
func bindRoot(root, images string) (string, error) {
	dir := rootOf(images)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", fmt.Errorf("make the mount point of a restore: %w", err)
	}
	if err := unix.Mount(root, dir, "", unix.MS_BIND|unix.MS_REC, ""); err != nil {
		return "", fmt.Errorf("bind the root of a restore: %w", err)
	}
	return dir, nil
}

func rootOf(images string) string { return images + ".root" }

// unbind undoes bindRoot and bindCgroups, also for a caller that died. What is below these mounts is a container's or the
// host's: it is never removed by path.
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

// decisive adds the line of CRIU's log that says what went wrong.
func decisive(err error, log string) error {
	f, ferr := os.Open(log)
	if ferr != nil {
		return err
	}
	defer f.Close()
	line := ""
	s := bufio.NewScanner(f)
	s.Buffer(make([]byte, 64<<10), 1<<20)
	for s.Scan() {
		// The first error is the cause; those that follow are its consequences. A limit that cannot be raised is none.
		if _, text, ok := strings.Cut(s.Text(), "Error ("); ok && line == "" && !strings.Contains(text, "rlimit: ") {
			_, line, _ = strings.Cut(text, "): ")
		}
	}
	if line == "" {
		return err
	}
	return fmt.Errorf("criu: %s (%w)", line, err)
}
