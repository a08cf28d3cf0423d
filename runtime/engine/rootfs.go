package engine

import (
	"context"
	"errors"
	"fmt"

	"github.com/vzcluster/vzcluster/runtime"
)

// RootFS mounts the root file systems of containers and gives the host access to them.
type RootFS struct {
	images   runtime.Images
	roots    runtime.Roots
	disks    Disks
	oci      runtime.OCI
	openRoot func(root string, uidBase uint32) (runtime.Inside, error)
}

// mount makes the container's root and returns its path.
func (r *RootFS) mount(ctx context.Context, s runtime.Spec) (string, error) {
	template, err := r.images.Path(s.Template)
	if err != nil {
		return "", err
	}
	return r.roots.Mount(ctx, s, template)
}

// Show mounts the root of a container that does not run for people on its host, and returns where. With the name of a
// snapshot it is, read-only, the image that the snapshot has saved; the container may run then.
func (r *RootFS) Show(s runtime.Spec, snapshot, saved string) (string, error) {
	template, err := r.images.Path(s.Template)
	if err != nil {
		return "", err
	}
	if snapshot == "" {
		st, err := r.oci.Status(s.ID)
		if err != nil {
			return "", err
		}
		if st.Running {
			return "", fmt.Errorf("container %d runs", s.ID)
		}
	}
	return r.roots.Show(s, template, snapshot, saved)
}

// Hide unmounts what Show has mounted (idempotent). What is in use stays, and is named.
func (r *RootFS) Hide(id int, snapshot string) error { return r.roots.Hide(id, snapshot) }

// Unmount lets go of the root and the layer of a container, unless that runs.
func (r *RootFS) Unmount(id int) error {
	if st, err := r.oci.Status(id); err != nil || st.Running {
		return err
	}
	return r.roots.Unmount(id)
}

// Within hands the root of a container to do: as the container sees it while it runs, else mounted for as long as do takes.
func (r *RootFS) Within(ctx context.Context, s runtime.Spec, do func(runtime.Inside) error) (err error) {
	st, err := r.oci.Status(s.ID)
	if err != nil {
		return err
	}
	path := fmt.Sprintf("/proc/%d/root", st.PID)
	if !st.Running {
		if path, err = r.mount(ctx, s); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, r.roots.Unmount(s.ID)) }()
	}
	root, err := r.openRoot(path, s.UIDBase)
	if err != nil {
		return err
	}
	defer root.Close()
	if st.Running { // the number may have become another process's before it was opened
		now, err := r.oci.Status(s.ID)
		if err != nil || now.PID != st.PID {
			return errors.Join(err, fmt.Errorf("container %d: %w", s.ID, runtime.ErrNotRunning))
		}
	}
	return r.disks.Blame(s.ID, do(root))
}
