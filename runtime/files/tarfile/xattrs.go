package tarfile

import (
	"archive/tar"
	"errors"
	"fmt"
	"strings"
)

const (
	// XattrRecord is the prefix of the PAX records that hold extended attributes.
	XattrRecord = "SCHILY.xattr."
	// CapabilityXattr holds the capabilities of a program.
	CapabilityXattr = "security.capability"
	// MaxXattrs is the size of the attributes that one entry can hold for certain, as Xattrs.Size counts it.
	// archive/tar limits a header to 1 MiB, and the text form of the largest ACLs needs a third of that.
	MaxXattrs = 640 << 10
)

// The kernel's limits, in bytes.
const (
	MaxXattr = 64 << 10 // of the value of an attribute
	MaxName  = 255      // of a file or an attribute
	maxPath  = 4096
)

// ErrXattr means that a file cannot have its extended attributes, although the disk is not full.
var ErrXattr = errors.New("its extended attributes cannot be stored")

var errHeaderSize = fmt.Errorf("%w: an archive holds at most 1 MiB of them for one file; remove some", ErrXattr)

// Xattrs holds the values of extended attributes by name.
type Xattrs map[string]string

// HeaderXattrs returns the extended attributes of an entry, apart from its ACLs.
func HeaderXattrs(h *tar.Header) Xattrs {
	x := Xattrs{}
	for key, value := range h.PAXRecords {
		if name, is := strings.CutPrefix(key, XattrRecord); is && !IsACL(name) {
			x[name] = value
		}
	}
	return x
}

// IsACL reports whether an extended attribute holds an ACL.
func IsACL(name string) bool { return name == AccessACLXattr || name == DefaultACLXattr }

// AddTo stores the attributes in h.
func (x Xattrs) AddTo(h *tar.Header) {
	for name, value := range x {
		if h.PAXRecords == nil {
			h.PAXRecords = map[string]string{}
		}
		h.PAXRecords[XattrRecord+name] = value
	}
}

// Size returns about how many bytes the attributes take in an archive or on a disk.
func (x Xattrs) Size() (n int) {
	const overhead = 24
	for name, value := range x {
		n += overhead + len(name) + len(value)
	}
	return n
}
