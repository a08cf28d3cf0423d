package storage

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	goruntime "runtime"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/pool"
	"github.com/vzcluster/vzcluster/runtime/disk/pool/directory"
)

const (
	mib           = 1 << 20
	blockSize     = 4096
	inodeSize     = 256
	bytesPerInode = 8192    // unless the number of files is limited
	unlimited     = 1 << 40 // bytes in an image without a limit
)

// features is explicit, because the defaults of mkfs.ext4 change with its version and every host must be able to
// mount and check every image.
const features = "none,has_journal,ext_attr,dir_index,filetype,extent,64bit,flex_bg,sparse_super,large_file,huge_file," +
	"dir_nlink,extra_isize,metadata_csum,ea_inode"

// Programs returns the programs that this package runs.
func Programs() []string { return []string{"mkfs.ext4", "resize2fs", "e2fsck", "e2image"} }

func capacity(limit runtime.Space) int64 {
	if limit.Bytes == 0 {
		return unlimited
	}
	return limit.Bytes
}

// journalSize is small because the target of a migration replays the journal during the downtime.
func journalSize(limit runtime.Space) int64 { return min(max(capacity(limit)/128/mib, 4), 32) * mib }

func checkMinimum(limit runtime.Space) error {
	if capacity(limit) < runtime.MinDisk {
		return runtime.UnsupportedError(fmt.Sprintf("a disk needs at least %s; give it a larger size",
			directory.Amount(runtime.MinDisk)))
	}
	return nil
}

// format creates the file system in a file that contains only zeros. The label records the limit of files.
func format(file string, size int64, limit runtime.Space) error {
	inodes := newLayout(limit).options(limit)
	return run("mkfs.ext4", append(inodes, "-q", "-F", "-T", "default", "-O", features+",meta_bg", "-m", "0",
		"-b", strconv.Itoa(blockSize), "-I", strconv.Itoa(inodeSize), "-L", strconv.FormatInt(limit.Files, 10),
		"-J", fmt.Sprintf("size=%d", journalSize(limit)/mib),
		"-E", "lazy_itable_init=1,lazy_journal_init=1,nodiscard,root_owner=0:0",
		file, fmt.Sprint(size/blockSize))...)
}

// mountOptions returns the options of an image. An image that reserves its space must not discard blocks.
func mountOptions(reserved bool) string {
	// Loading all block bitmaps after each mount would take 0.2 s of CPU time for an image without a limit.
	const always = "noinit_itable,no_prefetch_block_bitmaps,errors=remount-ro,"
	if reserved {
		return always + "nodiscard"
	}
	return always + "discard"
}

// enforce keeps a file system that is larger than its limit from allocating the difference. Ext4 cannot shrink while it
// is mounted, but the number of clusters that it withholds from all users can be set.
func enforce(mounted string, limit int64) error {
	var st unix.Statfs_t
	if err := unix.Statfs(mounted, &st); err != nil {
		return &os.PathError{Op: "statfs", Path: mounted, Err: err}
	}
	withheld := min(int64(st.Blocks)/50, 4096) // the kernel's default
	if limit > 0 {
		withheld = max(withheld, int64(st.Blocks)-limit/blockSize)
	}
	setting, err := withheldSetting(mounted)
	if err == nil {
		err = os.WriteFile(setting, strconv.AppendInt(nil, withheld, 10), 0)
	}
	if err != nil {
		return fmt.Errorf("failed to enforce the disk limit: %w", err)
	}
	return nil
}

// withheldSetting returns the file in sysfs with the number of clusters that a mounted file system withholds.
func withheldSetting(mounted string) (string, error) {
	var st unix.Stat_t
	if err := unix.Stat(mounted, &st); err != nil {
		return "", &os.PathError{Op: "stat", Path: mounted, Err: err}
	}
	device, err := os.Readlink(fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(st.Dev), unix.Minor(st.Dev)))
	return filepath.Join("/sys/fs/ext4", filepath.Base(device), "reserved_clusters"), err
}

// WithHeadroom implements runtime.Storage.
func (Images) WithHeadroom(dir string, do func() error) error {
	setting, err := withheldSetting(dir)
	if err != nil {
		return err
	}
	withheld, err := os.ReadFile(setting)
	if err == nil {
		err = os.WriteFile(setting, []byte("0"), 0)
	}
	if err != nil {
		return err
	}
	return errors.Join(do(), os.WriteFile(setting, withheld, 0))
}

// superblock holds the fields that this package needs (the kernel's Documentation/filesystems/ext4/super.rst).
type superblock struct {
	size      int64 // bytes
	layout    layout
	metaBG    bool // the group descriptors are spread over the groups, so growth moves no blocks
	used      runtime.Space
	fileLimit int64
	hasErrors bool

	needsRecovery bool // it is mounted, or its journal has not been replayed
}

// withFirstBlock calls use with the block that holds the superblock.
func withFirstBlock(d *pool.Disk, use func(block []byte) error) error {
	return withAligned(blockSize, func(block []byte) error {
		if _, err := d.ReadAt(block, 0); err != nil {
			return fmt.Errorf("failed to read the file system in %s: %w", d.Name(), err)
		}
		return use(block)
	})
}

// superblock reads the superblock of a disk, and returns the disk's size in bytes too.
func (p place) superblock() (sb superblock, size int64, err error) {
	d, err := p.openDirect()
	if err != nil {
		return sb, 0, err
	}
	defer d.Close()
	sb, err = readSuperblock(d)
	return sb, d.Size, err
}

func readSuperblock(d *pool.Disk) (sb superblock, err error) {
	b := make([]byte, superblockSize)
	err = withFirstBlock(d, func(block []byte) error {
		if !hasRightSum(block) { // it has no spare; see guarded
			block = block[superblockSize:]
		}
		copy(b, block)
		return nil
	})
	if err != nil || !isSuperblock(b) {
		return sb, errors.Join(fmt.Errorf("%s contains no ext4 file system", d.Name()), err)
	}
	u32 := func(offset int) int64 { return int64(binary.LittleEndian.Uint32(b[offset:])) }
	blocks := u32(0x04) | u32(0x150)<<32
	free := u32(0x0c) | u32(0x158)<<32
	overhead := u32(0x248)
	sb = superblock{size: blocks * blockSize, metaBG: b[0x60]&0x10 != 0}
	sb.hasErrors = b[stateOffset]&stateErrors != 0 || !hasRightSum(b)
	sb.needsRecovery = b[0x60]&0x4 != 0
	sb.layout = layout{
		groupSize: u32(0x20) * blockSize, groupInodes: u32(0x28), journal: u32(0x14c), packed: 1 << b[0x174],
	}
	sb.used = runtime.Space{Bytes: max(0, blocks-free-overhead) * blockSize, Files: u32(0) - u32(0x10)}
	sb.fileLimit, _ = strconv.ParseInt(string(bytes.TrimRight(b[0x78:0x88], "\x00")), 10, 64) // another label: no limit
	return sb, nil
}

// repair runs e2fsck on an image that is not mounted and in which errors are recorded.
func (p place) repair() error {
	dev, err := p.pool.Device(p.ID)
	if dev != nil {
		return dev.Close()
	}
	if err != nil {
		return err
	}
	if sb, _, err := p.superblock(); err != nil || !sb.hasErrors {
		return err
	}
	f, err := p.openForPrograms()
	if err != nil {
		return err
	}
	defer f.Close()
	return guarded(f.File, check)
}

// check repairs what e2fsck can repair without asking.
func check(file string) error {
	err := run("e2fsck", "-f", "-p", file)
	if exit := (*exec.ExitError)(nil); errors.As(err, &exit) && exit.ExitCode() == 1 { // errors were corrected
		return nil
	}
	return err
}

func run(program string, args ...string) error {
	cmd := exec.Command(program, args...)
	cmd.Env = append(os.Environ(), "LC_ALL=C")
	// It must not write to an image that the next agent uses.
	cmd.SysProcAttr = &unix.SysProcAttr{Pdeathsig: unix.SIGKILL}
	goruntime.LockOSThread() // the signal is sent when the parent thread ends
	defer goruntime.UnlockOSThread()
	out, err := cmd.CombinedOutput()
	if errors.Is(err, exec.ErrNotFound) {
		return runtime.UnsupportedError(fmt.Sprintf("%s is not installed on this host; run 'vzcluster setup' there",
			program))
	}
	if err != nil {
		return fmt.Errorf("%s: %w: %s", program, err, strings.Join(strings.Fields(string(out)), " "))
	}
	return nil
}
