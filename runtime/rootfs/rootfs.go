// Package rootfs manages the root file systems, private layers and volumes of one host's containers. A root is an
// overlay of a read-only template and the container's private layer. Both have unshifted ids on disk. Idmapped mounts
// apply the container's uid range, so one template serves all containers.
//
// The package owns everything below Config.Dir. Layers contain files of any owner and mode, including setuid root, so
// only root can enter their directory. The directories above Config.Dir must have mode o+x, or the container's root
// user cannot reach its root directory.
//
// The one rule for callers: the blocks of a layer may be written only while it is not mounted.
package rootfs

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/anondev"
	"github.com/vzcluster/vzcluster/runtime/disk/entry"
	"github.com/vzcluster/vzcluster/runtime/disk/loop"
	"github.com/vzcluster/vzcluster/runtime/files/fstree"
	"github.com/vzcluster/vzcluster/runtime/rootfs/idmap"
	"github.com/vzcluster/vzcluster/runtime/rootfs/spare"
	"github.com/vzcluster/vzcluster/runtime/sys/kernel"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// busyWait bounds how long Mount waits for the kernel to release a layer. The mount namespace of a dead container is
// destroyed some time after its last process exits.
const busyWait = 5 * time.Second

// removedPrefix starts the names of directories that are being deleted. New deletes leftovers.
const removedPrefix = ".removed-"

// Config configures Roots.
type Config struct {
	Dir     string          // holds one directory per container, named by its CTID
	Storage runtime.Storage // manages the disk images below Dir
	Devices *anondev.Pool   // provides the roots' device numbers; nil: a pool for a shared kernel
	Log     *slog.Logger
	// IdmapLayers applies the ids below the overlay, also where the kernel can apply them to the overlay itself.
	IdmapLayers bool
}

// Roots implements runtime.Roots.
type Roots struct {
	dir     string
	storage runtime.Storage
	devices *anondev.Pool
	volumes *Volumes
	log     *slog.Logger
	// idmapOverlay selects which of the two ways in mountRoot applies the ids.
	idmapOverlay bool

	mu   sync.Mutex
	maps map[int]mapping // by container, from the first mount of its root on
}

var _ runtime.Roots = (*Roots)(nil)

// New opens or creates the directory of roots. It completes an interrupted Remove or exchange of volumes.
func New(c Config) (*Roots, error) {
	dir, err := filepath.Abs(c.Dir)
	if err != nil {
		return nil, fmt.Errorf("failed to resolve the directory for container roots: %w", err)
	}
	if err := os.MkdirAll(dir, 0o711); err != nil {
		return nil, fmt.Errorf("failed to create the directory for container roots: %w", err)
	}
	log := c.Log
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	if c.Devices == nil {
		if c.Devices, err = anondev.New(0); err != nil {
			return nil, err
		}
	}
	r := &Roots{dir: dir, storage: c.Storage, devices: c.Devices, log: log, maps: map[int]mapping{}}
	r.idmapOverlay = !c.IdmapLayers && idmap.SupportsOverlay()
	r.volumes = &Volumes{dir: dir, storage: c.Storage, bootID: kernel.BootID()}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, fmt.Errorf("failed to list container roots: %w", err)
	}
	for _, e := range entries {
		// The task does that too, unless the container has failed over meanwhile and left its disks here as orphans.
		if id, err := strconv.Atoi(e.Name()); err == nil {
			if _, err := r.exchangeVolumes(id); err != nil {
				log.Warn("failed to complete an exchange of volumes", "container", id, "error", err)
			}
		}
		if !strings.HasPrefix(e.Name(), removedPrefix) {
			continue
		}
		if err := r.storage.RemoveAll(filepath.Join(dir, e.Name())); err != nil {
			log.Warn("failed to delete the remains of a removed container", "dir", e.Name(), "error", err)
		}
	}
	return r, nil
}

// Volumes returns the volumes that are stored next to the roots.
func (r *Roots) Volumes() *Volumes { return r.volumes }

// path joins path elements to a container's directory.
func (r *Roots) path(id int, part ...string) string {
	return filepath.Join(append([]string{r.dir, strconv.Itoa(id)}, part...)...)
}

// Create implements runtime.Roots.
func (r *Roots) Create(id int) error {
	err := makeDirs(r.path(id), dir{"", 0o700}, dir{"root", 0o755}, dir{"lower", 0o755}, dir{"up", 0o755},
		dir{runtime.DevDir, 0o755}, dir{layerDir, 0o700})
	if err != nil {
		return fmt.Errorf("failed to create the directory of container %d: %w", id, err)
	}
	return nil
}

// Prepare implements runtime.Roots.
func (r *Roots) Prepare(spec runtime.Spec) error {
	r.devices.Expect(spec.ID)
	_, err := r.userNamespace(spec)
	return errors.Join(err, r.Create(spec.ID))
}

type dir struct {
	name string
	mode os.FileMode
}

// makeDirs creates missing directories with exactly their mode, regardless of the umask.
func makeDirs(at string, dirs ...dir) error {
	for _, d := range dirs {
		err := os.Mkdir(filepath.Join(at, d.name), d.mode)
		if errors.Is(err, fs.ErrExist) {
			continue
		}
		if err == nil {
			err = os.Chmod(filepath.Join(at, d.name), d.mode)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Mount implements runtime.Roots. It waits a few seconds for a layer that a dead container still uses.
func (r *Roots) Mount(ctx context.Context, spec runtime.Spec, template string) (string, error) {
	root := r.path(spec.ID, "root")
	if r.Mounted(spec.ID) {
		if err := r.mountDirs(spec); err != nil {
			return "", err
		}
		return root, r.verifyIdentity(spec, template)
	}
	if err := r.refuseHostMount(spec.ID); err != nil {
		return "", err
	}
	if spec.UIDBase < runtime.UIDs {
		return "", fmt.Errorf("container %d: uid base %d overlaps the host's own users; give it a range from %d up",
			spec.ID, spec.UIDBase, runtime.UIDs)
	}
	if err := r.mountRoot(ctx, spec, template); err != nil {
		return "", errors.Join(err, r.Unmount(spec.ID))
	}
	return root, nil
}

func (r *Roots) mountRoot(ctx context.Context, spec runtime.Spec, template string) error {
	if want := spec.Identity; want != nil && want.Required {
		if err := checkTemplate(*want, template); err != nil {
			return err
		}
	}
	if err := r.openLayer(spec); err != nil {
		return err
	}
	if err := r.restrictAccess(spec); err != nil {
		return err
	}
	if err := r.unbind(spec.ID); err != nil { // left by a crash
		return err
	}
	ids, err := r.userNamespace(spec)
	if err != nil {
		return err
	}
	mount := r.mountIdmappedLayers
	if r.idmapOverlay {
		mount = r.mountIdmappedOverlay
	}
	// Overlayfs creates a directory at each mount. If it cannot, it mounts read-only and reports no error.
	err = r.withHeadroom(r.path(spec.ID, layerDir), spare.ForMount, func() error {
		return mount(ctx, spec, template, ids)
	})
	// The root does not depend on the intermediate mounts, so they can be unmounted at once.
	if err := errors.Join(err, r.unbind(spec.ID)); err != nil {
		return err
	}
	if st := new(unix.Statfs_t); unix.Statfs(r.path(spec.ID, "root"), st) == nil && st.Flags&unix.ST_RDONLY != 0 {
		return fmt.Errorf("the root of container %d could only be mounted read-only: %w", spec.ID, unix.ENOSPC)
	}
	return r.mountDirs(spec)
}

// restrictAccess lets only the root users of the container and the host enter the container's directory, so that other
// users of the host cannot run its setuid files.
func (r *Roots) restrictAccess(spec runtime.Spec) error {
	dir := r.path(spec.ID)
	if err := os.Chown(dir, int(spec.UIDBase), int(spec.UIDBase)); err != nil {
		return fmt.Errorf("failed to restrict access to the root of container %d: %w", spec.ID, err)
	}
	if err := os.Chmod(dir, 0o700); err != nil {
		return fmt.Errorf("failed to restrict access to the root of container %d: %w", spec.ID, err)
	}
	return nil
}

// mountIdmappedOverlay mounts the root as an idmapped view of a plain overlay. The plain one has a mount point of its
// own, so that a crash cannot leave it as the root.
func (r *Roots) mountIdmappedOverlay(ctx context.Context, spec runtime.Spec, template string, ids *os.File) error {
	plain := r.path(spec.ID, "up")
	// Its setuid files belong to the host's users.
	if err := r.overlay(ctx, spec, template, r.path(spec.ID, layerDir), plain, unix.MS_NOSUID); err != nil {
		return err
	}
	return bind(plain, r.path(spec.ID, "root"), unix.MountAttr{
		Attr_set: unix.MOUNT_ATTR_IDMAP, Attr_clr: unix.MOUNT_ATTR_NOSUID, Userns_fd: uint64(ids.Fd()),
	})
}

// mountIdmappedLayers mounts the root as an overlay of idmapped layers. Every kernel can do that, but path lookups then
// leave RCU mode at overlayfs's check for ACLs.
func (r *Roots) mountIdmappedLayers(ctx context.Context, spec runtime.Spec, template string, ids *os.File) error {
	lower := r.path(spec.ID, "lower")
	layer := r.path(spec.ID, "up")
	err := bindMapped(template, lower, ids, unix.MOUNT_ATTR_RDONLY)
	if err == nil {
		err = bindMapped(r.path(spec.ID, layerDir), layer, ids, 0)
	}
	if err != nil {
		return fmt.Errorf("failed to map the layers of container %d: %w", spec.ID, err)
	}
	return r.overlay(ctx, spec, lower, layer, r.path(spec.ID, "root"), 0)
}

// unbind removes the intermediate mounts of a root (idempotent).
func (r *Roots) unbind(id int) error {
	return errors.Join(loop.Unmount(r.path(id, "lower")), loop.Unmount(r.path(id, "up")))
}

// overlayOptions are the same at every mount of a layer. The index and nfs_export make file handles stable, which CRIU
// needs for inotify watches. With xino every file reports the overlay's device number and keeps its inode number when
// it is copied up. With redirect_dir a directory of the template can be renamed.
const overlayOptions = "index=on,nfs_export=on,redirect_dir=on,metacopy=off,xino=on"

// escape quotes a path for the options of an overlay.
func escape(path string) string {
	return strings.NewReplacer(`\`, `\\`, `:`, `\:`, `,`, `\,`).Replace(path)
}

// overlay mounts a template and a layer on at, with the container's device number and further mount flags.
func (r *Roots) overlay(ctx context.Context, spec runtime.Spec, template, layer, at string, flags uintptr) error {
	id := spec.ID
	options := fmt.Sprintf("lowerdir=%s,upperdir=%s,workdir=%s,"+overlayOptions,
		escape(template), escape(filepath.Join(layer, upperDir)), escape(filepath.Join(layer, workDir)))
	minor := r.devices.Number(spec.DeviceIndex)
	required := false
	if spec.Identity != nil {
		minor = spec.Identity.Root
		required = spec.Identity.Required
	}
	deadline := time.Now().Add(busyWait)
	reindexed := false
	for {
		err := r.devices.Mount(id, minor, required, at, func() error {
			return unix.Mount("overlay", at, "overlay", unix.MS_NODEV|flags, options)
		})
		switch {
		case err == nil:
			return nil
		case errors.Is(err, runtime.ErrDeviceTaken):
			return rootDeviceTaken(minor)
		case errors.Is(err, unix.ESTALE) && !reindexed && !required:
			r.log.Info("the template's inode numbers have changed; rebuilding the overlay index", "container", id)
			reindexed = true
			if err := dropIndex(r.path(id, layerDir)); err != nil {
				return fmt.Errorf("failed to rebuild the overlay index of container %d: %w", id, err)
			}
		case errors.Is(err, unix.ENOSPC) && spare.IsExhausted(layer):
			return fmt.Errorf("failed to mount the root of container %d: %w: %w", id, runtime.ErrContainerInodes, err)
		case errors.Is(err, unix.EBUSY) && time.Now().Before(deadline):
			if err := wait.Sleep(ctx, 20*time.Millisecond); err != nil {
				return fmt.Errorf("failed to mount the root of container %d: the layer is still in use: %w", id, err)
			}
		default:
			return fmt.Errorf("failed to mount the root of container %d with overlayfs: %w", id, err)
		}
	}
}

// withHeadroom calls do while a mounted layer may use the blocks and inodes that are withheld from its container.
func (r *Roots) withHeadroom(layer string, inodes spare.Share, do func() error) error {
	return r.storage.WithHeadroom(layer, func() error { return spare.Lend(layer, inodes, do) })
}

// Unmount implements runtime.Roots. A busy root is detached and disappears with its last user.
func (r *Roots) Unmount(id int) error {
	r.devices.Unpin(id) // first, because it may take long, and the root's number would be free meanwhile
	var minor uint32
	if r.Mounted(id) {
		minor, _ = minorOf(r.path(id, "root")) // 0 reclaims nothing
	}
	err := errors.Join(r.unbind(id), r.detachHostMounts(id, false), r.unmountDirs(id), loop.Unmount(r.path(id, "root")))
	r.devices.Reclaim(id, minor)
	if err := errors.Join(err, r.UnmountCopies(id), r.storage.Unmount(r.path(id, layerDir)),
		r.storage.Unmount(r.path(id, nextDir))); err != nil {
		return fmt.Errorf("failed to unmount the root of container %d: %w", id, err)
	}
	return nil
}

// Mounted implements runtime.Roots.
func (r *Roots) Mounted(id int) bool {
	mounted, err := mountinfo.Mounted(r.path(id, "root"))
	return err == nil && mounted
}

// Remove implements runtime.Roots. New deletes what a crash leaves behind.
func (r *Roots) Remove(id int) error {
	if err := errors.Join(r.Unmount(id), r.detachHostMounts(id, true)); err != nil {
		return err
	}
	r.closeUserNamespace(id)
	r.devices.Forget(id)
	gone := filepath.Join(r.dir, fmt.Sprintf("%s%d-%d", removedPrefix, id, time.Now().UnixNano()))
	err := os.Rename(r.path(id), gone)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		err = errors.Join(r.storage.Remove(entry.Layer(gone)), r.storage.RemoveAll(gone))
	}
	if err != nil {
		return fmt.Errorf("failed to delete the root of container %d: %w", id, err)
	}
	return nil
}

// MoveOut implements runtime.Roots.
func (r *Roots) MoveOut(id int, to string) error {
	if err := errors.Join(r.Unmount(id), r.detachHostMounts(id, true)); err != nil {
		return err
	}
	r.closeUserNamespace(id)
	r.devices.Forget(id)
	unreserveIdle(r.storage, entry.Layer(r.path(id)))
	if err := os.Rename(r.path(id), to); err != nil {
		return fmt.Errorf("failed to move the directory of container %d: %w", id, err)
	}
	return nil
}

// unreserveIdle releases the unwritten space of an image that no capacity accounts for any more, unless it is in use.
// The next start reserves it again.
func unreserveIdle(storage runtime.Storage, image string) {
	if storage.Device(image) == 0 {
		_ = storage.Unreserve(image) // a failure only costs space
	}
}

// createLayer creates an empty private layer if the container has none.
func (r *Roots) createLayer(spec runtime.Spec) error {
	if err := r.Create(spec.ID); err != nil {
		return err
	}
	if err := r.storage.In(spec.Storage).Create(entry.Layer(r.path(spec.ID)), spec.Limits.Disk); err != nil {
		return fmt.Errorf("failed to create the private layer of container %d: %w", spec.ID, err)
	}
	return nil
}

// openLayer creates the private layer if needed and mounts it.
func (r *Roots) openLayer(spec runtime.Spec) error {
	image := entry.NextLayer(r.path(spec.ID))
	if !spec.OnNextLayer {
		image = entry.Layer(r.path(spec.ID))
		if err := r.createLayer(spec); err != nil {
			return err
		}
	}
	if err := r.mountForEngines(spec, image); err != nil {
		return err
	}
	return r.mountImage(image, r.path(spec.ID, layerDir), spec.Limits.Disk)
}

// mountImage mounts the image of a layer (idempotent) and gives a new one its directories.
func (r *Roots) mountImage(image, at string, limit runtime.Space) error {
	mounted, err := mountinfo.Mounted(at)
	if errors.Is(err, fs.ErrNotExist) {
		err = os.Mkdir(at, 0o700)
	}
	if err == nil && !mounted {
		err = r.storage.Mount(image, at, 0, limit)
	}
	if _, missing := os.Lstat(filepath.Join(at, workDir)); err == nil && missing != nil {
		err = r.storage.WithHeadroom(at, func() error { // a restored layer may be full
			if err := os.Chmod(at, 0o700); err != nil {
				return err
			}
			return makeDirs(at, dir{upperDir, 0o755}, dir{workDir, 0o755})
		})
	}
	return err
}

// DiskMounts returns the mount points of a container's layer and volumes, as far as they are mounted.
func (r *Roots) DiskMounts(id int) []string {
	dirs, _ := filepath.Glob(r.path(id, "folders", "*")) // the pattern is valid
	var mounts []string
	for _, at := range append([]string{r.path(id, layerDir)}, dirs...) {
		var st unix.Stat_t
		if mounted, _ := mountinfo.Mounted(at); !mounted || unix.Stat(at, &st) != nil {
			continue
		}
		hasChosenMinor := unix.Major(st.Dev) != 0 && unix.Minor(st.Dev) >= loop.FirstMinor
		if at == r.path(id, layerDir) || unix.Major(st.Dev) == 7 || hasChosenMinor { // the others are host directories
			mounts = append(mounts, at)
		}
	}
	return mounts
}

// dropIndex removes what a mounted layer records about the inodes of its template: the overlay's index and each
// file's origin. The origin of the top directory goes last, so that a crash makes the next mount start over.
func dropIndex(layer string) error {
	work := filepath.Join(layer, workDir)
	if err := os.RemoveAll(work); err != nil {
		return err
	}
	if err := makeDirs(layer, dir{workDir, 0o755}); err != nil {
		return err
	}
	return fstree.DropOverlayOrigins(filepath.Join(layer, upperDir))
}
