package fstree

import (
	"archive/tar"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/files/tarfile"
)

// IDRange is the host's ID of a container's root. It translates between the container's IDs and the host's.
type IDRange uint32

// Host returns the host's ID for one of the container. An ID that no container has becomes root.
func (r IDRange) Host(id int) int {
	if id < 0 || id >= runtime.UIDs {
		return int(r)
	}
	return int(r) + id
}

// Container returns the container's ID for one of the host. An ID outside of the range becomes nobody.
func (r IDRange) Container(id int) int {
	const nobody = 65534
	if id -= int(r); id < 0 || id >= runtime.UIDs {
		return nobody
	}
	return id
}

// HostIDs translates ACLs to the host's IDs. Unlike an owner, an entry of an ACL is refused if it is out of range.
func (r IDRange) HostIDs(names *tarfile.Accounts) tarfile.IDs {
	return tarfile.IDs{Accounts: names, Map: func(id uint32) (uint32, error) {
		if id >= runtime.UIDs {
			return 0, fmt.Errorf("its ACL contains ID %d; the IDs of a container are 0 to %d", id, runtime.UIDs-1)
		}
		return uint32(r) + id, nil
	}}
}

// ToHost translates the owner, ACLs and capabilities of a header that a tarfile.Policy has admitted.
func (r IDRange) ToHost(h *tar.Header, names *tarfile.Accounts) error {
	h.Uid = r.Host(h.Uid)
	h.Gid = r.Host(h.Gid)
	const record, revision2 = tarfile.XattrRecord + tarfile.CapabilityXattr, 20 // bytes
	if value := []byte(h.PAXRecords[record]); len(value) > 0 {
		root := 0
		// Revision 3 names the root user that the capabilities are valid for; see capabilities(7).
		value[3] = 3
		if len(value) > revision2 {
			root = int(binary.LittleEndian.Uint32(value[revision2:]))
		}
		h.PAXRecords[record] = string(binary.LittleEndian.AppendUint32(value[:revision2], uint32(r.Host(root))))
	}
	return tarfile.MapACLs(h, r.HostIDs(names))
}

// ToContainer translates the owner and the ACLs of a header.
func (r IDRange) ToContainer(h *tar.Header) error {
	h.Uid = r.Container(h.Uid)
	h.Gid = r.Container(h.Gid)
	return tarfile.MapACLs(h, tarfile.IDs{Map: func(id uint32) (uint32, error) {
		if id -= uint32(r); id >= runtime.UIDs {
			return 0, errors.New("its ACL names a user or group that is not mapped into the container")
		}
		return id, nil
	}})
}
