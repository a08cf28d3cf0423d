package lab

import (
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"

	"github.com/vzcluster/vzcluster/runtime/network"
)

// The LAN's addresses. Hosts, containers and Outside share one subnet.
const (
	pool           = "10.77.0.0/16"
	gateway        = "10.77.0.1"
	poolFirst      = "10.77.1.1"
	poolLast       = "10.77.250.254"
	outsideAddress = "10.77.0.5"
	MaxHosts       = 200 // per lab

	lanBridge       = "lan0"
	partitionBridge = "lan1"         // connects the partitioned machines
	externalAddress = "192.0.2.1/32" // an address of the gateway outside the LAN's subnet
)

func hostAddress(n int) string { return fmt.Sprintf("10.77.0.%d", 10+n) }

// configureLAN creates the bridges and the gateway in the network namespace of a process.
func configureLAN(pid int) error {
	return network.InNamespace(pid, func() error {
		for _, name := range []string{lanBridge, partitionBridge} {
			off := false
			attrs := netlink.NewLinkAttrs()
			attrs.Name = name
			attrs.Flags = net.FlagUp
			if err := netlink.LinkAdd(&netlink.Bridge{LinkAttrs: attrs, MulticastSnooping: &off}); err != nil {
				return fmt.Errorf("bridge %s: %w", name, err)
			}
		}
		if err := os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0); err != nil {
			return err
		}
		return errors.Join(linkUp("lo", externalAddress), linkUp(lanBridge, gateway+"/16"))
	})
}

// linkUp brings an interface up, and adds an address to it unless cidr is empty.
func linkUp(name, cidr string) error {
	l, err := netlink.LinkByName(name)
	if err != nil {
		return fmt.Errorf("interface %s: %w", name, err)
	}
	if cidr != "" {
		a, err := netlink.ParseAddr(cidr)
		if err != nil {
			return err
		}
		if err := netlink.AddrReplace(l, a); err != nil {
			return fmt.Errorf("address %s: %w", cidr, err)
		}
	}
	return netlink.LinkSetUp(l)
}

// plug connects a machine to the LAN with a veth pair. One end is its eth0, and the other is a bridge port named after
// it.
func (l *Lab) plug(m *machine) error {
	mac := net.HardwareAddr{2, 0x77, 0, 0, 0, 0}
	copy(mac[2:], net.ParseIP(m.Address).To4()) // stable across reboots
	if err := network.InNamespace(l.state.LAN.PID, func() error {
		// The kernel removes a dead machine's port asynchronously.
		if old, err := netlink.LinkByName(m.Name); err == nil {
			if err := netlink.LinkDel(old); err != nil {
				return err
			}
		}
		bridge, err := netlink.LinkByName(l.bridgeOf(m))
		if err != nil {
			return err
		}
		attrs := netlink.NewLinkAttrs()
		attrs.Name = m.Name
		attrs.MasterIndex = bridge.Attrs().Index
		attrs.Flags = net.FlagUp
		return netlink.LinkAdd(&netlink.Veth{
			LinkAttrs: attrs, PeerName: "eth0", PeerHardwareAddr: mac, PeerNamespace: netlink.NsPid(m.Proc.PID),
		})
	}); err != nil {
		return err
	}
	return network.InNamespace(m.Proc.PID, func() error {
		if err := errors.Join(linkUp("lo", ""), linkUp("eth0", m.Address+"/16")); err != nil {
			return err
		}
		eth0, err := netlink.LinkByName("eth0")
		if err != nil {
			return err
		}
		return netlink.RouteReplace(&netlink.Route{LinkIndex: eth0.Attrs().Index, Gw: net.ParseIP(gateway)})
	})
}

// OnLAN calls f on a thread in the network namespace of the LAN. There, each machine has a bridge port with its name.
func (l *Lab) OnLAN(f func() error) error { return network.InNamespace(l.state.LAN.PID, f) }

// unplug deletes a machine's bridge port.
func (l *Lab) unplug(m *machine) {
	_ = network.InNamespace(l.state.LAN.PID, func() error { // the port or the whole LAN may be gone already
		port, err := netlink.LinkByName(m.Name)
		if err != nil {
			return err
		}
		return netlink.LinkDel(port)
	})
}

func (l *Lab) bridgeOf(m *machine) string {
	if slices.Contains(l.state.Partition, m.Name) {
		return partitionBridge
	}
	return lanBridge
}

// rewire attaches each machine's port to the bridge that the current partition requires.
func (l *Lab) rewire() error {
	var missing []string
	err := network.InNamespace(l.state.LAN.PID, func() error {
		for _, m := range l.state.Machines {
			port, err := netlink.LinkByName(m.Name)
			if err != nil {
				if m.Proc.alive() {
					missing = append(missing, m.Name)
				}
				continue // powered off; plug picks the bridge when it starts
			}
			bridge, err := netlink.LinkByName(l.bridgeOf(m))
			if err != nil {
				return err
			}
			if port.Attrs().MasterIndex == bridge.Attrs().Index {
				continue
			}
			if err := netlink.LinkSetMaster(port, bridge); err != nil {
				return fmt.Errorf("failed to move %s to another bridge: %w", m.Name, err)
			}
		}
		return nil
	})
	if err == nil && len(missing) > 0 {
		err = fmt.Errorf("%s: not connected to the LAN; power off and start again", strings.Join(missing, ", "))
	}
	return err
}
