package rtnl

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/network/host/drift"
	"github.com/vzcluster/vzcluster/runtime/network/host/object"
)

// CompareLocalEntry checks that a bridge passes the frames for its own MAC, or for that of a port, to the host. The
// kernel makes that forwarding entry, but does not restore it. It may be on any interface that has the MAC.
func (v *View) CompareLocalEntry(want object.Link) ([]drift.Difference, error) {
	link, err := v.Link(want.Name)
	if link == nil || link.Type != want.Type || link.Master != want.Master {
		return nil, err
	}
	message := header(unix.SizeofNdMsg, unix.AF_BRIDGE, link.Index)
	message[neighbourFlags] = unix.NTF_MASTER
	if link.Type == object.Bridge {
		message[neighbourFlags] = unix.NTF_SELF
	}
	mac := attribute(unix.NDA_LLADDR, link.MAC[:])

	d := drift.Difference{Object: object.BridgeEntry{Port: link.Name, MAC: link.MAC}.String(), Problem: drift.Changed}
	replies, err := v.request(unix.RTM_GETNEIGH, 0, message, mac)
	switch {
	case errors.Is(err, unix.ENOENT):
		d.Problem = drift.Missing
	case err != nil:
		return nil, fmt.Errorf("cannot read the forwarding entries of %s: %w", cmp.Or(link.Master, link.Name), err)
	case binary.NativeEndian.Uint16(replies[0].Data[neighbourState:]) == unix.NUD_PERMANENT:
		return nil, nil
	}

	binary.NativeEndian.PutUint16(message[neighbourState:], unix.NUD_PERMANENT)
	d.Apply = func() error {
		_, err := v.request(unix.RTM_NEWNEIGH, netlink.Acknowledge|netlink.Create|netlink.Replace, message, mac)
		return err
	}
	return []drift.Difference{d}, nil
}
