package access

import (
	"archive/tar"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/files/fstree"
)

// Types of file systems that package unix does not name.
const (
	configfsMagic  = 0x62656570
	fusectlMagic   = 0x65735543
	mqueueMagic    = 0x19800202
	rpcPipefsMagic = 0x67596969
)

// kernelFiles recognizes the file systems that show the kernel's state instead of storing files. It remembers the
// answer for each device.
type kernelFiles map[uint64]bool

// has reports whether e is on such a file system. Ask for a directory before its entries.
func (k kernelFiles) has(e *fstree.Entry) bool {
	if answer, known := k[e.Dev]; known {
		return answer
	}
	switch e.FileSystem() {
	case unix.PROC_SUPER_MAGIC, unix.SYSFS_MAGIC, unix.DEVPTS_SUPER_MAGIC, unix.CGROUP_SUPER_MAGIC,
		unix.CGROUP2_SUPER_MAGIC, unix.NSFS_MAGIC, unix.BPF_FS_MAGIC, unix.BINFMTFS_MAGIC, unix.AUTOFS_SUPER_MAGIC,
		unix.DEBUGFS_MAGIC, unix.TRACEFS_MAGIC, unix.SECURITYFS_MAGIC, unix.SELINUX_MAGIC, unix.PSTOREFS_MAGIC,
		unix.EFIVARFS_MAGIC, configfsMagic, fusectlMagic, mqueueMagic, rpcPipefsMagic:
		k[e.Dev] = true
	case unix.FUSE_SUPER_MAGIC: // the host mounts single files, such as meminfo; a directory holds the user's files
		k[e.Dev] = e.Type() != tar.TypeDir
	default:
		k[e.Dev] = false
	}
	return k[e.Dev]
}
