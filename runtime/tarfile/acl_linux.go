package tarfile

import (
	"archive/tar"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

const posixACLs = true

// AddACLs stores the ACLs of the file at path in h. It does not follow a symbolic link, and it keeps all ids.
func AddACLs(h *tar.Header, path string) error {
	f, err := os.OpenFile(path, unix.O_PATH|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	acls, err := FileACLs(f)
	if err == nil {
		err = acls.AddTo(h, IDs{})
	}
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}
