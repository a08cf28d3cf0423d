//go:build linux

package template

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/disk/loop"
	"github.com/vzcluster/vzcluster/runtime/files/fstree"
	"github.com/vzcluster/vzcluster/runtime/rootfs/idmap"
)

// A template is kept as a read-only ext4 image. Every host builds the image from the same archive and gets the same
// inode numbers, because mkfs.ext4 numbers the files in the order of their names. The UUID of the image is a hash of
// those numbers. If another version of mkfs.ext4 ever numbered them differently, overlayfs and the preflight of a
// migration would therefore see another file system.

const (
	// The image has no journal because it is never written, and no checksums because those depend on the UUID.
	packFeatures = "none,ext_attr,dir_index,filetype,extent,64bit,flex_bg,sparse_super,large_file,huge_file,dir_nlink,extra_isize"
	// hashSeed fixes the order of directory entries, and with it the offsets in open directories.
	hashSeed  = "767a636c-7573-4465-b274-656d706c6174"
	blockSize = 4096
)

// Fields of the superblock (the kernel's Documentation/filesystems/ext4/super.rst).
const (
	uuidOffset     = 1024 + 0x68
	incompatOffset = 1024 + 0x60
	eaInode        = 0x400 // the feature that stores large extended attributes in inodes of their own
)

// packerBase starts the range of host ids with which mkfs.ext4 runs. Containers get theirs from 1048576 up.
const packerBase = 1<<20 - 2*runtime.UIDs

// pack replaces the unpacked tree in a template's directory with an image.
func pack(ctx context.Context, templateDir string, large *spool) error {
	// The tree becomes a directory of the image, so that containers do not see lost+found.
	source := filepath.Join(templateDir, "source")
	image := filepath.Join(templateDir, imageFile)
	if err := os.Mkdir(source, 0o700); err != nil {
		return err
	}
	if err := os.Rename(filepath.Join(templateDir, treeDir), filepath.Join(source, treeDir)); err != nil {
		return err
	}
	if err := format(ctx, source, image, large); err != nil {
		return fmt.Errorf("failed to build the image: %w", err)
	}
	uuid, err := verify(source, image)
	if err != nil {
		return fmt.Errorf("failed to verify the image: %w", err)
	}
	if err := editSuperblock(image, uuid, !large.empty()); err != nil {
		return err
	}
	if err := addSpooled(source, image, large); err != nil {
		return err
	}
	if err := os.RemoveAll(source); err != nil {
		return err
	}
	return os.Mkdir(filepath.Join(templateDir, mountDir), 0o700)
}

// editSuperblock sets the UUID. Large attributes become possible only now, because their checksums depend on it.
func editSuperblock(image string, uuid []byte, largeXattrs bool) error {
	f, err := os.OpenFile(image, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	features := make([]byte, 4)
	if err = loop.Lock(f); err == nil {
		_, err = f.WriteAt(uuid, uuidOffset)
	}
	if err == nil && largeXattrs {
		if _, err = f.ReadAt(features, incompatOffset); err == nil {
			binary.LittleEndian.PutUint32(features, binary.LittleEndian.Uint32(features)|eaInode)
			_, err = f.WriteAt(features, incompatOffset)
		}
	}
	return errors.Join(err, f.Close())
}

// addSpooled gives the files in an image the attributes that their sources have in the spool.
func addSpooled(source, image string, large *spool) error {
	if large.empty() {
		return nil
	}
	return walkImage(source, image, func(root *os.File, name, path string) error {
		x, err := large.get(path)
		if err != nil || x == nil {
			return err
		}
		e, err := fstree.Confined{Dir: root, Resolve: fstree.OneMount}.Lookup(name)
		if err == nil {
			err = errors.Join(e.SetXattrs(x), e.Close())
		}
		if err != nil {
			return fmt.Errorf("entry %q: %w", path[len(filepath.Join(source, treeDir)):], err)
		}
		return nil
	})
}

// format creates a sparse image with the contents of a directory. Its size is generous and costs no space.
func format(ctx context.Context, source, image string, large *spool) error {
	files := large.values
	bytes := large.bytes + large.values*blockSize
	err := filepath.WalkDir(source, func(path string, _ fs.DirEntry, err error) error {
		var st unix.Stat_t
		if err == nil {
			err = unix.Lstat(path, &st)
		}
		blockcopy.Settle(path, &st)
		// The host's file system may compress, so a file counts with its size, up to a bound for sparse files.
		files = files + 1
		bytes = bytes + max(st.Blocks*512, min(st.Size, st.Blocks*512*64)) + 3*blockSize
		return err
	})
	if err != nil {
		return err
	}
	f, err := os.OpenFile(image, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := f.Truncate((bytes + bytes/8 + (64 << 20)) / blockSize * blockSize); err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, "mkfs.ext4", "-q", "-F", "-T", "default", "-O", packFeatures, "-m", "0",
		"-I", "256",
		"-b", strconv.Itoa(blockSize), "-N", strconv.FormatInt(files+files/8+1024, 10), "-d", packerSource,
		"-E", "lazy_itable_init=1,nodiscard,root_owner=0:0,hash_seed="+hashSeed, packerImage)
	if out, err := runUnprivileged(cmd, source, f); errors.Is(err, exec.ErrNotFound) {
		return errors.New("mkfs.ext4 is not installed; run 'vzcluster setup'")
	} else if err != nil {
		return fmt.Errorf("mkfs.ext4: %w: %s", err, strings.Join(strings.Fields(string(out)), " "))
	}
	return nil
}

// The paths at which a program of runUnprivileged finds its files.
const packerSource, packerImage = "/proc/self/fd/3", "/proc/self/fd/4"

// runUnprivileged runs a program that reads an untrusted tree and writes an image, and returns its output. The program
// has its own user namespace, no network, and a user that owns nothing but the image. It sees the tree through a
// read-only idmapped mount. Its only capability lets it read files of its own range of ids, which only that mount has.
func runUnprivileged(cmd *exec.Cmd, source string, image *os.File) ([]byte, error) {
	const user = runtime.UIDs // the first id that no file of a template has
	tree, err := idmap.Open(source, packerBase,
		unix.MOUNT_ATTR_RDONLY|unix.MOUNT_ATTR_NODEV|unix.MOUNT_ATTR_NOSUID|unix.MOUNT_ATTR_NOEXEC)
	if err != nil {
		return nil, err
	}
	defer tree.Close()
	if err := image.Chown(packerBase+user, packerBase+user); err != nil {
		return nil, err
	}
	ids := []syscall.SysProcIDMap{{ContainerID: 0, HostID: packerBase, Size: user + 1}}
	cmd.SysProcAttr = &unix.SysProcAttr{
		// The end of a PID namespace kills whatever the program has started.
		Cloneflags:  unix.CLONE_NEWUSER | unix.CLONE_NEWNET | unix.CLONE_NEWIPC | unix.CLONE_NEWPID,
		UidMappings: ids, GidMappings: ids, GidMappingsEnableSetgroups: true,
		Credential: &syscall.Credential{Uid: user, Gid: user}, AmbientCaps: []uintptr{unix.CAP_DAC_READ_SEARCH},
	}
	cmd.Dir = "/"
	cmd.ExtraFiles = []*os.File{tree, image}
	cmd.Env = []string{"LC_ALL=C"} // the order of names must not depend on the locale
	out, err := cmd.CombinedOutput()
	return out, errors.Join(err, image.Chown(os.Geteuid(), os.Getegid()))
}

// walkImage mounts an image, and calls visit for each file of its source with the file's name in the image.
func walkImage(source, image string, visit func(root *os.File, name, path string) error) error {
	dev, err := loop.Attach(image, loop.Options{})
	if err != nil {
		return err
	}
	defer dev.Close()
	root, err := loop.OpenRoot(dev, "noinit_itable")
	if err != nil {
		return err
	}
	defer root.Close()
	err = filepath.WalkDir(filepath.Join(source, treeDir), func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return visit(root, strings.TrimPrefix(path, source+"/"), path)
	})
	return errors.Join(err, unix.Syncfs(int(root.Fd())))
}

// verify compares the type, owner and size of each file in the image with its source, and returns a hash of the names
// and file handles. It also corrects modification times: mkfs.ext4 1.47.0 drops their nanoseconds and wraps in 2038.
func verify(source, image string) ([]byte, error) {
	hash := sha256.New()
	err := walkImage(source, image, func(root *os.File, name, path string) error {
		top := int(root.Fd())
		var want, got unix.Stat_t
		handle, _, err := unix.NameToHandleAt(top, name, 0)
		if err == nil {
			err = unix.Lstat(path, &want)
		}
		if err == nil {
			err = unix.Fstatat(top, name, &got, unix.AT_SYMLINK_NOFOLLOW)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		sameSize := got.Size == want.Size || want.Mode&unix.S_IFMT == unix.S_IFDIR
		sameKind := got.Mode == want.Mode && got.Rdev == want.Rdev
		sameOwner := got.Uid == want.Uid && got.Gid == want.Gid
		if !sameKind || !sameOwner || !sameSize {
			return fmt.Errorf("mkfs.ext4 did not copy %s exactly", name)
		}
		fmt.Fprintf(hash, "%q %x\n", name, handle.Bytes())
		if got.Mtim == want.Mtim {
			return nil
		}
		return unix.UtimesNanoAt(top, name, []unix.Timespec{want.Mtim, want.Mtim}, unix.AT_SYMLINK_NOFOLLOW)
	})
	return hash.Sum(nil)[:16], err
}

// mountImage mounts a template's image on its mount point.
func mountImage(templateDir string) error {
	dev, err := loop.Attach(filepath.Join(templateDir, imageFile), loop.Options{ReadOnly: true})
	if err != nil {
		return err
	}
	defer dev.Close()
	const flags = unix.MS_RDONLY | unix.MS_NODEV | unix.MS_NOSUID
	if err := unix.Mount(dev.Name(), filepath.Join(templateDir, mountDir), "ext4", flags, ""); err != nil {
		return fmt.Errorf("mount %s: %w", filepath.Join(templateDir, imageFile), err)
	}
	return nil
}
