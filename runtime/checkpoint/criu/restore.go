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
	"github.com/vzcluster/vzcluster/runtime/checkpoint"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/files"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/innernet"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/namespaces"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/network"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/process"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/tcp"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/tmpfs"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/scan"
)

// restore holds what the steps of one restore share.
type restore struct {
	session *session
	steps   *runner[*restore]
	ct      runtime.Checkpoint
	images  string
	hooks   runtime.RestoreHooks
	pids    []int // all processes, from postRestore on

	dir          *os.File // the images directory
	options      *rpc.CriuOpts
	limitsMemory bool         // a cgroup inside the container limits memory
	setLimits    func() error // of the cgroups inside the container
	tmpfs        *tmpfs.Builder
	deleted      *files.Deleted
	processes    process.Saved
	namespaces   namespaces.State
	connections  *tcp.Restore
	networks     *innernet.Restore
	routes       *network.LastResort
	tcpLocked    bool // the container must not send until all its sockets and then its firewall exist
}

// Restore implements runtime.Checkpointer. The full log is restore.log in the images directory.
func (c *Criu) Restore(ct runtime.Checkpoint, images string, h runtime.RestoreHooks) (int, []runtime.StepTime, error) {
	s, err := c.startFor(images, job{restore: true})
	if err != nil {
		return 0, nil, cleanUpOnError(err, images)
	}

	r := &restore{session: s, ct: ct, images: images, hooks: h}
	r.steps = newRunner(r, restoreSteps())
	pid, err := r.run()
	err = r.end(err)
	return pid, r.steps.times(), err
}

// run lets CRIU restore, and executes the steps at its notifications. It returns the pid of the restored init.
func (r *restore) run() (int, error) {
	if err := r.steps.reach(restoreStart); err != nil {
		return 0, err
	}

	resp, err := r.session.do(rpc.CriuReqType_RESTORE, r.options, r.notified)
	if err != nil {
		err = withLogCause(err, filepath.Join(r.images, checkpoint.RestoreLog))
		if r.session.failed {
			return 0, markFailure(runtime.ErrRestoreFailed, err)
		}
		return 0, fmt.Errorf("restore: %w", err)
	}

	// An error in preResume that CRIU has ignored is left out, so that the caller checks whether the copy has run.
	pid := int(resp.GetRestore().GetPid())
	if err := r.steps.wait(); err != nil || r.steps.failed != nil {
		return pid, err
	}
	err = r.processes.Compare(process.Container{PIDs: r.pids, UIDBase: r.ct.UID})
	return pid, markFailure(runtime.ErrRestoreFailed, err)
}

// end releases what the restore holds. It takes the result of run, and returns that of the restore.
func (r *restore) end(err error) error {
	_ = r.steps.wait() // after a failure of CRIU, steps may still run
	r.connections.Close()
	_ = r.routes.Remove() // they remain only after a failure
	r.networks.Close()
	if r.tmpfs != nil {
		r.tmpfs.Close()
	}
	if r.deleted != nil {
		err = errors.Join(err, r.deleted.Finish(err == nil))
	}
	if err == nil && r.deleted.Any() {
		// The queues were empty at the dump, so they report only the renames of Finish.
		err = scan.DiscardEvents(r.pids)
	}
	if r.dir != nil {
		unbind(r.images)
		r.dir.Close()
	}
	r.session.end(err)
	return cleanUpOnError(err, r.images)
}

// restoreOptions returns the options of a restore. It creates the mounts that they name, which unbind removes.
func restoreOptions(ct runtime.Checkpoint, images *os.File) (*rpc.CriuOpts, error) {
	root, err := bindRoot(ct.Root, images.Name())
	if err != nil {
		return nil, err
	}
	o, err := commonOptions(ct, images, checkpoint.RestoreLog)
	if err != nil {
		return nil, err
	}
	o.Root = new(root)
	o.EvasiveDevices = new(true)
	o.LazyPages = new(ct.Lazy)

	// Masked files are covered with the container's own /dev/null, as at a normal start. Its user namespace may not
	// change the mount flags of the host's /dev, which systemd mounts with strictatime.
	dev := runtime.DevMountPoint(ct.Root)
	null := runtime.Bind{Path: os.DevNull, Source: filepath.Join(dev, "null")}
	for _, b := range append(slices.Clone(ct.Binds), null) {
		if err := checkNoSymlinks(ct.Root, b.Source); err != nil {
			return nil, err
		}
		if err := checkNoSymlinks(dev, b.Source); err != nil {
			return nil, err
		}
		o.ExtMnt = append(o.ExtMnt, &rpc.ExtMountMap{Key: new(b.Path), Val: new(b.Source)})
	}

	if o.CgRoot, err = cgroupRoots(ct.Cgroup); err != nil {
		return nil, err
	}
	return o, nil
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
