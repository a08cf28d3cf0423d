package criu

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/checkpoint-restore/go-criu/v8/rpc"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/process"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/repair"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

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
	o.Root = new(root)
	o.EvasiveDevices = new(true)
	o.LazyPages = new(ct.Lazy)
	// Masked files are covered with the container's own /dev/null, as at a normal start. Its user namespace may not
	// change the mount flags of the host's /dev, which systemd mounts with strictatime.
	dev := runtime.DevMountPoint(ct.Root)
	null := runtime.Bind{Path: os.DevNull, Source: filepath.Join(dev, "null")}
	for _, b := range append(slices.Clone(ct.Binds), null) {
		if err := errors.Join(checkNoSymlinks(ct.Root, b.Source), checkNoSymlinks(dev, b.Source)); err != nil {
			return 0, err
		}
		o.ExtMnt = append(o.ExtMnt, &rpc.ExtMountMap{Key: new(b.Path), Val: new(b.Source)})
	}
	if o.CgRoot, err = cgroupRoots(ct.Cgroup); err != nil {
		return 0, err
	}
	limitsMemory, limit, err := repair.RestoreCgroups(ct, images)
	if err := errors.Join(err, freezeAfterRestore(ct, images), repair.FixTimers(images), s.setOwner(ct.UID),
		s.useStaged(limitsMemory)); err != nil {
		return 0, err
	}
	deletedFiles, err := repair.CreateDeleted(ct, images)
	if err != nil {
		return 0, markFailure(runtime.ErrRestoreFailed, err)
	}
	defer func() { err = errors.Join(err, deletedFiles.Finish(err == nil)) }()
	var saved process.Saved
	loaded := wait.Async(func() (err error) { saved, err = process.Load(images); return err })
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
			counted := wait.Async(func() error { return repair.RestoreLastPID(pids) })
			apply := func() error {
				return saved.Apply(process.Container{PIDs: pids, UIDBase: ct.UID, CPUs: ct.CPUs})
			}
			if err := tcp.finish(apply, func() error { return h.Firewall(int(s.init.Load())) }); err != nil {
				return errors.Join(err, counted())
			}
			go func() { fixed <- errors.Join(repair.RestoreDescriptors(pids, images), counted()) }()
		case "pre-resume": // not earlier: CRIU must still stop the processes once more
			pids, err := ct.PIDs()
			repair.ReexecSystemd(pids)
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
