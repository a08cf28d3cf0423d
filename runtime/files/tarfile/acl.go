package tarfile

import (
	"archive/tar"
	"cmp"
	"errors"
	"strings"
)

// The extended attributes that hold ACLs.
const (
	AccessACLXattr  = "system.posix_acl_access"
	DefaultACLXattr = "system.posix_acl_default"
)

// aclKinds names the access ACL and the default ACL: as an extended attribute, and as a PAX record with text.
var aclKinds = [2]struct{ xattr, record string }{
	{AccessACLXattr, "SCHILY.acl.access"},
	{DefaultACLXattr, "SCHILY.acl.default"},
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

// MapACLs translates the IDs in the ACLs of h, and stores them as AddTo does.
func MapACLs(h *tar.Header, ids IDs) error {
	a, err := HeaderACLs(h)
	if err != nil {
		return err
	}
	return a.AddTo(h, ids)
}

// Xattrs returns the ACLs as the extended attributes that a file needs.
func (a ACLs) Xattrs(ids IDs) (Xattrs, error) {
	x := Xattrs{}
	for i, kind := range aclKinds {
		if entries, err := a.entries(i, ids); err != nil {
			return nil, err
		} else if entries != nil {
			x[kind.xattr] = string(formatBinary(entries))
		}
	}
	return x, nil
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
