package pooledmemory

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/disk/entry"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
)

// A memory disk is an ordinary disk image with a checkpoint in the directory worker.SnapshotMemory.

// pack creates a memory disk with a copy of a checkpoint.
func pack(ctx context.Context, in runtime.Storage, checkpoint, image string) error {
	size, err := spaceFor(checkpoint)
	if err != nil {
		return err
	}
	// A shared pool reserves nothing, and the writes of all containers would fail if the copy filled it.
	free, err := in.Available(filepath.Dir(image))
	if err != nil {
		return err
	}
	if free < 2*size {
		return fmt.Errorf("the storage pool has only %s free, and the copy takes %s; enlarge it",
			cluster.Bytes(free), cluster.Bytes(size))
	}
	if err := in.Create(image, runtime.Space{Bytes: size}); err != nil {
		return err
	}
	dir, done, err := open(in, image)
	if err != nil {
		return err
	}
	defer done()
	if err := blockcopy.CopyTree(ctx, checkpoint, dir); err != nil {
		return err
	}
	return atomicfile.SyncFS(dir)
}

// spaceFor returns the bytes of a disk that certainly holds a checkpoint. It counts lengths instead of blocks, because
// the data directory may compress its files.
func spaceFor(checkpoint string) (size int64, _ error) {
	const perFile = 32 << 10 // covers its last block, and the bytes for which a disk has one inode
	err := filepath.WalkDir(checkpoint, func(_ string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := e.Info()
		if err == nil {
			size += info.Size() + perFile
		}
		return err
	})
	return size + size/16 + runtime.MinDisk, err
}

// open returns the path of the checkpoint in a memory disk. Only this process can use it, until it calls done.
func open(images runtime.Storage, image string) (dir string, done func(), _ error) {
	root, err := images.Open(image)
	if err != nil {
		return "", nil, err
	}
	return fmt.Sprintf("/proc/self/fd/%d/%s", root.Fd(), worker.SnapshotMemory), func() { root.Close() }, nil
}

// OpenSnapshot returns the path of the checkpoint of the snapshot in a directory, wherever that is kept. Only this
// process can use the path, until it calls done. The path does not exist if the snapshot has no memory.
func OpenSnapshot(images runtime.Storage, snapshot string) (dir string, done func(), _ error) {
	image := entry.SnapshotMemory(snapshot)
	if !exists(image) {
		return filepath.Join(snapshot, worker.SnapshotMemory), func() {}, nil
	}
	return open(images, image)
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}
