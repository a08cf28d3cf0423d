package storage

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/loop"
	"github.com/vzcluster/vzcluster/runtime/disk/pool"
	"github.com/vzcluster/vzcluster/runtime/disk/pool/directory"
	"github.com/vzcluster/vzcluster/runtime/sys/reserve"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Trials proves storage pools with a small disk. A host has one such disk in each pool, so the next trial finds what a
// crash has left, and no two hosts mount the same one. The processes of a host take turns. A pool need not be
// configured, and the definition of runtime.LocalPool needs only its name.
type Trials struct {
	Pools    *pool.Set
	LocalDir string // has the images of runtime.LocalPool; it need not exist
	LockDir  string // on a file system that is not a storage pool
	Thin     bool   // as in Images
}

var errTrialRuns = errors.New("another trial has not ended")

// Prove creates, mounts and writes a disk, reads it back from a second mount, and deletes it. The error matches ENOSPC
// if the pool is full.
func (t Trials) Prove(ctx context.Context, d pool.Definition) error {
	try := func(p place) error {
		err := t.try(ctx, p)
		return errors.Join(err, p.pool.Remove(context.WithoutCancel(ctx), p.ID))
	}
	err := t.withPlace(ctx, d, try)
	for errors.Is(err, errTrialRuns) && wait.Sleep(ctx, 50*time.Millisecond) == nil {
		err = t.withPlace(ctx, d, try)
	}
	if err != nil {
		return fmt.Errorf("a trial disk does not work in storage pool %s: %w", d.Name, err)
	}
	return nil
}

// Probe returns an error if a pool cannot be written. It is cheap enough for every few seconds. A pool of block devices
// has no cheap write, so it is proved only after it has failed to create a disk. A directory fails with ENOSPC if
// it is full.
func (t Trials) Probe(ctx context.Context, d pool.Definition) error {
	if d.Name == runtime.LocalPool {
		dir := NearestExisting(t.LocalDir)
		return cmp.Or(directory.CheckWritable(dir), checkNotFull(dir))
	}
	p, err := t.Pools.Of(d)
	if err != nil {
		return err
	}
	if files, ok := pool.Unwrap(p).(directory.Pool); ok {
		return files.Probe()
	}
	if _, suspect := t.Pools.Suspects.Load(d.Name); !suspect {
		return nil
	}
	err = t.Prove(ctx, d)
	if err == nil || errors.Is(err, unix.ENOSPC) {
		t.Pools.Suspects.Delete(d.Name)
		return nil
	}
	return err
}

// checkNotFull causes no write, so that an idle host's disk stays idle. A ZFS quota shows in statfs too.
func checkNotFull(dir string) error {
	lacks, err := lacksBlocks(dir)
	switch {
	case err != nil:
		return err
	case lacks:
		return unix.ENOSPC
	case reserve.HasFewerInodes(dir, reserve.LowInodes):
		return reserve.ErrNoInodes
	}
	return nil
}

// lacksBlocks reports whether the file system of a path has almost no free space.
func lacksBlocks(path string) (bool, error) {
	const leastAvailable = 4 << 20
	const leastFree = 32 << 20 // root may use more than is available, but ext4 keeps up to 16 MiB of that for itself
	var st unix.Statfs_t
	if err := unix.Statfs(path, &st); err != nil {
		return false, os.NewSyscallError("statfs", err)
	}
	return int64(st.Bavail)*st.Bsize < leastAvailable && int64(st.Bfree)*st.Bsize < leastFree, nil
}

// Clean deletes the disk that an interrupted trial has left, if any. It fails while a trial runs.
func (t Trials) Clean(ctx context.Context, d pool.Definition) error {
	return t.withPlace(ctx, d, func(place) error { return nil })
}

// withPlace calls use with the empty place of the trial disk, or returns errTrialRuns.
func (t Trials) withPlace(ctx context.Context, d pool.Definition, use func(place) error) error {
	p := place{Ref: pool.Ref{Pool: d.Name, ID: d.TrialID()}, pool: directory.Pool{}}
	if d.Name == runtime.LocalPool {
		p.ID = filepath.Join(NearestExisting(t.LocalDir), ".vzcluster-trial")
	} else {
		defined, err := t.Pools.Of(d)
		if err != nil {
			return err
		}
		p.pool = pool.Unwrap(defined)
	}
	if err := os.MkdirAll(t.LockDir, 0o755); err != nil {
		return err
	}
	turn, err := os.OpenFile(filepath.Join(t.LockDir, "trial-"+d.Name+".lock"), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer turn.Close()
	if unix.Flock(int(turn.Fd()), unix.LOCK_EX|unix.LOCK_NB) != nil {
		return errTrialRuns
	}
	if err := p.pool.Remove(ctx, p.ID); err != nil {
		return err
	}
	return use(p)
}

func (t Trials) try(ctx context.Context, p place) error {
	if err := p.createEmpty(runtime.Space{Bytes: runtime.MinDisk}, !t.Thin); err != nil {
		return err
	}
	written := make([]byte, 64<<10)
	rand.Read(written)
	err := t.withFile(ctx, p, func(f *os.File) error {
		if _, err := f.Write(written); err != nil {
			return err
		}
		return f.Sync()
	})
	if err != nil {
		return err
	}
	return t.withFile(ctx, p, func(f *os.File) error {
		read, err := io.ReadAll(f)
		if err == nil && !bytes.Equal(read, written) {
			return errors.New("a file has other contents than were written")
		}
		return err
	})
}

// withFile mounts the trial disk, and calls use with its only file. The mount ends with the call or with the process.
func (t Trials) withFile(ctx context.Context, p place, use func(*os.File) error) error {
	dev, err := p.pool.Attach(ctx, p.ID, 0)
	if err != nil {
		return err
	}
	defer dev.Close()
	root, err := loop.OpenRoot(dev, mountOptions(!t.Thin))
	if err != nil {
		return err
	}
	defer root.Close()
	f, err := os.OpenFile(fmt.Sprintf("/proc/self/fd/%d/trial", root.Fd()), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	return use(f)
}
