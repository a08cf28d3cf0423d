package network

import (
	"fmt"
	"os"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
	"github.com/vzcluster/vzcluster/runtime/network/host/object"
	"github.com/vzcluster/vzcluster/runtime/network/kernel/rtnl"
	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
)

// RestoreIsolated implements runtime.NetworkTransfer. The ports of the NICs are in an empty network namespace.
func (t *transfer) RestoreIsolated(id, pid int, nics []runtime.NIC, own runtime.NetworkState) (*os.File, error) {
	saved, err := decodeState(id, own)
	if err != nil {
		return nil, err
	}
	namespace, err := plugIsolated(id, pid, nics)
	if err != nil {
		return namespace, fmt.Errorf("failed to create isolated NICs for container %d: %w", id, err)
	}
	if err := InNamespace(pid, func() error { return configure(nics) }); err != nil {
		return namespace, err
	}
	return namespace, t.writeState(id, pid, nics, saved, true)
}

// plugIsolated creates NICs like those of container id in the namespace of process pid. It returns the namespace of
// their ports, also after an error.
func plugIsolated(id, pid int, nics []runtime.NIC) (namespace *os.File, err error) {
	var ports []object.Link
	for _, nic := range nics {
		original, err := netlink.LinkByName(naming.Port(id, nic.Index))
		if err != nil {
			return nil, err
		}
		ports = append(ports, object.Link{
			Name: original.Attrs().Name, Device: object.Device{Type: object.Veth}, MTU: original.Attrs().MTU,
			Peer: object.Peer{Name: naming.Inside(nic), MAC: object.ParseMAC(nic.MAC), PID: pid},
		})
	}
	err = osthread.Run(func() (err error) {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return err
		}
		if namespace, err = os.Open("/proc/thread-self/ns/net"); err != nil {
			return err
		}
		for _, port := range ports {
			if err := rtnl.Create(port, nil); err != nil {
				return err
			}
			if err := netlink.LinkSetUp(&netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: port.Name}}); err != nil {
				return err
			}
		}
		return nil
	})
	return namespace, err
}
