package changes

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blocktrace"
	"github.com/vzcluster/vzcluster/runtime/sys/kernel"
)

// These begin the keys of logical volumes, and of other block devices.
const (
	devicePrefix  = "device-"
	mappingPrefix = "mapping-"
)

// identity is what the kernel knows about an image at one time.
type identity struct {
	key  string // stays the same when the image is written or renamed, and after a reboot
	seal runtime.Seal
	size int64 // bytes
	// uncounted marks a block device that has not counted its writes until now.
	uncounted bool
	// attachment is that of a writable block device.
	attachment string
}

// SealOf returns the current seal of a regular file or a logical volume. Unlike the seals of a Store, it also changes
// when the path leads to another one. It returns the zero seal after an error.
func SealOf(path string) runtime.Seal {
	image, err := os.Open(path)
	if err != nil {
		return runtime.Seal{}
	}
	defer image.Close()
	id, err := identify(image)
	if err != nil {
		return runtime.Seal{}
	}
	id.seal.Stamp = id.key + " " + id.seal.Stamp
	return id.seal
}

// identify describes an open regular file or block device.
func identify(image *os.File) (identity, error) {
	var st unix.Statx_t
	err := unix.Statx(int(image.Fd()), "", unix.AT_EMPTY_PATH, unix.STATX_BASIC_STATS|unix.STATX_BTIME, &st)
	if err != nil {
		return identity{}, os.NewSyscallError("statx", err)
	}
	if st.Mode&unix.S_IFMT == unix.S_IFBLK {
		return identifyDevice(unix.Mkdev(st.Rdev_major, st.Rdev_minor))
	}
	var host unix.Statfs_t
	if err := unix.Fstatfs(int(image.Fd()), &host); err != nil {
		return identity{}, os.NewSyscallError("statfs", err)
	}
	// No program can set the time of the last status change, unlike that of the last modification.
	seal := runtime.Seal{Stamp: fmt.Sprint(st.Size, st.Mtime, st.Ctime), Boot: kernel.BootID()}
	seal.Mount = mountOf(unix.Mkdev(st.Dev_major, st.Dev_minor))
	fileSystem := fmt.Sprint(host.Fsid)
	if host.Fsid == (unix.Fsid{}) { // as on NFS
		fileSystem = fmt.Sprint(seal.Boot, st.Dev_major, st.Dev_minor)
	}
	return identity{key: digest(fileSystem, " ", st.Ino, st.Btime), seal: seal, size: int64(st.Size)}, nil
}

// mountOf names one mounting of the ext4 or XFS on a device, by the inode that it gets in sysfs. A mount ID would also
// differ between mount namespaces. The result is "" for other file systems.
func mountOf(device uint64) string {
	node := nodeOf(device)
	if node == "" {
		return ""
	}
	for _, kind := range []string{"ext4", "xfs"} {
		var st unix.Stat_t
		if unix.Stat(filepath.Join("/sys/fs", kind, filepath.Base(node)), &st) == nil {
			return fmt.Sprint(st.Ino)
		}
	}
	return ""
}

// identifyDevice uses the I/O counters, because a device has no times. They begin again at a reboot, which only a
// read-only device outlasts with the same stamp.
func identifyDevice(device uint64) (id identity, err error) {
	if uuid := attribute(device, "dm/uuid"); uuid != "" {
		id.key = devicePrefix + digest(uuid)
	} else if attribute(device, "diskseq") != "" { // such as a mapping of RBD, which ends with this boot
		id.key = mappingPrefix + digest(attachment(device))
	} else {
		return id, errors.New("the block device has no identity")
	}
	if _, err := fmt.Sscan(attribute(device, "size"), &id.size); err != nil {
		return id, err
	}
	id.size *= blocktrace.SectorSize
	// The device mapper of older kernels begins with the counters switched off.
	if id.uncounted = attribute(device, "queue/iostats") != "1"; id.uncounted {
		if err := blocktrace.EnableCounters(device); err != nil {
			return id, err
		}
	}
	const written, discarded = 6, 13
	counters := strings.Fields(attribute(device, "stat"))
	if len(counters) <= discarded {
		return id, errors.New("the block device has no I/O counters")
	}
	writes := fmt.Sprintln(attachment(device), counters[written], counters[discarded])
	id.seal = runtime.Seal{Stamp: fmt.Sprintln(id.size, writes), Boot: kernel.BootID()}
	if attribute(device, "ro") == "1" {
		id.seal.Stamp = fmt.Sprint("read-only ", id.size)
		id.seal.Mount = writes // somebody may make it writable for a while
		return id, nil
	}
	id.attachment = attachment(device)
	return id, nil
}

func digest(parts ...any) string {
	sum := sha256.Sum256(fmt.Append(nil, parts...))
	return fmt.Sprintf("%x", sum[:16])
}

// attribute reads a file in the sysfs directory of a block device. It returns "" for a missing one.
func attribute(device uint64, name string) string {
	text, _ := os.ReadFile(blocktrace.Sysfs(device) + name)
	return strings.TrimSpace(string(text))
}

// attachment changes whenever a device gets other contents, as when a loop device is attached again.
func attachment(device uint64) string { return kernel.BootID() + "/" + attribute(device, "diskseq") }

// numberOf returns the device number of an open block device.
func numberOf(device *os.File) uint64 {
	var st unix.Stat_t
	_ = unix.Fstat(int(device.Fd()), &st) // cannot fail on an open device
	return st.Rdev
}

// nodeOf returns the path of a block device, or "" if it does not exist.
func nodeOf(device uint64) string {
	target, err := os.Readlink(filepath.Clean(blocktrace.Sysfs(device)))
	if err != nil {
		return ""
	}
	return "/dev/" + filepath.Base(target)
}

// imageOf returns the path of the image that a device shows: the file of a loop device, or the one device below it.
func imageOf(device uint64) string {
	if file := attribute(device, "loop/backing_file"); file != "" {
		return file
	}
	if below, _ := os.ReadDir(blocktrace.Sysfs(device) + "slaves"); len(below) == 1 {
		return "/dev/" + below[0].Name()
	}
	return ""
}

// isMounted reports whether a file system may still write to a device.
func isMounted(device uint64) bool {
	node := nodeOf(device)
	if _, err := os.Stat("/sys/fs/ext4/" + filepath.Base(node)); !errors.Is(err, fs.ErrNotExist) {
		return true
	}
	// An unmount removes that directory before its last writes, and gives up its claim on the device after them.
	claim, err := os.OpenFile(node, os.O_RDONLY|unix.O_EXCL, 0)
	if err != nil {
		return true
	}
	claim.Close()
	return false
}
