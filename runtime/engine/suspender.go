package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/pages"
	"github.com/vzcluster/vzcluster/runtime/engine/session"
	"github.com/vzcluster/vzcluster/runtime/sys/formatversion"
	"github.com/vzcluster/vzcluster/runtime/sys/hostpath"
)

// Suspender suspends containers to disk and resumes them.
type Suspender struct {
	dir          dataDir
	disks        Disks
	criu         runtime.Checkpointer
	snapshots    *Snapshots
	rootFS       *RootFS
	resources    *resources
	checkpointer *Checkpointer
	restorer     *restorer
	sessions     *session.Manager
	unpacker     *pages.Unpacker
	newPrecopy   NewPrecopy
}

// Suspension reports whether the memory of a container is on disk.
func (su *Suspender) Suspension(id int) (runtime.Suspension, error) {
	meanings := map[string]runtime.Suspension{memory: runtime.Suspended, memoryOld: runtime.Resuming}
	for _, name := range []string{memory, memoryOld} { // if both exist, the first is newer
		_, err := os.Stat(filepath.Join(su.dir.saved(id), name))
		if err == nil {
			return meanings[name], nil
		}
		if !errors.Is(err, fs.ErrNotExist) {
			return "", fmt.Errorf("failed to check for saved memory of container %d: %w", id, err)
		}
	}
	return "", nil
}

// Suspend writes the memory of a running container to disk and kills its processes (idempotent). After an error,
// such as runtime.ErrTrialFailed, the container keeps running, unless the error is runtime.ErrBroken.
func (su *Suspender) Suspend(ctx context.Context, s runtime.Spec) error {
	return su.suspend(ctx, s, pages.All, func() error { return nil }, func(string) error { return nil })
}

// suspend calls frozen before it writes the memory, and saved afterwards. An error of either lets the container run.
// Limit is that of pages.Pack.
func (su *Suspender) suspend(
	ctx context.Context, s runtime.Spec, limit int64, frozen func() error, saved func(images string) error,
) error {
	suspension, err := su.Suspension(s.ID)
	if err != nil {
		return err
	}
	if suspension == runtime.Suspended { // the previous agent died before releasing it; nothing has run since
		return su.resources.release(ctx, s.ID)
	}
	sv, err := su.beginSaving(ctx, s, "")
	if err != nil {
		return err
	}
	return sv.suspend(ctx, frozen, func() error { return sv.compress(ctx, limit) }, saved)
}

// BeginSaving creates the directory images for the memory of a running container. For runtime.Saving.Suspend, images
// must be "".
func (su *Suspender) BeginSaving(ctx context.Context, s runtime.Spec, images string) (runtime.Saving, error) {
	sv, err := su.beginSaving(ctx, s, images)
	if err != nil {
		return nil, err
	}
	return sv, nil
}

func (su *Suspender) beginSaving(ctx context.Context, s runtime.Spec, images string) (*saving, error) {
	if err := su.disks.CheckRemount(s.ID); err != nil {
		return nil, err
	}
	dir, err := su.snapshots.CreateSavedDir(s.ID)
	if err != nil {
		return nil, err
	}
	sv := &saving{Checkpointer: su.checkpointer, suspender: su, spec: s, suspends: images == ""}
	sv.images = cmp.Or(images, filepath.Join(dir, memoryNew))
	if err := su.checkpointer.ClearImages(ctx, sv.images); err != nil {
		return nil, err
	}
	// CRIU reads the images as the container's root user, who can reach this directory only through CRIU's descriptor.
	if err := os.Mkdir(sv.images, 0o755); err != nil {
		return nil, fmt.Errorf("failed to create the checkpoint directory: %w", err)
	}
	return sv, nil
}

// resume restores a suspended container and lets it run. After a failure the saved memory is kept, unless the processes
// may have run.
func (su *Suspender) resume(ctx context.Context, s runtime.Spec) error {
	images := filepath.Join(su.dir.saved(s.ID), memory)
	old := filepath.Join(su.dir.saved(s.ID), memoryOld)
	if err := su.checkpointer.ClearImages(ctx, old); err != nil {
		return err
	}
	if err := su.disks.CheckSpace(s); err != nil { // a failed disk would end the processes
		return runtime.ResumeError{Err: err}
	}
	err := su.RestoreHeld(ctx, s, images)
	if errors.Is(err, runtime.ErrCopyRan) {
		err = fmt.Errorf("%w; its saved memory is outdated, so its next start boots it", err)
		return errors.Join(err, renameSynced(images, old))
	}
	if err != nil {
		failed := runtime.ResumeError{Err: blameEmptyDir(s, err)}
		unusable := errors.As(err, new(runtime.WrongHostError)) || errors.Is(err, formatversion.ErrOlder)
		if unusable || errors.As(err, new(runtime.ChangedFilesError)) {
			failed.Remedy = fmt.Sprintf("discard the memory with 'vzcluster stop --force %d'", s.ID)
		}
		return failed
	}
	// From now on it may have run, and must never be restored from the same memory again.
	if err := renameSynced(images, old); err != nil {
		return err
	}
	return su.finishResume(ctx, s)
}

// blameEmptyDir returns a runtime.NotReadyError for a restore that lacks a file while a host directory of the container
// is empty. That directory is probably a mount point whose file system comes late.
func blameEmptyDir(s runtime.Spec, err error) error {
	notFound := strings.Contains(strings.ToLower(err.Error()), unix.ENOENT.Error()) // CRIU reports it only as text
	if !notFound && !errors.As(err, new(runtime.ChangedFilesError)) {
		return err
	}
	for _, m := range s.Mounts {
		if !m.IsLocalVolume() && hostpath.IsEmptyDir(m.Source) {
			return runtime.NotReadyError{Err: fmt.Errorf("the directory %s is empty; is it mounted? %w", m.Source, err)}
		}
	}
	return err
}

// RestoreHeld restores the processes of a checkpoint on this host's disk, and leaves them frozen with their ports
// closed. The container must not run. After an error the caller must release its resources.
func (su *Suspender) RestoreHeld(ctx context.Context, s runtime.Spec, images string) error {
	if err := su.checkpointer.CheckRestore(images); err != nil {
		return err
	}
	footprint, err := checkpoint.LoadFootprint(images, s.Limits.RAM)
	if err != nil {
		return err
	}
	if err := memoryError(footprint); err != nil {
		return err
	}
	err = su.restoreFrozen(ctx, s, images)
	// CRIU loses a rare race with systemd's inotify watches.
	filesChanged := errors.Is(err, runtime.ErrFilesChanged) || errors.As(err, new(runtime.ChangedFilesError))
	final := filesChanged || errors.Is(err, runtime.ErrCopyRan)
	if err != nil && ctx.Err() == nil && !final {
		if err = errors.Join(su.resources.release(ctx, s.ID), su.criu.WaitForCRIU(ctx, images)); err == nil {
			err = su.restoreFrozen(ctx, s, images)
		}
	}
	if err != nil && ctx.Err() == nil {
		_ = checkpoint.KeepFailedRestore(su.dir.container(s.ID), images, err) // the error has the cause
	}
	return errors.Join(err, su.criu.WaitForCRIU(ctx, images))
}

// ReplaceMemory makes a checkpoint the saved memory of a container (idempotent). If RestoreHeld has restored it, the
// next Start only thaws the processes.
func (su *Suspender) ReplaceMemory(ctx context.Context, id int, images string) error {
	if _, err := os.Lstat(images); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	st, err := su.checkpointer.inspector.Status(id)
	if err != nil {
		return err
	}

	if images != su.checkpointer.MemoryDir(id) {
		if err := su.DropMemory(ctx, id); err != nil {
			return err
		}
	}
	if err := sleepFile.Remove(images); err != nil {
		return err
	}

	if st.Running {
		return renameSynced(images, filepath.Join(su.dir.saved(id), memoryOld))
	}
	return renameSynced(images, filepath.Join(su.dir.saved(id), memory))
}

// deviceTimeout is how long a restore from disk waits for the device number of its root.
const deviceTimeout = 5 * time.Second

// restoreFrozen recreates the processes of a checkpoint and leaves them frozen.
func (su *Suspender) restoreFrozen(ctx context.Context, s runtime.Spec, images string) (err error) {
	unpacking := su.unpacker.Start(ctx, images) // first, so that it overlaps with all that precedes CRIU's reads
	defer unpacking.Close()
	if s.Identity, err = readIdentity(images); err != nil {
		return err
	}
	root, err := su.rootFS.mount(ctx, s)
	// The kernel frees the number of an unmounted file system in the background. Each mount waits a little for it.
	end := time.Now().Add(deviceTimeout)
	for errors.Is(err, runtime.ErrDeviceTaken) && ctx.Err() == nil && time.Now().Before(end) {
		time.Sleep(100 * time.Millisecond)
		root, err = su.rootFS.mount(ctx, s)
	}
	if err != nil {
		return runtime.NotReadyError{Err: err}
	}
	if err := su.checkpointer.CheckOpenFiles(ctx, s, images); err != nil {
		return err
	}
	// CRIU writes the memory limit of the checkpoint, which may be higher than the present one. With cgroup v1, that
	// fails above the limit of memory and swap. Resume sets both.
	s.Limits.Swap = math.MaxInt64
	if err := su.resources.prepareRestore(ctx, s, root); err != nil {
		return runtime.NotReadyError{Err: err}
	}
	_, err = su.restorer.restore(ctx, s, images, restoreOptions{resumed: true, unpacking: unpacking})
	if err != nil && errors.Is(unpacking.Wait(), runtime.ErrNoRestoreSpace) { // the cause of CRIU's failure
		return unpacking.Wait()
	}
	return err
}

// finishResume thaws a restored container and deletes its saved memory.
func (su *Suspender) finishResume(ctx context.Context, s runtime.Spec) error {
	if err := su.restorer.Resume(ctx, s, func() {}); err != nil {
		return err
	}
	if s.Resumed != nil {
		s.Resumed()
	}
	// The limit may have changed since the checkpoint. If it cannot be applied now, the next start from disk applies
	// it.
	if err := su.disks.SetLimit(s.ID, s.Limits.Disk); err != nil && s.NotResized != nil {
		s.NotResized(runtime.DiskError{Err: err})
	}
	return su.checkpointer.ClearImages(ctx, filepath.Join(su.dir.saved(s.ID), memoryOld))
}

// DropMemory deletes the memory of a container that does not run (idempotent).
func (su *Suspender) DropMemory(ctx context.Context, id int) error {
	var err error
	for _, name := range []string{memoryNew, memory, memoryOld} {
		err = errors.Join(err, su.checkpointer.ClearImages(ctx, filepath.Join(su.dir.saved(id), name)))
	}
	return err
}

// renameSynced renames a directory and makes the new name durable.
func renameSynced(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return fmt.Errorf("failed to rename a checkpoint: %w", err)
	}
	d, err := os.Open(filepath.Dir(to))
	if err != nil {
		return fmt.Errorf("failed to rename a checkpoint: %w", err)
	}
	defer d.Close()
	if err := d.Sync(); err != nil {
		return fmt.Errorf("failed to rename a checkpoint: %w", err)
	}
	return nil
}

// EndSessions terminates the processes from outside that a checkpoint cannot include; see session.Manager.EndSessions.
func (su *Suspender) EndSessions(ctx context.Context, id int) error {
	return su.sessions.EndSessions(ctx, id)
}
