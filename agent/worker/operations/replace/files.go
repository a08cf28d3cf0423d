package replace

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/stall"
)

// lookup reports whether a directory or regular file exists below top, and returns the existing directories above it.
// It refuses symbolic links, which the container may have made.
func lookup(top, name string) (parents []string, found bool, err error) {
	root, err := os.OpenRoot(top)
	if err != nil {
		return nil, false, err
	}
	defer root.Close()
	parts := strings.Split(name, "/")
	for i := range parts {
		at := path.Join(parts[:i+1]...)
		st, err := root.Lstat(at)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			return parents, false, nil
		case err != nil:
			return nil, false, err
		case at == name && st.IsDir():
		case at == name && st.Mode().IsRegular():
		case st.IsDir():
			parents = append(parents, at)
		default:
			return nil, false, fmt.Errorf("/%s is neither a directory nor a regular file", at)
		}
	}
	return parents, true, nil
}

// copyFiles copies a file or a directory between two layers, with owners, times, hard links, holes, ACLs and extended
// attributes. It follows no symbolic link.
func copyFiles(ctx context.Context, from, to string) error {
	defer stall.Exempt(ctx)()
	// Naming xattr makes cp fail, and not only warn, if it cannot copy an attribute.
	cp := exec.CommandContext(ctx, "cp", "--archive", "--preserve=xattr", "--no-target-directory",
		"--remove-destination", "--", from, to)
	cp.Env = append(os.Environ(), "LC_ALL=C")
	if out, err := cp.CombinedOutput(); err != nil {
		first, _, _ := strings.Cut(string(out), "\n")
		return fmt.Errorf("%w: %s", err, first)
	}
	return nil
}

// copyAttributes gives a directory the owner, the mode and the ACLs of another one.
func copyAttributes(from, to string) error {
	like, err := os.Lstat(from)
	if err != nil {
		return err
	}
	st := like.Sys().(*syscall.Stat_t)
	if err := os.Lchown(to, int(st.Uid), int(st.Gid)); err != nil {
		return err
	}
	if err := os.Chmod(to, like.Mode()); err != nil {
		return err
	}

	acl := make([]byte, 64<<10) // the largest value of an attribute
	for _, name := range []string{"system.posix_acl_access", "system.posix_acl_default"} {
		if n, missing := unix.Lgetxattr(from, name, acl); missing == nil {
			err = errors.Join(err, unix.Lsetxattr(to, name, acl[:n], 0))
		} else if failed := unix.Lremovexattr(to, name); !errors.Is(failed, unix.ENODATA) { // inherited from its parent
			err = errors.Join(err, failed)
		}
	}
	return err
}
