package storage

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/loop"
	"github.com/vzcluster/vzcluster/runtime/disk/pool/directory"
	"github.com/vzcluster/vzcluster/runtime/files/fstree"
)

// e2fsck, e2image and resize2fs together take about 25 s for each TiB, even without files. In that time, cp copies at
// least one file for each bytesPerCopiedFile.
const (
	smallestCopiedByFiles = 64 << 30 // bytes
	bytesPerCopiedFile    = 32 * mib
)

// onCopy replaces the image with a resized copy, and returns the size of that in bytes. Files get other inode numbers.
func (r resize) onCopy() (int64, error) {
	maxFiles := r.sb.size / bytesPerCopiedFile
	isMostlyEmpty := r.sb.size >= smallestCopiedByFiles && r.sb.used.Files < maxFiles
	isClean := !r.sb.hasErrors && !r.sb.needsRecovery
	if isMostlyEmpty && isClean && r.disk.isFile() {
		source, err := openPlainFiles(r.disk, maxFiles)
		if err == nil {
			defer source.Close()
			return newLayout(r.limit).size(r.limit), r.copyFiles(source)
		}
		r.log().Info("shrinking a disk by blocks, which takes longer", "image", r.image, "reason", err)
	}
	return r.to, r.copyBlocks()
}

// openPlainFiles opens the root of an unused image, if cp can copy all of its files without a loss. Its device is
// read-only, so that nobody can mount the image for writing until the root is closed.
func openPlainFiles(p place, maxNames int64) (*os.File, error) {
	dev, err := loop.Attach(p.path(), loop.Options{ReadOnly: true})
	if err != nil {
		return nil, err
	}
	defer dev.Close()
	root, err := loop.OpenRoot(dev, "ro,no_prefetch_block_bitmaps")
	if err != nil {
		return nil, err
	}
	var names int64
	err = filepath.WalkDir(pathOf(root)+"/", func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if names++; names > maxNames {
			return errors.New("its files have many hard links")
		}
		return checkPlain(path, e)
	})
	if err != nil {
		return nil, errors.Join(err, root.Close())
	}
	return root, nil
}

// checkPlain fails for a file with a flag of chattr or a very long path, and for a directory that is too large to be
// listed in memory.
func checkPlain(path string, e fs.DirEntry) error {
	const setByKernel = 0x80000 | 0x1000 // FS_EXTENT_FL and FS_INDEX_FL
	if len(path) > unix.PathMax/2 {
		return unix.ENAMETOOLONG
	}
	info, err := e.Info()
	if err != nil {
		return err
	}
	if e.IsDir() && info.Size() > mib/4 {
		return fmt.Errorf("the directory %q is large", e.Name())
	}
	if !e.IsDir() && !e.Type().IsRegular() {
		return nil
	}
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	flags, err := unix.IoctlGetUint32(int(f.Fd()), unix.FS_IOC_GETFLAGS)
	if err == nil && flags&^setByKernel != 0 {
		return fmt.Errorf("the file %q has the flags %#x", e.Name(), flags)
	}
	return err
}

// copyFiles replaces the image with a new one that has the files below source.
func (r resize) copyFiles(source *os.File) error {
	if err := r.checkCopyFits(); err != nil {
		return err
	}
	return r.replace(r.image, func(p place) error {
		if p.Pool != runtime.LocalPool {
			defer source.Close() // the pool waits for that before it deletes the disk
		}
		if err := p.createEmpty(r.limit, false); err != nil {
			return err
		}
		return p.whileMounted(func(root string) error {
			// Naming xattr makes cp fail, and not only warn, if it cannot copy an attribute.
			cp := func() error { return run("cp", "--archive", "--preserve=xattr", pathOf(source)+"/.", root+"/") }
			if err := r.WithHeadroom(root, cp); err != nil {
				return err
			}
			return forgetInodeNumbers(root)
		})
	})
}

// checkCopyFits fails if the files exceed the new limit, or if the storage pool cannot hold them twice.
func (r resize) checkCopyFits() error {
	if err := r.checkUse(); err != nil {
		return err
	}
	// A block that moves takes space in both places.
	return r.disk.needSpace(2*r.sb.used.Bytes + r.sb.layout.journal + directory.MinFree)
}

// copyBlocks resizes a copy of the blocks in use, because resize2fs damages the file system if it is interrupted while
// it moves blocks. The copy reserves nothing until it has replaced the image.
func (r resize) copyBlocks() error {
	old, err := r.disk.openForPrograms()
	if err != nil {
		return err
	}
	defer old.Close()
	if err := guarded(old.File, check); err != nil {
		return err
	}
	if r.sb, _, err = r.disk.superblock(); err != nil { // the counts are current now
		return err
	}
	if err := r.checkCopyFits(); err != nil {
		return err
	}
	return r.replace(r.image, func(p place) error {
		if p.Pool != runtime.LocalPool {
			defer old.Close() // the pool waits for that before it deletes the disk
		}
		if err := p.pool.Create(context.Background(), p.ID, max(r.from, r.to), false); err != nil {
			return err
		}
		if err := run("e2image", "-ra", r.disk.path(), p.path()); err != nil {
			return err
		}
		// resize2fs cannot use the space that it frees, and the first groups hold the inode tables of many others. A
		// first step frees most of them. Without -f, it refuses sizes below an estimate that includes them.
		steps := []int64{r.to}
		tables := r.sb.layout.packed * r.sb.layout.overhead()
		if first := r.sb.layout.size(runtime.Space{Bytes: capacity(r.limit) + tables}); first < r.sb.size {
			steps = []int64{first, r.to}
		}
		for _, size := range steps {
			if err := run("resize2fs", "-f", p.path(), fmt.Sprintf("%dK", size>>10)); err != nil {
				return err
			}
		}
		if err := p.resize(r.to, false); err != nil {
			return err
		}
		if err := check(p.path()); err != nil {
			return err
		}
		return p.whileMounted(forgetInodeNumbers)
	})
}

// forgetInodeNumbers repairs the overlay of a layer whose inodes have moved. A volume has no such directory. That must
// precede the replacement of the image, because the first mount of the overlay makes the damage permanent.
func forgetInodeNumbers(root string) error {
	return fstree.DropUpperHandles(filepath.Join(root, runtime.LayerWork))
}

// whileMounted calls use with the root of a disk that has no entry yet. It returns when the disk is synced and unused.
func (p place) whileMounted(use func(root string) error) error {
	dev, err := p.pool.Attach(context.Background(), p.ID, 0)
	if err != nil {
		return err
	}
	root, err := loop.OpenRoot(dev, mountOptions(true))
	dev.Close()
	if err != nil {
		return err
	}
	err = use(pathOf(root))
	if err == nil {
		err = unix.Syncfs(int(root.Fd()))
	}
	if err := errors.Join(err, root.Close()); err != nil {
		return err
	}
	d, err := p.open(true) // waits for the end of the mount
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// pathOf returns a path of an open file that other programs can use too.
func pathOf(f *os.File) string { return fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), f.Fd()) }
