package template

import (
	"bytes"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/files/fstree"
	"github.com/vzcluster/vzcluster/runtime/files/tarfile"
)

const (
	// spoolXattr has the position of a file's attributes in the spool. It follows the file through links and renames.
	// No archive can set it, and mkfs.ext4 lacks the privilege to see it.
	spoolXattr = "trusted.vzcluster.spool"
	// maxDirect is the size of the attributes of one file that every file system holds next to its ACLs.
	maxDirect = 1 << 10
)

// spool holds the large extended attributes of a temporary tree, whose file system may allow only 4 KiB for each file.
// It also holds the ACLs if that file system has none. A nil spool sets all attributes directly.
type spool struct {
	dir    string   // where the file is created when it is first needed
	file   *os.File // has no name
	bytes  int64
	values int64
}

// take returns the attributes to set on a file: x, or the position at which it has stored them for get.
func (s *spool) take(x tarfile.Xattrs) (tarfile.Xattrs, error) {
	if s == nil || x.Size() <= maxDirect {
		return x, nil
	}
	return s.store(x)
}

// add stores further attributes for a file, which has the given path.
func (s *spool) add(file *fstree.Entry, path string, x tarfile.Xattrs) error {
	earlier, err := s.get(path)
	if err != nil {
		return err
	}
	maps.Copy(x, earlier)
	position, err := s.store(x)
	if err != nil {
		return err
	}
	return file.SetXattrs(position)
}

// store returns the attribute that says where it has stored x.
func (s *spool) store(x tarfile.Xattrs) (_ tarfile.Xattrs, err error) {
	if s.file == nil {
		if s.file, err = os.CreateTemp(s.dir, "attributes"); err != nil {
			return nil, err
		}
		if err := os.Remove(s.file.Name()); err != nil {
			return nil, err
		}
	}
	var record bytes.Buffer
	if err := gob.NewEncoder(&record).Encode(x); err != nil {
		return nil, err
	}
	if _, err := s.file.WriteAt(record.Bytes(), s.bytes); err != nil {
		return nil, err
	}
	position := tarfile.Xattrs{spoolXattr: fmt.Sprint(s.bytes)}
	s.bytes = s.bytes + int64(record.Len())
	s.values = s.values + int64(len(x))
	return position, nil
}

func (s *spool) empty() bool { return s == nil || s.values == 0 }

// get returns the attributes that take has stored for a file, if any.
func (s *spool) get(path string) (x tarfile.Xattrs, err error) {
	if s.empty() {
		return nil, nil
	}
	position := make([]byte, 20)
	at := int64(0)
	n, err := unix.Lgetxattr(path, spoolXattr, position)
	if errors.Is(err, unix.ENODATA) {
		return nil, nil
	}
	if err == nil {
		_, err = fmt.Sscan(string(position[:n]), &at)
	}
	if err == nil {
		err = gob.NewDecoder(io.NewSectionReader(s.file, at, s.bytes-at)).Decode(&x)
	}
	return x, err
}

func (s *spool) close() {
	if s.file != nil {
		s.file.Close()
	}
}
