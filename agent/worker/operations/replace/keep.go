package replace

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/files/fstree"
	"github.com/vzcluster/vzcluster/runtime/files/tarfile"
	"github.com/vzcluster/vzcluster/runtime/rootfs/idmap"
	"github.com/vzcluster/vzcluster/runtime/rootfs/nested"
)

// keeper copies paths from the upper directory of a container into that of its next layer.
//
// A directory of the template that was renamed only refers to its files, which the next template may not have. It is
// therefore copied in full from the container's root.
type keeper struct {
	old, fresh string                 // the upper directories
	root       func() (string, error) // mounts the container's root, which has the host's ids
	base       uint32                 // of those ids

	mapped  *os.File    // fresh with the same ids, once it is needed
	parents [][2]string // each directory above a kept path, and its copy
}

var errNoSuchPath = errors.New("the container's root has no such path; correct or omit it (volumes are always kept)")

// keep copies a file or directory, with the data of nested containers that is mounted in it.
func (k *keeper) keep(ctx context.Context, name string) error {
	for _, d := range nested.Shown(nestedIn(k.old), k.old) {
		if rest, inside := strings.CutPrefix("/"+name, d.Path()+"/"); inside {
			if err := k.keepNested(ctx, path.Join(string(d), rest)); err != nil {
				return err
			}
			return k.keepInOverlay(ctx, d.Path()[1:])
		}
		if strings.HasPrefix(d.Path()+"/", "/"+name+"/") {
			if err := k.keepNested(ctx, string(d)); err != nil {
				return err
			}
		}
	}
	return k.keepInOverlay(ctx, name)
}

// nestedIn returns nested.Top of the layer that has an upper directory.
func nestedIn(upper string) string { return filepath.Join(filepath.Dir(upper), nested.Top) }

// keepNested copies a name below nested.Top.
func (k *keeper) keepNested(ctx context.Context, name string) error {
	from := nestedIn(k.old)
	to := nestedIn(k.fresh)
	parents, found, err := lookup(from, name)
	if err != nil || !found {
		return cmp.Or(err, errNoSuchPath)
	}
	if err := os.MkdirAll(filepath.Join(to, path.Dir(name)), 0o700); err != nil {
		return err
	}
	for _, dir := range append(parents, ".") {
		k.parents = append(k.parents, [2]string{filepath.Join(from, dir), filepath.Join(to, dir)})
	}
	return copyFiles(ctx, filepath.Join(from, name), filepath.Join(to, name))
}

// keepInOverlay copies a name of the overlay. It accepts one that is missing from the layer only if the container has
// it from its template. A misspelled path, or one through a link of the template, would otherwise keep nothing without
// an error.
func (k *keeper) keepInOverlay(ctx context.Context, name string) error {
	parents, found, err := lookup(k.old, name)
	if err != nil {
		return err
	}
	from := k.old
	to := k.fresh
	renamed := slices.ContainsFunc(parents, func(dir string) bool { return wasRenamed(filepath.Join(k.old, dir)) })
	if renamed || !found {
		if from, err = k.root(); err == nil {
			parents, found, err = lookup(from, name)
		}
		if err == nil && !found {
			err = errNoSuchPath
		}
		if err != nil || !renamed {
			return err
		}
		if to, err = k.mappedFresh(); err != nil {
			return err
		}
	}
	if err := os.MkdirAll(filepath.Join(k.fresh, path.Dir(name)), 0o700); err != nil { // no kept path is above another
		return err
	}
	for _, dir := range parents {
		k.parents = append(k.parents, [2]string{filepath.Join(from, dir), filepath.Join(to, dir)})
	}
	if renamed {
		return k.copyFromRoot(ctx, name)
	}
	return k.copyFromLayer(ctx, name)
}

func wasRenamed(dir string) bool {
	_, err := unix.Lgetxattr(dir, tarfile.RedirectXattr, nil)
	return err == nil
}

func (k *keeper) copyFromLayer(ctx context.Context, name string) error {
	top := filepath.Join(k.fresh, name)
	if err := copyFiles(ctx, filepath.Join(k.old, name), top); err != nil {
		return err
	}
	if err := fstree.DropOverlayOrigins(top); err != nil {
		return err
	}
	return filepath.WalkDir(top, func(dir string, d fs.DirEntry, err error) error {
		if err != nil || !d.IsDir() || !wasRenamed(dir) {
			return err
		}
		if err := k.copyFromRoot(ctx, name+dir[len(top):]); err != nil {
			return err
		}
		return filepath.SkipDir
	})
}

// copyFromRoot replaces a name in the next layer with what the container sees there.
func (k *keeper) copyFromRoot(ctx context.Context, name string) error {
	root, err := k.root()
	if err != nil {
		return err
	}
	mapped, err := k.mappedFresh()
	if err != nil {
		return err
	}
	to := filepath.Join(k.fresh, name)
	parent, err := os.Lstat(filepath.Dir(to))
	if err = errors.Join(err, os.RemoveAll(to)); err != nil {
		return err
	}
	temp, err := os.MkdirTemp(mapped, ".keep") // has no default ACL for the copy to inherit
	if err != nil {
		return err
	}
	if err := copyFiles(ctx, filepath.Join(root, name), filepath.Join(temp, "copy")); err != nil {
		return err
	}
	if err := os.Rename(filepath.Join(temp, "copy"), filepath.Join(mapped, name)); err != nil {
		return err
	}
	if err := os.Remove(temp); err != nil {
		return err
	}
	if copied, err := os.Lstat(to); err != nil {
		return err
	} else if copied.IsDir() {
		if err := unix.Lsetxattr(to, tarfile.OpaqueXattr, []byte("y"), 0); err != nil {
			return &os.PathError{Op: "setxattr", Path: to, Err: err}
		}
	}
	return os.Chtimes(filepath.Dir(to), time.Time{}, parent.ModTime())
}

// mappedFresh returns a path to fresh with the host's ids, which child processes can use too.
func (k *keeper) mappedFresh() (_ string, err error) {
	if k.mapped == nil {
		if k.mapped, err = idmap.Open(k.fresh, k.base, unix.MOUNT_ATTR_NODEV|unix.MOUNT_ATTR_NOSUID); err != nil {
			return "", err
		}
	}
	return fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), k.mapped.Fd()), nil
}

// finish gives the directories above the kept paths their attributes. That comes last, because a copy would inherit the
// set-group-ID bit and the default ACL of its parent.
func (k *keeper) finish() error {
	for _, dir := range k.parents {
		if err := copyAttributes(dir[0], dir[1]); err != nil {
			return fmt.Errorf("failed to keep the directories above the paths: %w", err)
		}
	}
	return nil
}

func (k *keeper) close() {
	if k.mapped != nil {
		k.mapped.Close()
	}
}
