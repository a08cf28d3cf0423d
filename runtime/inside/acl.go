package inside

import (
	"archive/tar"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/tarfile"
)

// addACLs stores the ACLs of f in h, with the ids that the container sees.
func (r *Root) addACLs(h *tar.Header, f *os.File) error {
	acls, err := tarfile.FileACLs(f)
	if err == nil {
		err = acls.AddTo(h, tarfile.IDs{Map: func(id uint32) (uint32, error) {
			if id < r.base || id-r.base >= runtime.UIDs {
				return 0, errors.New("its ACL names a user or group that is not mapped into the container")
			}
			return id - r.base, nil
		}})
	}
	if err != nil {
		return fmt.Errorf("%s: %w", h.Name, err)
	}
	return nil
}

// hostIDs translates the ACLs of an archive to this host's ids. Names are those of the container's accounts.
func (r *Root) hostIDs() tarfile.IDs {
	return tarfile.IDs{
		Map: func(id uint32) (uint32, error) {
			if id >= runtime.UIDs {
				return 0, fmt.Errorf("its ACL names the id %d: a container's ids are 0 to %d", id, runtime.UIDs-1)
			}
			return r.base + id, nil
		},
		Accounts: &tarfile.Accounts{ReadFile: func(name string) ([]byte, error) {
			content, _, err := r.read(name)
			return content, err
		}},
	}
}

// keepACL gives f the ACL of the regular file that it is going to replace. Without the ACL, the permissions of its mask
// would pass to the owning group.
func keepACL(f, parent *os.File, name string) error {
	old, _, err := openRegular(parent, name)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, errNotRegular) {
		return nil
	}
	if err != nil {
		return err
	}
	defer old.Close()
	acls, err := tarfile.FileACLs(old)
	if err != nil {
		return err
	}
	return acls.Apply(f, tarfile.IDs{})
}

// openEntry opens an entry of a directory with O_PATH and does not follow a symbolic link.
func openEntry(parent *os.File, name string) (*os.File, error) {
	fd, err := unix.Openat(int(parent.Fd()), name, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: name, Err: err}
	}
	return os.NewFile(uintptr(fd), name), nil
}
