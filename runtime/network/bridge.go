package network

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"syscall"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/network/drift"
	"github.com/vzcluster/vzcluster/runtime/network/filter"
)

// Setup creates the bridge, moves the uplink into it and installs the nftables tables. It is idempotent and completes a
// setup that a crash interrupted.
func (n *Network) Setup(context.Context) error {
	if n.conf.Deferred {
		return nil
	}
	if _, err := n.setupBridge(); err != nil {
		return err
	}
	n.flushed.Store(true)
	if err := n.setRules(func(*filter.Host) {}); err != nil {
		return err
	}
	if err := n.rules.LimitConntrack(); err != nil {
		n.log.Warn("failed to limit the conntrack entries of containers; the kernel needs CONFIG_NFT_CONNLIMIT",
			"error", err)
	}
	return nil
}

// setupBridge creates the bridge and gives it its uplink and address.
func (n *Network) setupBridge() (netlink.Link, error) {
	bridge, err := n.ensureBridge()
	if err != nil {
		return nil, fmt.Errorf("cannot set up bridge %s: %w", n.conf.Bridge, err)
	}
	if n.conf.Uplink != "" {
		if err := n.enslave(bridge); err != nil {
			return nil, fmt.Errorf("cannot add uplink %s to bridge %s: %w", n.conf.Uplink, n.conf.Bridge, err)
		}
	}
	if n.conf.Address != "" {
		addr, err := netlink.ParseAddr(n.conf.Address)
		if err == nil {
			if addr.IP.To4() == nil {
				addr.Flags = unix.IFA_F_NODAD // the agent listens on it immediately
			}
			err = netlink.AddrReplace(bridge, addr)
		}
		if err != nil {
			return nil, fmt.Errorf("cannot give bridge %s the address %s: %w", n.conf.Bridge, n.conf.Address, err)
		}
	}
	return bridge, nil
}

// Flushed implements runtime.Network.
func (n *Network) Flushed(context.Context) (bool, error) {
	found := n.rules.Compare()
	return n.flushed.Swap(false) || len(found) > 0, drift.Apply(found, nil)
}

// setRules changes the inputs of the shared nftables tables.
func (n *Network) setRules(change func(*filter.Host)) error {
	n.hostMu.Lock()
	defer n.hostMu.Unlock()
	n.host.Bridge = n.conf.Bridge
	n.host.Near = n.conf.Near
	n.host.NAT = n.conf.NAT
	change(&n.host)
	return n.rules.SetHost(n.host)
}

func (n *Network) ensureBridge() (netlink.Link, error) {
	have, err := find(n.conf.Bridge)
	if err != nil {
		return nil, err
	}
	if have == nil {
		if err := n.createBridge(); err != nil {
			return nil, err
		}
		if have, err = netlink.LinkByName(n.conf.Bridge); err != nil {
			return nil, err
		}
	}
	if have.Type() != "bridge" {
		return nil, fmt.Errorf("an interface of that name exists and is a %s; remove it or choose another name",
			have.Type())
	}
	return have, netlink.LinkSetUp(have)
}

// createBridge creates a bridge that forwards immediately, without spanning tree or forward delay. It floods multicast,
// because the LAN may have no querier. Its MAC is fixed, because it would otherwise change with the ports.
func (n *Network) createBridge() error {
	off := false
	attrs := netlink.NewLinkAttrs()
	attrs.Name = n.conf.Bridge
	mac, mtu, err := n.bridgeIdentity()
	if err != nil {
		return err
	}
	attrs.HardwareAddr = mac
	attrs.MTU = mtu
	err = netlink.LinkAdd(&netlink.Bridge{LinkAttrs: attrs, MulticastSnooping: &off})
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	l, err := netlink.LinkByName(n.conf.Bridge)
	if err != nil {
		return err
	}
	return setForwardDelay(l.Attrs().Index, 0)
}

// bridgeIdentity returns the uplink's MAC and MTU, so that the host's neighbours see no change. Without an uplink it
// returns a random local MAC.
func (n *Network) bridgeIdentity() (net.HardwareAddr, int, error) {
	if n.conf.Uplink == "" {
		mac := net.HardwareAddr{2, 0, 0, 0, 0, 0}
		_, err := rand.Read(mac[1:])
		return mac, 0, err
	}
	up, err := netlink.LinkByName(n.conf.Uplink)
	if err != nil {
		return nil, 0, fmt.Errorf("uplink %s: %w", n.conf.Uplink, err)
	}
	return up.Attrs().HardwareAddr, up.Attrs().MTU, nil
}

// setForwardDelay sets IFLA_BR_FORWARD_DELAY, which the netlink library does not support.
func setForwardDelay(index int, centiseconds uint32) error {
	req := nl.NewNetlinkRequest(unix.RTM_NEWLINK, unix.NLM_F_ACK)
	msg := nl.NewIfInfomsg(unix.AF_UNSPEC)
	msg.Index = int32(index)
	req.AddData(msg)
	info := nl.NewRtAttr(unix.IFLA_LINKINFO, nil)
	info.AddRtAttr(nl.IFLA_INFO_KIND, nl.NonZeroTerminated("bridge"))
	info.AddRtAttr(nl.IFLA_INFO_DATA, nil).AddRtAttr(nl.IFLA_BR_FORWARD_DELAY, nl.Uint32Attr(centiseconds))
	req.AddData(info)
	_, err := req.Execute(unix.NETLINK_ROUTE, 0)
	return err
}

// learn adds a MAC to the bridge's forwarding database.
func learn(port netlink.Link, mac net.HardwareAddr) error {
	err := netlink.NeighSet(&netlink.Neigh{
		LinkIndex: port.Attrs().Index, Family: unix.AF_BRIDGE, State: netlink.NUD_REACHABLE, Flags: netlink.NTF_MASTER,
		HardwareAddr: mac,
	})
	if err != nil {
		return fmt.Errorf("cannot add %s to the bridge's forwarding database: %w", mac, err)
	}
	return nil
}

// absent reports whether err means that an interface does not exist.
func absent(err error) bool {
	var notFound netlink.LinkNotFoundError
	return errors.As(err, &notFound) || errors.Is(err, syscall.ENODEV)
}
