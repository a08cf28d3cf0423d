package engine

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/rootfs/nested"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// RootFS mounts the root file systems of containers and gives the host access to them.
type RootFS struct {
	templates runtime.Templates
	roots     runtime.Roots
	disks     Disks
	oci       runtime.OCI
	inspector *Inspector
	openRoot  func(root string, uidBase uint32) (runtime.Inside, error)

	mounting wait.Locks[int]
	visitors sync.Map // by container, the number of calls of WithRootFS that use its mount; changed under mounting
}

// mount mounts the container's root and returns its path.
func (r *RootFS) mount(ctx context.Context, s runtime.Spec) (string, error) {
	template, err := r.templates.Path(s.Template)
	if err != nil {
		return "", err
	}
	return r.roots.Mount(ctx, s, template)
}

// mountForBoot is mount for a container that is about to boot.
func (r *RootFS) mountForBoot(ctx context.Context, s runtime.Spec) (string, error) {
	template, err := r.templates.Path(s.Template)
	if err != nil {
		return "", err
	}
	return r.roots.MountForBoot(ctx, s, template)
}

// setRootLogin writes s.RootLogin into the root that is mounted at path, unless it has had that login.
func (r *RootFS) setRootLogin(s runtime.Spec, path string) error {
	if s.RootLogin.ID == "" {
		return nil
	}
	root, err := r.openRoot(path, s.UIDBase)
	if err != nil {
		return err
	}
	defer root.Close()
	return root.Edit(runtime.Edits{RootLogin: s.RootLogin})
}

// MountOnHost mounts the root of a stopped container for users of the host, and returns the path. Given the name and
// image of a snapshot, it mounts that snapshot read-only, and the container may be running.
func (r *RootFS) MountOnHost(s runtime.Spec, snapshot, saved string) (string, error) {
	template, err := r.templates.Path(s.Template)
	if err != nil {
		return "", err
	}
	if snapshot == "" {
		st, err := r.oci.Status(s.ID)
		if err != nil {
			return "", err
		}
		if st.Running {
			return "", fmt.Errorf("container %d is running", s.ID)
		}
	}
	return r.roots.MountOnHost(s, template, snapshot, saved)
}

// UnmountOnHost undoes MountOnHost (idempotent). It refuses a mount that is in use.
func (r *RootFS) UnmountOnHost(id int, snapshot string) error {
	return r.roots.UnmountOnHost(id, snapshot)
}

// Unmount unmounts the root and the layer of a container, unless it is running.
func (r *RootFS) Unmount(id int) error {
	if st, err := r.oci.Status(id); err != nil || st.Running {
		return err
	}
	return r.roots.Unmount(id)
}

// WithRootFS calls do with the root of a container. For a running container that is the container's own view. Otherwise
// the root is mounted for the duration of the call.
func (r *RootFS) WithRootFS(ctx context.Context, s runtime.Spec, do func(runtime.Inside) error) (err error) {
	st, err := r.oci.Status(s.ID)
	if err != nil {
		return err
	}
	path := fmt.Sprintf("/proc/%d/root", st.PID)
	if !st.Running {
		if path, err = r.visit(ctx, s); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, r.leave(s.ID)) }()
	}
	root, err := r.openRoot(path, s.UIDBase)
	if err != nil {
		return err
	}
	defer root.Close()
	if st.Running { // the pid may have been reused before the root was opened
		now, err := r.oci.Status(s.ID)
		if err != nil || now.PID != st.PID {
			return errors.Join(err, fmt.Errorf("container %d: %w", s.ID, runtime.ErrNotRunning))
		}
	}
	if st.Running && s.Systemd && s.Application == nil {
		root = systemdRoot{root, func() bool { return r.inspector.waitForMounts(ctx, s.ID) }}
	}
	return r.disks.ClassifyDiskFull(s.ID, do(root))
}

// visit mounts the root of a stopped container, or joins the visitors of that mount. After a success, call leave.
func (r *RootFS) visit(ctx context.Context, s runtime.Spec) (string, error) {
	defer r.mounting.Lock(s.ID)()
	s.OnlyFiles = true
	path, err := r.mount(ctx, s)
	if err != nil {
		return "", err
	}
	n, joins := r.visitors.Load(s.ID)
	if !joins {
		if err := nested.Attach(nested.MountPoint(path), path, 0); err != nil {
			return "", errors.Join(err, r.roots.Unmount(s.ID))
		}
		n = 0
	}
	r.visitors.Store(s.ID, n.(int)+1)
	return path, nil
}

// leave undoes visit. The last visitor unmounts the root.
func (r *RootFS) leave(id int) error {
	defer r.mounting.Lock(id)()
	if n, _ := r.visitors.Load(id); n.(int) > 1 {
		r.visitors.Store(id, n.(int)-1)
		return nil
	}
	r.visitors.Delete(id)
	return r.roots.Unmount(id)
}
