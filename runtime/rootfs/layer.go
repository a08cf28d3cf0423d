package rootfs

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// filled is a layer that is about to become the private one, or that was it until a moment ago.
const filled = "layer.new"

// Limit gives the private layer a limit; it is made when there is none.
func (r *Roots) Limit(id int, limit runtime.Space) error {
	if err := r.create(id, limit); err != nil {
		return err
	}
	live, err := mountinfo.Mounted(r.path(id, "root"))
	if err == nil && !live {
		live, err = mountinfo.Mounted(r.path(id, shown, ownRoot))
		if errors.Is(err, fs.ErrNotExist) {
			err = nil
		}
	}
	if err != nil {
		return fmt.Errorf("look at the root of container %d: %w", id, err)
	}
	if err := r.storage.Limit(r.path(id, "layer"), limit, live); err != nil {
		return fmt.Errorf("limit the disk of container %d: %w", id, err)
	}
	return nil
}

// Usage measures the private layer.
func (r *Roots) Usage(id int) (runtime.DiskUsage, error) {
	if _, err := os.Lstat(r.path(id, "layer")); err != nil {
		return runtime.DiskUsage{}, fmt.Errorf("measure the disk of container %d: %w", id, err)
	}
	return r.storage.Usage(r.path(id, "layer"))
}

// Look implements runtime.Roots.
func (r *Roots) Look(id int) (*os.File, error) {
	dir, err := r.storage.Look(r.path(id, "layer"))
	if err != nil {
		return nil, fmt.Errorf("look into the layer of container %d: %w", id, err)
	}
	defer dir.Close()
	upper, err := unix.Openat(int(dir.Fd()), filepath.Base(r.Layer(id)), unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("look into the layer of container %d: %w", id, err)
	}
	return os.NewFile(uintptr(upper), r.Layer(id)), nil
}

// Save copies the private layer to a directory below the containers' that does not exist: all of it or nothing. What the
// container writes meanwhile may be there in part.
func (r *Roots) Save(id int, to string) error {
	if err := r.Create(id); err != nil {
		return err
	}
	if err := r.storage.Copy(r.path(id, "layer"), to); err != nil {
		return fmt.Errorf("copy the layer of container %d: %w", id, err)
	}
	return r.storage.Close(to)
}

// Branch implements runtime.Roots.
func (r *Roots) Branch(from, to string) error {
	if err := r.storage.Copy(from, to); err != nil {
		return err
	}
	return r.storage.Limit(to, runtime.Space{}, false)
}

// Storage implements runtime.Roots.
func (r *Roots) Storage() runtime.StorageTraits { return r.storage.Traits() }

// Next makes the layer that Exchange puts in the place of the private one, which stays what it is until then, and returns
// the folder of its files. If the storage makes instant copies it has the files of a layer that was saved, or of another
// container's (filepath.Dir(Layer)), and copied says so; else it is empty.
func (r *Roots) Next(id int, from string, limit runtime.Space) (upper string, copied bool, err error) {
	fail := func(err error) (string, bool, error) {
		return "", false, fmt.Errorf("make another layer for container %d: %w", id, err)
	}
	if err := errors.Join(r.Create(id), r.DropNext(id)); err != nil {
		return fail(err)
	}
	next := r.path(id, filled)
	if from != "" && r.Storage().Instant {
		err, copied = errors.Join(r.storage.Copy(from, next), r.storage.Limit(next, limit, false)), true
	} else if err = r.roomFor(from); err == nil {
		err = r.storage.Create(next, limit)
	}
	if err == nil {
		err = makeDirs(next, dir{"upper", 0o755}, dir{"work", 0o755})
	}
	if err != nil {
		return fail(errors.Join(err, r.DropNext(id)))
	}
	return filepath.Join(next, "upper"), copied, nil
}

// roomFor says whether the files of a layer find room once more in a layer with a file system of its own, which shares nothing and would
// report a full disk below it as an I/O error.
func (r *Roots) roomFor(from string) error {
	if from == "" || !r.Storage().Shown {
		return nil
	}
	u, err := r.storage.Usage(from)
	if err != nil {
		return err
	}
	var st unix.Statfs_t
	if err := unix.Statfs(r.dir, &st); err != nil {
		return fmt.Errorf("read the room on the disk: %w", err)
	}
	if int64(st.Bavail)*st.Bsize < u.Bytes {
		return unix.ENOSPC
	}
	return nil
}

// DropNext deletes what Next has made (idempotent).
func (r *Roots) DropNext(id int) error { return r.storage.Remove(r.path(id, filled)) }

// Exchange puts the layer that Next has made in the place of the private one, which is deleted. The root must not be
// mounted.
func (r *Roots) Exchange(id int) error {
	if mounted, err := mountinfo.Mounted(r.path(id, "root")); err == nil && mounted {
		return fmt.Errorf("the root of container %d is mounted: unmount it before its layer is exchanged", id)
	}
	if _, err := os.Lstat(r.path(id, filled)); err != nil {
		return fmt.Errorf("exchange the layer of container %d: %w", id, err)
	}
	// In one step: to delete a layer takes long, and half of one is worse than none.
	if err := r.storage.Exchange(r.path(id, "layer"), r.path(id, filled)); err != nil {
		return fmt.Errorf("exchange the layer of container %d: %w", id, err)
	}
	if err := r.DropNext(id); err != nil { // it is done all the same: Next and Remove try again
		r.log.Warn("a former layer is still there", "container", id, "error", err)
	}
	return r.Reset(id)
}

// Open makes the files of a saved layer seen, and returns their folder; Discard deletes one (idempotent).
func (r *Roots) Open(saved string) (string, error) {
	if _, err := os.Lstat(saved); err != nil {
		return "", fmt.Errorf("open a saved layer: %w", err)
	}
	return filepath.Join(saved, "upper"), r.storage.Create(saved, runtime.Space{})
}

// Full implements runtime.Roots.
func (r *Roots) Full(id int, exactly bool) error {
	return cmp.Or(r.storage.Full(r.path(id, "layer"), exactly), r.storage.Full(r.path(id, filled), exactly))
}

// SavedUsage measures a saved layer.
func (r *Roots) SavedUsage(saved string) (runtime.DiskUsage, error) { return r.storage.Usage(saved) }

// Discard deletes a saved layer (idempotent).
func (r *Roots) Discard(saved string) error { return r.storage.Remove(saved) }
