// Package diskview gives a read-only view of a container's layer and volumes as they were at one instant. It copies the
// blocks of the disk images while the container runs, and mounts the copies. It can leave out the contents of files
// that a previous backup already has.
//
// The one rule for callers: do not read a file that Request.Known lists. If its contents are missing, the read fails.
package diskview

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/disk/entry"
)

// The directory of a view holds these entries.
const (
	LayerDir   = "layer"   // the root of the layer's file system
	VolumesDir = "volumes" // the root of each volume's file system, by name
	imagesDir  = "images"
)

// The directories of a layer that callers read, besides nested.Top.
const (
	upperDir = "upper"
	indexDir = "work/index" // callers read only the files that have no name in upperDir
)

// partialAttempts is the number of attempts that may leave out known files. One more attempt copies everything.
const partialAttempts = 2

// Freezer pauses containers; see worker.Checkpointer.
type Freezer interface {
	WhileFrozen(ctx context.Context, id int, do func() error) error
}

// Capturer takes views.
type Capturer struct {
	Disks   worker.Disks
	Images  runtime.Storage
	Freezer Freezer
}

// Request describes a view.
type Request struct {
	Spec    runtime.Spec
	Volumes []string
	Dir     string // is created; it must not be used by another view
	Known   Files  // of the previous backup; nil: none
	// KeepTimes leaves all ctimes as they are. No file is examined, so none can fail the view. Known must be nil.
	KeepTimes bool
}

// View is a mounted copy of a container's disks. Its files have their original inode numbers. They also have their
// original ctimes, except for files that changed shortly before the instant: these could change again without getting
// another ctime, so they get a ctime that no later view repeats.
type View struct {
	Pause time.Duration // the longest time for which the container was frozen, or its writes waited
	// Flushed is true if the view has everything that the processes had written at the instant. Otherwise the container
	// wrote too fast for that, and the view has the state that a power failure would have left.
	Flushed bool
	Copied  int64 // bytes of data that were copied

	capturer *Capturer
	dir      string
	guard    *guard // nil if the view is complete
}

// Refused reports whether a read has failed because the view lacks the contents of a known file.
func (v *View) Refused() bool { return v.guard != nil && v.guard.refused.Load() }

// LayerImage returns the path of the copy of the layer.
func (v *View) LayerImage() string { return entry.Temporary(filepath.Join(v.dir, imagesDir), "0") }

// Close unmounts and deletes the view.
func (v *View) Close() error { return errors.Join(v.guard.close(), v.capturer.Clean(v.dir)) }

// Take copies the disks of a container, which may run, and mounts the copies below r.Dir. Unless the copies can
// share blocks, it needs as much free space there as the files take that are not in r.Known. After an error nothing
// remains.
func (c *Capturer) Take(ctx context.Context, r Request) (*View, error) {
	v := &View{capturer: c, dir: r.Dir}
	if len(r.Known) > 0 {
		var err error
		if v.guard, err = newGuard(); err != nil { // the complete copy only takes longer
			r.Known = nil
		}
	}
	needed := map[fileID]bool{}
	for attempt := 0; ; attempt++ {
		if attempt == partialAttempts {
			r.Known = nil
		}
		err := c.Clean(r.Dir)
		if err == nil {
			err = c.attempt(ctx, r, needed, v)
		}
		if err == nil {
			return v, nil
		}
		if !errors.Is(err, errIncomplete) || r.Known == nil {
			return nil, errors.Join(fmt.Errorf("failed to copy the disks of container %d: %w", r.Spec.ID, err),
				v.Close())
		}
	}
}

// errIncomplete reports that a known file changed during the copy, after its contents had been left out.
var errIncomplete = errors.New("the copy lacks the contents of a changed file")

// attempt fills v. It adds the files whose contents were missing to needed.
func (c *Capturer) attempt(ctx context.Context, r Request, needed map[fileID]bool, v *View) error {
	writesWaited := c.Disks.WatchWrites(r.Spec.ID, r.Volumes)
	defer writesWaited()
	disks, local, err := c.open(r, needed)
	if err != nil {
		return err
	}
	p := &pauser{freezer: c.Freezer, id: r.Spec.ID}
	result, err := copyInstant(ctx, local, p)
	if err == nil {
		err = local.To.Sync()
	}
	if err := errors.Join(err, local.Close()); err != nil {
		return err
	}
	v.Pause = max(v.Pause, p.longest, writesWaited())
	v.Flushed = result.flushed
	v.Copied = v.Copied + result.bytes
	var incomplete error
	var mounted []string
	absent := map[inode]bool{}
	for _, d := range disks {
		at := filepath.Join(r.Dir, d.mountPoint)
		if err := c.mount(ctx, at, d, result, absent); errors.Is(err, errIncomplete) {
			incomplete = err
		} else if err != nil {
			return err
		}
		mounted = append(mounted, at)
	}
	if incomplete != nil || len(absent) == 0 {
		return incomplete
	}
	return v.guard.watch(mounted, absent)
}

// open opens the disks of a container and creates an empty copy of each.
func (c *Capturer) open(r Request, needed map[fileID]bool) (disks []*disk, _ blockcopy.Local, err error) {
	if err := os.MkdirAll(filepath.Join(r.Dir, imagesDir), 0o700); err != nil {
		return nil, blockcopy.Local{}, err
	}
	sources, err := c.Disks.ReadDisks(r.Spec, r.Volumes, true)
	if err != nil {
		return nil, blockcopy.Local{}, err
	}
	var sizes []int64
	var copies []runtime.RawImage
	for i, live := range c.Disks.ImagePaths(r.Spec.ID, r.Volumes) {
		d := &disk{
			mountPoint: LayerDir, top: upperDir, image: entry.Temporary(filepath.Join(r.Dir, imagesDir), fmt.Sprint(i)),
			openLive: func() (*os.File, error) { return c.Images.Open(live) }, known: r.Known, needed: needed,
			images: c.Images, keepTimes: r.KeepTimes,
		}
		if i > 0 {
			d.mountPoint = path.Join(VolumesDir, r.Volumes[i-1])
			d.top = "."
		}
		source, image, err := c.Images.Copy(sources[i], d.image, runtime.CopyUse{Temporary: true})
		if err != nil {
			return nil, blockcopy.Local{}, errors.Join(err, blockcopy.NewReceiver(sizes, copies...).Close(),
				blockcopy.NewSender(sources...).Close())
		}
		d.DiskReader = source
		disks = append(disks, d)
		sources[i] = d
		sizes = append(sizes, d.Size())
		copies = append(copies, image)
	}
	local := blockcopy.Local{From: blockcopy.NewSender(sources...), To: blockcopy.NewReceiver(sizes, copies...)}
	return disks, local, nil
}

// mount mounts a copy, which replays its journal, checks it, and makes it read-only.
func (c *Capturer) mount(ctx context.Context, at string, d *disk, copied instant, absent map[inode]bool) error {
	if err := os.MkdirAll(at, 0o700); err != nil {
		return err
	}
	if err := c.Images.Mount(d.image, at, 0, runtime.Space{}); err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Join(at, d.top), 0o755); err != nil { // the container may never have been started
		return err
	}
	if err := d.finish(ctx, at, copied, absent); err != nil {
		return err
	}
	const flags = unix.MS_REMOUNT | unix.MS_BIND | unix.MS_RDONLY | unix.MS_NODEV | unix.MS_NOSUID | unix.MS_NOEXEC
	return os.NewSyscallError("remount", unix.Mount("", at, "", flags, ""))
}

// Clean unmounts and deletes what a view has left in a directory, also after a crash. It deletes the directory too,
// unless the caller has put other files there. It is idempotent.
func (c *Capturer) Clean(dir string) error {
	volumes, err := os.ReadDir(filepath.Join(dir, VolumesDir))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	mountPoints := []string{LayerDir}
	for _, v := range volumes {
		mountPoints = append(mountPoints, filepath.Join(VolumesDir, v.Name()))
	}
	for _, name := range mountPoints {
		if err := c.Images.Unmount(filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	for _, name := range []string{LayerDir, VolumesDir, imagesDir} {
		if err := c.Images.RemoveAll(filepath.Join(dir, name)); err != nil {
			return fmt.Errorf("failed to delete the temporary copy of a disk: %w", err)
		}
	}
	_ = os.Remove(dir) // fails if it is not empty
	return nil
}
