package network

import (
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// tunFiles holds TUN and TAP devices open while they are configured. That gives them a carrier, so the kernel adds its
// IPv6 link-local address now, and not another one when the restored process attaches.
type tunFiles []int

func (t *tunFiles) close() {
	for _, fd := range *t {
		unix.Close(fd)
	}
}

// create creates a TUN or TAP device, which netlink cannot do. The device is persistent, so that it outlives our
// descriptor. The restore of the process that uses it changes that back.
func (t *tunFiles) create(i iface, index uint32) error {
	reported, err := parse(i.Data, 0)
	if err != nil {
		return err
	}
	is := func(kind uint16) bool { return slices.Equal(reported.get(kind), []byte{1}) }
	flags := uint16(unix.IFF_TUN | unix.IFF_TUN_EXCL)
	if slices.Equal(reported.get(unix.IFLA_TUN_TYPE), []byte{unix.IFF_TAP}) {
		flags = unix.IFF_TAP | unix.IFF_TUN_EXCL
	}
	for flag, set := range map[uint16]bool{
		unix.IFF_NO_PI: !is(unix.IFLA_TUN_PI), unix.IFF_VNET_HDR: is(unix.IFLA_TUN_VNET_HDR),
		unix.IFF_MULTI_QUEUE: is(unix.IFLA_TUN_MULTI_QUEUE),
	} {
		if set {
			flags |= flag
		}
	}
	request, err := unix.NewIfreq(i.Name)
	if err != nil {
		return err
	}
	request.SetUint16(flags)
	fd, err := unix.Open(runtime.TUNDevice, unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("failed to open %s: %w", runtime.TUNDevice, err)
	}
	if i.Carrier {
		*t = append(*t, fd)
	} else {
		defer unix.Close(fd)
	}
	err = unix.IoctlSetPointerInt(fd, unix.TUNSETIFINDEX, int(index))
	if err == nil {
		err = unix.IoctlIfreq(fd, unix.TUNSETIFF, request)
	}
	if err != nil {
		return err
	}
	for kind, set := range map[uint16]uint{
		unix.IFLA_TUN_OWNER: unix.TUNSETOWNER, unix.IFLA_TUN_GROUP: unix.TUNSETGROUP,
	} {
		if id := reported.get(kind); id != nil {
			err = errors.Join(err, unix.IoctlSetInt(fd, set, int(native(id))))
		}
	}
	if flags&unix.IFF_TAP != 0 {
		m := append(linkHead(index, 0, 0), attr(unix.IFLA_ADDRESS, i.MAC[:min(len(i.MAC), 6)])...)
		err = errors.Join(err, execute(unix.NETLINK_ROUTE, unix.RTM_SETLINK, 0, m))
	}
	return errors.Join(err, unix.IoctlSetInt(fd, unix.TUNSETPERSIST, 1))
}
