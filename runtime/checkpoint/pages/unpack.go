package pages

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Unpacker decompresses archives for restores. It is safe for concurrent use.
//
// The result is the file pages-0.img in the checkpoint. That is a mounted file of a tmpfs, so that a restore needs no
// disk space. If memory is short, it is an ordinary file.
type Unpacker struct {
	// Available returns the bytes of memory that the host has available.
	Available func() int64

	inMemory atomic.Int64 // bytes of the results that exist
	onDisk   sync.Mutex   // held while a result takes its disk space
}

// memoryShare is the inverse of the part of the available memory that all results may take. The restored processes
// need as much again.
const memoryShare = 3

// Unpacking is the decompression for one restore. The methods of a nil one do nothing.
type Unpacking struct {
	images   string
	unpacker *Unpacker
	cancel   context.CancelFunc
	wait     func() error
	file     *os.File // nil until it is created
	inMemory int64
}

// Start decompresses the archive of a checkpoint in the background, if it has one. Call Close after the restore.
func (u *Unpacker) Start(ctx context.Context, images string) *Unpacking {
	ctx, cancel := context.WithCancel(ctx)
	j := &Unpacking{images: images, unpacker: u, cancel: cancel}
	j.wait = wait.Async(func() error {
		if err := j.run(ctx); err != nil {
			return fmt.Errorf("failed to decompress the saved memory: %w", err)
		}
		return nil
	})
	return j
}

// Wait waits until CRIU may read the pages. It reads those of processes after "post-setup-namespaces".
func (j *Unpacking) Wait() error {
	if j == nil {
		return nil
	}
	return j.wait()
}

// WaitForSystemV is Wait if the checkpoint has System V segments, which CRIU reads after "setup-namespaces".
func (j *Unpacking) WaitForSystemV() error {
	if j == nil {
		return nil
	}
	if found, _ := fs.Glob(os.DirFS(j.images), "ipcns-shm-*.img"); len(found) == 0 { // the pattern is valid
		return nil
	}
	return j.wait()
}

// Close ends the decompression and removes its result. The space is freed in the background.
func (j *Unpacking) Close() {
	j.cancel()
	_ = j.wait()        // Wait has reported the error, or the restore has failed earlier
	_ = Clear(j.images) // the caller's wait for CRIU repeats this, and reports the error
	go func() {
		j.file.Close()
		j.unpacker.inMemory.Add(-j.inMemory)
	}()
}

func (j *Unpacking) run(ctx context.Context) error {
	a, err := openArchive(j.images, workers())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer a.Close()
	if err := j.create(a.size); err != nil {
		return err
	}

	var next atomic.Int64
	all, ctx := errgroup.WithContext(ctx)
	for range workers() {
		all.Go(func() error { return j.fill(ctx, a, &next) })
	}
	if err := all.Wait(); err != nil {
		return err
	}
	return j.file.Chmod(0o644) // until now, CRIU would fail instead of reading zeros
}

// fill decompresses chunks until next has passed the last one.
func (j *Unpacking) fill(ctx context.Context, a *archive, next *atomic.Int64) error {
	buf := new(chunkBuffer)
	for ctx.Err() == nil {
		number := next.Add(1) - 1
		if number >= a.chunks() {
			return nil
		}
		chunk, err := a.read(number, buf)
		if err != nil {
			return err
		}
		if _, err := j.file.WriteAt(chunk, number*chunkSize); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// create creates the result with a size in bytes, and without permissions.
func (j *Unpacking) create(size int64) (err error) {
	if err := Clear(j.images); err != nil {
		return err
	}
	path := PlainPath(j.images, Compressed)
	if j.file, err = createUnreadable(path); err != nil {
		return err
	}
	if j.reserveMemory(size) {
		j.file.Close()
		j.file, err = mountFile(path, scratchOf(j.images), size)
	} else {
		err = j.reserveDisk(size)
	}
	if err != nil {
		return err
	}
	return j.file.Truncate(size)
}

func createUnreadable(path string) (*os.File, error) {
	return os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0)
}

// reserveMemory reports whether the result may be in memory.
func (j *Unpacking) reserveMemory(size int64) bool {
	u := j.unpacker
	if u.inMemory.Add(size) >= u.Available()/memoryShare {
		u.inMemory.Add(-size)
		return false
	}
	j.inMemory = size
	return true
}

// reserveDisk allocates the result, so that concurrent restores cannot fill the disk together.
func (j *Unpacking) reserveDisk(size int64) error {
	j.unpacker.onDisk.Lock()
	defer j.unpacker.onDisk.Unlock()
	if err := checkDiskSpace(j.images, size); err != nil {
		return err
	}
	_ = unix.Fallocate(int(j.file.Fd()), 0, 0, size) // without it, the writes report a full disk
	return nil
}

// checkDiskSpace fails unless a file leaves some of the disk to the containers.
func checkDiskSpace(dir string, size int64) error {
	var disk unix.Statfs_t
	if err := unix.Statfs(dir, &disk); err != nil {
		return os.NewSyscallError("statfs", err)
	}
	needed := size + size/8
	if int64(disk.Bavail)*disk.Bsize < needed {
		return fmt.Errorf("%w: it needs %d MiB of available memory or %d MiB of disk space; free one of them",
			runtime.ErrNoRestoreSpace, memoryShare*size>>20+1, needed>>20+1)
	}
	return nil
}

// UnpackedSize returns the bytes to which the archive of a checkpoint decompresses. It is 0 without an archive.
func UnpackedSize(images string) (int64, error) {
	a, err := openArchive(images, 1)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	return a.size, a.Close()
}

// scratchOf returns the mount point that the tmpfs has for a moment.
func scratchOf(images string) string { return images + ".pages" }

// mountFile mounts the only file of a new tmpfs on path, and returns that file.
func mountFile(path, scratch string, size int64) (*os.File, error) {
	if err := os.Mkdir(scratch, 0o700); err != nil {
		return nil, err
	}
	const flags, hugePage = unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC, 2 << 20
	options := fmt.Sprintf("size=%d,mode=0700", size+hugePage)
	err := unix.Mount("tmpfs", scratch, "tmpfs", flags, options+",huge=within_size")
	if errors.Is(err, unix.EINVAL) { // the kernel has no huge pages, which only save time
		err = unix.Mount("tmpfs", scratch, "tmpfs", flags, options)
	}
	if err != nil {
		return nil, fmt.Errorf("failed to mount a tmpfs on %s: %w", scratch, err)
	}
	file, err := createUnreadable(filepath.Join(scratch, "pages"))
	if err != nil {
		return nil, err
	}
	if err := unix.Mount(file.Name(), path, "", unix.MS_BIND, ""); err != nil {
		return file, fmt.Errorf("failed to mount %s: %w", path, err)
	}
	return file, remove(scratch)
}

// Clear removes what a decompression has left in a checkpoint, also after a crash (idempotent).
func Clear(images string) error {
	return errors.Join(remove(PlainPath(images, Compressed)), remove(scratchOf(images)))
}

// remove removes a file or an empty directory, which may be a mount point.
func remove(path string) error {
	if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	_ = unix.Unmount(path, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW) // the removal fails if a mount is left
	return os.Remove(path)
}
