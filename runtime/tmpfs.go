package runtime

import (
	"context"
	"io"
	"os"
	"slices"
)

// TmpfsCopier copies the files in the tmpfs and ramfs mounts of a running container to another host, in rounds. A Dump
// to the same images directory then saves only what has changed since.
type TmpfsCopier interface {
	// SendTmpfs writes the next round of the container whose init is pid. No Dump may follow an error.
	SendTmpfs(ctx context.Context, ct Checkpoint, pid int, images string, w io.Writer) (TmpfsRound, error)
	// SaveTmpfs is SendTmpfs for a checkpoint that stays on this host. It adds the round to that checkpoint.
	SaveTmpfs(ctx context.Context, ct Checkpoint, pid int, images string) (TmpfsRound, error)
	// ReceiveTmpfs adds a round to a checkpoint, and creates its files for the Restore. They count against the memory
	// limit of the container's cgroup, which must exist.
	ReceiveTmpfs(ct Checkpoint, images string, r io.Reader) error
	// ReleaseTmpfs frees what the rounds hold, if no Dump or Restore has taken it over. It is idempotent, and a part of
	// WaitForCRIU.
	ReleaseTmpfs(images string)
	// TmpfsMinors returns the minor device numbers that a restore of a checkpoint uses again if they are free.
	TmpfsMinors(images string) []uint32
}

// TmpfsRound is the result of a round. Sizes are in bytes.
type TmpfsRound struct {
	Sent int64
	Left int64 // what only a dump can copy, such as deleted files that are still open
}

// MaxTmpfsInode is the highest inode number that a restore keeps. A tmpfs counts its inodes, so a restore reaches a
// number by creating and deleting files, at a few microseconds each.
const MaxTmpfsInode = 1 << 23

// TmpfsFile is a regular file in a tmpfs that a process has open or mapped. The process may rely on its identity, as
// "tail -F" does.
type TmpfsFile struct {
	Path  string // as the process sees it
	Mount string // see Database.Mount
	Minor uint32
	Inode uint64
}

// HasReservedDevice reports whether the file's tmpfs has got its device number from TmpfsDevices.Lend.
func (f TmpfsFile) HasReservedDevice() bool {
	return slices.Contains([]string{"/run", "/run/lock", "/dev/shm"}, f.Mount)
}

// Problem says why the file blocks a checkpoint, with the process as "it". It returns "" if the file does not.
func (f TmpfsFile) Problem() string {
	if f.Inode <= MaxTmpfsInode || !f.HasReservedDevice() {
		return ""
	}
	return "it uses " + f.Path + ", whose inode number is too high to be restored in a tmpfs"
}

// IsNumberedTmpfs reports whether a restore asks for the device number of a mount. Each reservation takes resources of
// the host, so only the usual directories have one.
func IsNumberedTmpfs(fsType, mountPoint string) bool {
	return fsType == "tmpfs" && slices.Contains([]string{"/run", "/run/lock", "/dev/shm", "/tmp"}, mountPoint)
}

// TmpfsDevices provides the device numbers of one container's tmpfs file systems.
type TmpfsDevices interface {
	// Lend frees numbers that the other hosts reserve, for the mounts of a boot, until end is called.
	Lend() (end func())
	// Pin takes over a file of a tmpfs, and closes it when the root is unmounted and the number can be reserved.
	Pin(tmpfs *os.File)
	// Claim calls create, which must create one superblock, so that it gets a minor number. It reports whether a
	// further attempt is worthwhile if the superblock has another number.
	Claim(minor uint32, create func() error) (retry bool, err error)
}
