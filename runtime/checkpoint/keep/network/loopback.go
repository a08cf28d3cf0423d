package network

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"reflect"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
)

// BeyondLoopback describes a difference between the current network namespace and a new one whose loopback interface is
// up, such as "a firewall". It returns "" if there is none.
func BeyondLoopback() (string, error) {
	found, err := Unmigratable(nil, nil)
	if err != nil {
		return "", err
	}
	if len(found) > 0 {
		return found[0], nil
	}

	if uses, err := UsesWireGuard(); uses || err != nil { // Layout.Read would need frozen processes
		return "a WireGuard interface", err
	}

	var firewall Firewall
	if err := firewall.read(newBudget()); err != nil {
		return "", err
	}
	if len(firewall.Rules)+len(firewall.IPSets)+len(firewall.Legacy) > 0 {
		return "a firewall", nil
	}

	down, err := LoopbackDown()
	if err != nil {
		return "", err
	}
	var have, want configuration
	if err := have.read(); err != nil {
		return "", err
	}
	if err := osthread.Run(func() error { return want.readNew(down) }); err != nil {
		return "", fmt.Errorf("failed to read the defaults of a new network namespace: %w", err)
	}
	return have.difference(want), nil
}

func loopback() netlink.Link {
	return &netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: 1, Name: "lo"}}
}

// LoopbackDown reports whether the loopback interface of the current namespace is down, as in a new namespace.
func LoopbackDown() (bool, error) {
	lo, err := netlink.LinkByIndex(loopback().Attrs().Index)
	if err != nil {
		return false, err
	}
	return lo.Attrs().Flags&net.FlagUp == 0, nil
}

// ResetLoopback returns the loopback interface of the current namespace to its state in a new namespace.
func ResetLoopback() error {
	if down, err := LoopbackDown(); down || err != nil { // Layout.Write has restored it
		return err
	}
	address := &netlink.Addr{IPNet: &net.IPNet{IP: net.IPv4(127, 0, 0, 1), Mask: net.CIDRMask(8, 32)}}
	return errors.Join(netlink.AddrDel(loopback(), address), netlink.LinkSetDown(loopback()))
}

// configuration describes a namespace without NICs.
type configuration struct {
	Layout
	sysctls map[string]string
}

func (c *configuration) read() (err error) {
	if c.sysctls, err = readAllSysctls(); err != nil {
		return err
	}
	if err := c.Read(nil, nil); err != nil {
		return err
	}
	c.Listed["address"] = slices.DeleteFunc(c.Listed["address"], isLocalhost)
	return nil
}

// isLocalhost reports whether an address is 127.0.0.1 or ::1. systemd adds them with other flags than the kernel.
func isLocalhost(message []byte) bool {
	a, _ := parse(message, unix.SizeofIfAddrmsg)
	address := net.IP(a.get(unix.IFA_ADDRESS))
	return address.Equal(net.IPv4(127, 0, 0, 1)) || address.Equal(net.IPv6loopback)
}

// readNew moves the thread to a new namespace.
func (c *configuration) readNew(down bool) error {
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		return err
	}
	if !down {
		if err := netlink.LinkSetUp(loopback()); err != nil {
			return err
		}
	}
	return c.read()
}

func (c *configuration) difference(want configuration) string {
	if i := slices.IndexFunc(c.Interfaces, iface.createdInside); i >= 0 {
		return "the interface " + c.Interfaces[i].Name
	}
	if !reflect.DeepEqual(c.Interfaces, want.Interfaces) {
		return "a loopback interface that is changed"
	}
	if !reflect.DeepEqual(c.Listed, want.Listed) {
		return "changed addresses or routes"
	}
	for _, name := range slices.Sorted(maps.Keys(c.sysctls)) {
		if c.sysctls[name] != want.sysctls[name] {
			return "its own value of net." + strings.ReplaceAll(name, "/", ".")
		}
	}
	return ""
}
