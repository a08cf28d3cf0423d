package engine

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/hostpath"
	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
)

// Updater changes the settings of running containers.
type Updater struct {
	dir     dataDir
	oci     runtime.OCI
	cgroups runtime.Cgroups
	network runtime.Ports
	disks   Disks
	volumes Volumes
	rootFS  *RootFS

	scores sync.Mutex // held while OOM scores change
	probe  sync.Mutex // held while the cgroup of probeID exists
}

// probeID is the CTID of an empty cgroup on which limits are tried. No container has it.
const probeID = 0

// Check returns a runtime.UnsupportedError if this host could not start a container with new settings.
func (u *Updater) Check(id int, c runtime.Change) error {
	for _, f := range c.Mounts {
		if f.IsLocalVolume() {
			continue
		}
		if _, err := hostpath.FindDir(f.Source); err != nil {
			return err
		}
		record := hostpath.MountRecord{Dir: f.Source, Containers: string(u.dir)}
		if err := record.Check(); err != nil {
			return err
		}
		_ = record.Update() // the next mount tries again, and logs a failure
	}
	for _, file := range c.Devices {
		if _, err := hostpath.FindDevice(file); err != nil {
			return err
		}
	}
	if err := u.disks.CheckResize(id, c); err != nil || c.Limits == nil {
		return err
	}
	u.probe.Lock()
	defer u.probe.Unlock()
	limits := *c.Limits
	limits.Guarantee = 0 // the parent cgroup would keep it
	refused := u.cgroups.Create(probeID, limits, 0)
	return errors.Join(refused, u.cgroups.Remove(probeID))
}

// Update changes the limits, all or nothing. A stopped container gets them at its next start.
func (u *Updater) Update(id int, l runtime.Limits) error {
	if st, err := u.oci.Status(id); err != nil || !st.Running {
		return err
	}
	old, err := u.network.Shape(id, l.Net)
	if err != nil {
		return err
	}
	if !l.KeepDisk {
		err = u.disks.SetLimit(id, l.Disk) // if the rest fails, a larger disk remains until the next start
	}
	if err == nil {
		err = u.cgroups.Update(id, l)
	}
	if err != nil {
		_, undo := u.network.Shape(id, old)
		return errors.Join(err, undo)
	}
	return nil
}

// ResizeVolume applies the size of a volume that is in use. It does nothing for any other mount.
func (u *Updater) ResizeVolume(m runtime.DirMount) error { return u.volumes.Resize(m, true) }

// Connect changes the NICs of a running container to match nics. A stopped container gets them at its next start.
func (u *Updater) Connect(id int, nics []runtime.NIC) error {
	st, err := u.oci.Status(id)
	if err != nil || !st.Running {
		return err
	}
	return u.network.Change(id, st.PID, nics)
}

// SetHostname changes the hostname of a running container, in the kernel and in /etc.
func (u *Updater) SetHostname(ctx context.Context, s runtime.Spec) error {
	st, err := u.oci.Status(s.ID)
	if err != nil {
		return err
	}
	if !st.Running {
		return fmt.Errorf("container %d: %w", s.ID, runtime.ErrNotRunning)
	}
	if err := osthread.Run(func() error { return setHostname(st.PID, s.Hostname) }); err != nil {
		return fmt.Errorf("failed to set the hostname of container %d: %w", s.ID, err)
	}
	return u.rootFS.WithRootFS(ctx, s, func(root runtime.Inside) error { return root.Edit(s.HostnameEdits()) })
}

func setHostname(pid int, name string) error {
	ns, err := unix.Open(fmt.Sprintf("/proc/%d/ns/uts", pid), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(ns)
	var own, other unix.Stat_t
	if err := unix.Stat("/proc/thread-self/ns/uts", &own); err != nil {
		return err
	}
	if err := unix.Fstat(ns, &other); err != nil {
		return err
	}
	if own.Ino == other.Ino { // the container has exited, and a host process has reused its pid
		return runtime.ErrNotRunning
	}
	if err := unix.Setns(ns, unix.CLONE_NEWUTS); err != nil {
		return err
	}
	return unix.Sethostname([]byte(name))
}

// LimitCgroups keeps a container with too many cgroups from creating more, and reports whether it has just done so.
func (u *Updater) LimitCgroups(id int) bool { return u.cgroups.LimitNesting(id) }
