package lab

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/runtime/disk/loop"
)

// The shared storage pool of a lab is one XFS, which every host mounts from the same loop device. The kernel then gives
// all hosts the same file system, for as long as one of them is on.
const (
	SharedPool = "shared"
	SharedDir  = "/run/shared" // inside each host
)

// sharedImage returns the path of the image, or "" if the lab has no shared storage.
func (l *Lab) sharedImage() string {
	if !l.state.Shared {
		return ""
	}
	return filepath.Join(l.dir, "shared.img")
}

// formatShared creates the image, if the lab is to have one. It is sparse, and as large as the disk of a host.
func (l *Lab) formatShared(ctx context.Context) error {
	image := l.sharedImage()
	if image == "" {
		return nil
	}
	const smallest = 512 << 20 // bytes; for mkfs.xfs
	size := max(l.state.Disk, smallest)
	if err := errors.Join(os.WriteFile(image, nil, 0o600), os.Truncate(image, size)); err != nil {
		return err
	}
	if out, err := exec.CommandContext(ctx, "mkfs.xfs", "-q", "-m", "reflink=1", image).CombinedOutput(); err != nil {
		return fmt.Errorf("failed to create the shared storage, which needs the package xfsprogs: %w %s", err, out)
	}
	return nil
}

// sharedMounts attaches an image until this process executes another program, and returns its mount. It returns none
// for "".
func sharedMounts(image string) ([]mount, error) {
	if image == "" {
		return nil, nil
	}
	device, err := loop.Attach(image, loop.Options{})
	if err != nil {
		return nil, err
	}
	defer device.Close()
	if _, err := unix.FcntlInt(device.Fd(), unix.F_DUPFD_CLOEXEC, 0); err != nil {
		return nil, os.NewSyscallError("fcntl", err)
	}
	return []mount{{source: device.Name(), target: SharedDir, fstype: "xfs", data: "discard"}}, nil
}

// createPools creates the storage pools that the options have asked for.
func (l *Lab) createPools(ctx context.Context, o Options) error {
	if o.SharedStorage {
		o.Progress("shared storage")
		request := api.StoragePoolRequest{Name: SharedPool, Dir: SharedDir, Shared: true}
		if err := l.createPool(ctx, request); err != nil {
			return err
		}
	}
	if !o.Ceph {
		return nil
	}
	o.Progress("Ceph")
	if err := l.startCeph(ctx); err != nil {
		return err
	}
	return l.createPool(ctx, api.StoragePoolRequest{Name: CephPool, Ceph: cephSource})
}

// createPool tries for a while, because Ceph knows its free space only some seconds after its start.
func (l *Lab) createPool(ctx context.Context, r api.StoragePoolRequest) error {
	first, err := l.Client(l.Hosts()[0])
	if err != nil {
		return err
	}
	defer first.Close()
	ctx, cancel := context.WithTimeout(ctx, formTimeout)
	defer cancel()
	return pollFor(ctx, "failed to create the storage pool "+r.Name, func() error {
		p, err := first.CreateStoragePool(ctx, r)
		if err == nil && len(p.Lacking) > 0 {
			err = errors.New(p.Lacking[0].Error)
		}
		return err
	})
}
