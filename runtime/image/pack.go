//go:build linux

package image

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/loop"
)

// A template is kept as a read-only ext4 image. Every host builds the image from the same archive and gets the same
// inode numbers, because mkfs.ext4 numbers the files in the order of their names. The UUID of the image is a hash of
// those numbers. If another version of mkfs.ext4 ever numbered them differently, overlayfs and the preflight of a
// migration would therefore see another file system.

const (
	// The image has no journal because it is never written, and no checksums because those depend on the UUID.
	packFeatures = "none,ext_attr,dir_index,filetype,extent,64bit,flex_bg,sparse_super,large_file,huge_file,dir_nlink,extra_isize"
	// hashSeed fixes the order of directory entries, and with it the offsets in open directories.
	hashSeed   = "767a636c-7573-4465-b274-656d706c6174"
	uuidOffset = 1024 + 0x68
	blockSize  = 4096
)

// pack replaces the unpacked tree in a template's directory with an image.
func pack(ctx context.Context, templateDir string) error {
	// The tree becomes a directory of the image, so that containers do not see lost+found.
	source, image := filepath.Join(templateDir, "source"), filepath.Join(templateDir, imageFile)
	if err := os.Mkdir(source, 0o700); err != nil {
		return err
	}
	if err := os.Rename(filepath.Join(templateDir, treeDir), filepath.Join(source, treeDir)); err != nil {
		return err
	}
	if err := format(ctx, source, image); err != nil {
		return fmt.Errorf("failed to build the image: %w", err)
	}
	uuid, err := verify(source, image)
	if err != nil {
		return fmt.Errorf("failed to verify the image: %w", err)
	}
	f, err := os.OpenFile(image, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	if err = loop.Lock(f); err == nil {
		_, err = f.WriteAt(uuid, uuidOffset)
	}
	return errors.Join(err, f.Close(), os.RemoveAll(source), os.Mkdir(filepath.Join(templateDir, mountDir), 0o700))
}

// format creates a sparse image with the contents of a directory. Its size is generous and costs no space.
func format(ctx context.Context, source, image string) error {
	var files, bytes int64
	err := filepath.WalkDir(source, func(path string, _ fs.DirEntry, err error) error {
		var st unix.Stat_t
		if err == nil {
			err = unix.Lstat(path, &st)
		}
		// The host's file system may compress, so a file counts with its size, up to a bound for sparse files.
		files, bytes = files+1, bytes+max(st.Blocks*512, min(st.Size, st.Blocks*512*64))+3*blockSize
		return err
	})
	if err != nil {
		return err
	}
	f, err := os.OpenFile(image, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	if err := errors.Join(f.Truncate((bytes+bytes/8+(64<<20))/blockSize*blockSize), f.Close()); err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, "mkfs.ext4", "-q", "-F", "-T", "default", "-O", packFeatures, "-m", "0", "-I", "256",
		"-b", strconv.Itoa(blockSize), "-N", strconv.FormatInt(files+files/8+1024, 10), "-d", source,
		"-E", "lazy_itable_init=1,nodiscard,root_owner=0:0,hash_seed="+hashSeed, image)
	cmd.Env = append(os.Environ(), "LC_ALL=C") // the order of names must not depend on the locale
	if out, err := cmd.CombinedOutput(); errors.Is(err, exec.ErrNotFound) {
		return errors.New("mkfs.ext4 is not installed; run 'vzcluster setup'")
	} else if err != nil {
		return fmt.Errorf("mkfs.ext4: %w: %s", err, strings.Join(strings.Fields(string(out)), " "))
	}
	return nil
}

// verify compares the type, owner and size of each file in the image with its source, and returns a hash of the names
// and file handles. It also corrects modification times: mkfs.ext4 1.47.0 drops their nanoseconds and wraps in 2038.
func verify(source, image string) ([]byte, error) {
	dev, err := loop.Attach(image, loop.Options{})
	if err != nil {
		return nil, err
	}
	defer dev.Close()
	root, err := loop.OpenRoot(dev, "noinit_itable")
	if err != nil {
		return nil, err
	}
	defer root.Close()
	top, hash := int(root.Fd()), sha256.New()
	err = filepath.WalkDir(filepath.Join(source, treeDir), func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		name := strings.TrimPrefix(path, source+"/")
		var want, got unix.Stat_t
		handle, _, err := unix.NameToHandleAt(top, name, 0)
		if err := errors.Join(err, unix.Lstat(path, &want), unix.Fstatat(top, name, &got, unix.AT_SYMLINK_NOFOLLOW)); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		sameSize := got.Size == want.Size || want.Mode&unix.S_IFMT == unix.S_IFDIR
		if got.Mode != want.Mode || got.Uid != want.Uid || got.Gid != want.Gid || got.Rdev != want.Rdev || !sameSize {
			return fmt.Errorf("mkfs.ext4 did not copy %s exactly", name)
		}
		fmt.Fprintf(hash, "%q %x\n", name, handle.Bytes())
		if got.Mtim == want.Mtim {
			return nil
		}
		return unix.UtimesNanoAt(top, name, []unix.Timespec{want.Mtim, want.Mtim}, unix.AT_SYMLINK_NOFOLLOW)
	})
	return hash.Sum(nil)[:16], errors.Join(err, unix.Syncfs(top))
}

// mountImage mounts a template's image on its mount point.
func mountImage(templateDir string) error {
	dev, err := loop.Attach(filepath.Join(templateDir, imageFile), loop.Options{ReadOnly: true})
	if err != nil {
		return err
	}
	defer dev.Close()
	if err := unix.Mount(dev.Name(), filepath.Join(templateDir, mountDir), "ext4", unix.MS_RDONLY, ""); err != nil {
		return fmt.Errorf("mount %s: %w", filepath.Join(templateDir, imageFile), err)
	}
	return nil
}
