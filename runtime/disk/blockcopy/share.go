package blockcopy

import (
	"encoding/binary"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// NoCOW is the flag FS_NOCOW_FL. Btrfs shares blocks only between files that agree on it.
const NoCOW = 0x00800000

// FileSystem returns runtime.XFS or runtime.Btrfs for a path on one of them, and otherwise "".
func FileSystem(path string) string {
	var st unix.Statfs_t
	if unix.Statfs(path, &st) == nil {
		switch st.Type {
		case unix.XFS_SUPER_MAGIC:
			return runtime.XFS
		case unix.BTRFS_SUPER_MAGIC:
			return runtime.Btrfs
		}
	}
	return ""
}

// Sharing is like FileSystem, but returns "" unless files in the directory can share blocks. XFS can be created without
// that feature. The caller must be allowed to write in dir.
func Sharing(dir string) string {
	kind := FileSystem(dir)
	if kind == "" {
		return ""
	}
	f, err := os.OpenFile(dir, os.O_RDWR|unix.O_TMPFILE, 0o600)
	if err != nil { // the disk is full; both have the feature by default
		return kind
	}
	defer f.Close()
	if errors.Is(unix.IoctlFileClone(int(f.Fd()), int(f.Fd())), unix.EOPNOTSUPP) {
		return ""
	}
	return kind
}

// Occupied returns the bytes that files and directory trees take on their file system. It counts a block that they
// share once, and no block beyond the end of a file on XFS or Btrfs. After an error it has counted the other files.
// For a link to a disk it counts the disk; of a block device, only the blocks that its file system uses.
func Occupied(paths ...string) (bytes int64, err error) { return occupied(paths, false) }

// OccupiedAtRest is Occupied for files that nothing writes to any more. It also counts their latest writes; see Settle.
func OccupiedAtRest(paths ...string) (bytes int64, err error) { return occupied(paths, true) }

// Settle updates the status of a file whose count of blocks may lag. ZFS counts a write only at the end of its
// transaction group, also after fsync. A search for a hole waits for that, and makes writers of the file wait too.
func Settle(path string, st *unix.Stat_t) {
	if st.Mode&unix.S_IFMT != unix.S_IFREG || st.Blocks*512 >= st.Size {
		return
	}
	f, err := os.Open(path)
	if err != nil {
		return
	}
	defer f.Close()
	if _, err := f.Seek(0, unix.SEEK_HOLE); err == nil {
		_ = unix.Fstat(int(f.Fd()), st) // the earlier status stays
	}
}

func occupied(paths []string, atRest bool) (bytes int64, err error) {
	var shared runtime.Extents // of the device
	count := func(path string, e fs.DirEntry, failed error) error {
		var st unix.Stat_t
		if failed == nil {
			failed = unix.Lstat(path, &st)
		}
		if failed == nil && isLink(e) {
			_ = unix.Stat(path, &st) // a disk that cannot be reached counts as the link
		}
		if failed != nil {
			err = errors.Join(err, failed)
			return nil
		}
		if atRest {
			Settle(path, &st)
		}
		own := st.Blocks * 512
		if st.Mode&unix.S_IFMT == unix.S_IFBLK {
			own = usedOn(path)
		}
		if st.Mode&unix.S_IFMT == unix.S_IFREG && FileSystem(path) != "" {
			if exclusive, parts, failed := splitBlocks(path, st.Size); failed == nil {
				own = exclusive
				shared = append(shared, parts...)
			}
		}
		bytes += own
		return nil
	}
	for _, path := range paths {
		_ = filepath.WalkDir(path, count) // count keeps the errors
	}
	return bytes + shared.Merged().Length(), err
}

// isLink reports whether a name is the entry of a disk in a storage pool.
func isLink(e fs.DirEntry) bool {
	return e.Type() == fs.ModeSymlink && filepath.Ext(e.Name()) == runtime.ImageSuffix
}

// usedOn returns the bytes that the ext4 file system on a device had in use when it was last unmounted, or 0.
func usedOn(device string) (bytes int64) {
	const blocks, free, overhead = 1024 + 0x04, 1024 + 0x0c, 1024 + 0x248
	f, err := os.OpenFile(device, os.O_RDONLY|unix.O_DIRECT, 0)
	if err != nil {
		return 0
	}
	defer f.Close()
	_ = withBuffer(alignment, func(b []byte) error {
		if _, err := f.ReadAt(b, 0); err != nil {
			return err
		}
		field := func(offset int) int64 { return int64(binary.LittleEndian.Uint32(b[offset:])) }
		bytes = max(field(blocks)-field(free)-field(overhead), 0) * alignment
		return nil
	})
	return bytes
}

// splitBlocks returns the bytes that only a file has, and where its other blocks lie on the device.
func splitBlocks(path string, size int64) (exclusive int64, shared runtime.Extents, err error) {
	f, err := os.Open(path)
	if err != nil {
		return 0, nil, err
	}
	defer f.Close()
	err = eachExtent(f, func(e fiemapExtent) {
		switch {
		case int64(e.logical) >= size:
		case e.flags&fiemapShared != 0:
			shared = append(shared, runtime.Extent{Start: int64(e.physical), End: int64(e.physical + e.length)})
		default:
			exclusive += int64(e.length)
		}
	})
	return exclusive, shared, err
}

// Origin is the UUID of the file system in a disk image. All copies of an image have the same one, so they probably
// have the same data at most offsets. The zero value stands for a file that is no disk image.
type Origin [16]byte

// OriginOf reads the origin from the superblock (the kernel's Documentation/filesystems/ext4/super.rst).
func OriginOf(image io.ReaderAt) (o Origin) {
	const magicOffset, uuidOffset = 1024 + 0x38, 1024 + 0x68
	_ = withBuffer(alignment, func(b []byte) error { // an image that cannot be read has no origin
		_, err := image.ReadAt(b, 0)
		if err == nil && binary.LittleEndian.Uint16(b[magicOffset:]) == unix.EXT4_SUPER_MAGIC {
			copy(o[:], b[uuidOffset:])
		}
		return err
	})
	return o
}

// Image is a disk image that ImagesBelow has found.
type Image struct {
	Path     string
	Origin   Origin
	Modified time.Time
	Link     bool // to a disk in a storage pool
}

// ImagesBelow lists the disk images in a directory tree, the newest first. It skips files that it cannot read. A
// link to a disk that it cannot read has no origin.
func ImagesBelow(dir string) (images []Image) {
	_ = filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() && !isLink(e) {
			return nil
		}
		info, err := e.Info()
		if err != nil || info.Size() < runtime.MinDisk && !isLink(e) {
			return nil
		}
		image := Image{Path: path, Modified: info.ModTime(), Link: isLink(e)}
		if f, err := os.Open(path); err == nil {
			image.Origin = OriginOf(f)
			if file, err := f.Stat(); err == nil && file.Mode().IsRegular() { // a device has only the time of its link
				image.Modified = file.ModTime()
			}
			f.Close()
		}
		if image.Link || image.Origin != (Origin{}) {
			images = append(images, image)
		}
		return nil
	})
	slices.SortStableFunc(images, func(a, b Image) int { return b.Modified.Compare(a.Modified) })
	return images
}
