package tarfile

import (
	"archive/tar"
	"cmp"
	"errors"
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// aclKinds names the access ACL and the default ACL: as an extended attribute, and as a PAX record with text.
var aclKinds = [2]struct{ xattr, record string }{
	{"system.posix_acl_access", "SCHILY.acl.access"},
	{"system.posix_acl_default", "SCHILY.acl.default"},
}

// IDs translates the users and groups in ACLs. The zero value keeps all numbers and knows no names.
type IDs struct {
	// Map translates a user or group id between the archive and the file system, in the direction of the copy.
	Map func(id uint32) (uint32, error)
	// Accounts resolves names to the ids of the archive.
	Accounts *Accounts
}

// ACLs holds the access ACL and the default ACL of an entry as the archive encodes them. The zero value means that the
// entry has neither. Values are comparable.
type ACLs struct {
	encoded [2]struct{ binary, text string }
}

// HeaderACLs returns the POSIX ACLs of an entry. It fails for an NFSv4 ACL, which Linux file systems cannot store.
func HeaderACLs(h *tar.Header) (ACLs, error) {
	var a ACLs
	if h.PAXRecords["SCHILY.acl.ace"] != "" {
		return a, errors.New("it has an NFSv4 ACL, and only POSIX ACLs can be kept")
	}
	for i, kind := range aclKinds {
		// The attribute has the ids that were on disk. The text may have names of the host that made the archive.
		// The clones let a caller keep the result without keeping the whole header.
		if a.encoded[i].binary = strings.Clone(h.PAXRecords[XattrRecord+kind.xattr]); a.encoded[i].binary == "" {
			a.encoded[i].text = strings.Clone(h.PAXRecords[kind.record])
		}
	}
	return a, nil
}

// FileACLs returns the ACLs of f, which may be opened with O_PATH.
func FileACLs(f *os.File) (ACLs, error) {
	var a ACLs
	for i, kind := range aclKinds {
		_, err := unix.Getxattr(fdPath(f), kind.xattr, nil)
		if absent(err) {
			continue
		}
		value := make([]byte, maxXattr)
		n, err := unix.Getxattr(fdPath(f), kind.xattr, value)
		if err != nil {
			return a, fmt.Errorf("failed to read the ACL: %w", err)
		}
		a.encoded[i].binary = string(value[:n])
	}
	return a, nil
}

// Size returns the number of bytes that a holds.
func (a ACLs) Size() (n int) {
	for _, e := range a.encoded {
		n += len(e.binary) + len(e.text)
	}
	return n
}

// AddTo stores the ACLs in h, both as attributes and as text with numeric ids, so that every archiver finds them.
func (a ACLs) AddTo(h *tar.Header, ids IDs) error {
	for i, kind := range aclKinds {
		entries, err := a.entries(i, ids)
		if err != nil {
			return err
		}
		if entries == nil {
			continue
		}
		if h.PAXRecords == nil {
			h.PAXRecords = map[string]string{}
		}
		h.PAXRecords[XattrRecord+kind.xattr] = string(formatBinary(entries))
		h.PAXRecords[kind.record] = formatText(entries)
	}
	return nil
}

// Apply gives f exactly these ACLs: it also removes those that f has inherited. f may be opened with O_PATH. An access
// ACL sets the permission bits, and a later chmod changes its mask.
func (a ACLs) Apply(f *os.File, ids IDs) error {
	for i, kind := range aclKinds {
		entries, err := a.entries(i, ids)
		if err != nil {
			return err
		}
		if !posixACLs {
			if entries != nil {
				err = unix.EOPNOTSUPP
			}
		} else if entries != nil {
			err = setXattr(f, kind.xattr, formatBinary(entries))
		} else if _, err = unix.Getxattr(fdPath(f), kind.xattr, nil); err == nil {
			err = unix.Removexattr(fdPath(f), kind.xattr)
		} else if absent(err) {
			err = nil
		}
		if errors.Is(err, unix.EOPNOTSUPP) {
			return errors.New("it has an ACL, and the destination's file system does not support ACLs")
		}
		if err != nil {
			return fmt.Errorf("failed to set the ACL: %w", err)
		}
	}
	return nil
}

// entries decodes one of the ACLs and translates its ids. It returns nil if there is none.
func (a ACLs) entries(kind int, ids IDs) (entries []aclEntry, err error) {
	if e := a.encoded[kind]; e.binary != "" {
		entries, err = parseBinary([]byte(e.binary))
	} else {
		entries, err = parseText(e.text, cmp.Or(ids.Accounts, &Accounts{}))
	}
	if err != nil || len(entries) == 0 {
		return nil, err
	}
	for i, e := range entries {
		if e.named() && ids.Map != nil {
			if entries[i].ID, err = ids.Map(e.ID); err != nil {
				return nil, err
			}
		}
	}
	return normalize(entries), nil
}

// fdPath returns a path to f. The f*xattr system calls do not accept O_PATH descriptors.
func fdPath(f *os.File) string { return fmt.Sprintf("/proc/self/fd/%d", f.Fd()) }

func absent(err error) bool { return errors.Is(err, unix.ENODATA) || errors.Is(err, unix.EOPNOTSUPP) }
