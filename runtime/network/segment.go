package network

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/dhcp"
	"github.com/vzcluster/vzcluster/runtime/network/filter"
	"github.com/vzcluster/vzcluster/runtime/network/naming"
)

// vxlanOverhead is the size of VXLAN per packet over IPv6.
const vxlanOverhead = 70

// vxlanPrefix begins the name of an overlay's VXLAN interface. The VNI follows it.
const vxlanPrefix = "vzx"

// segment returns the bridge of a segment, creating it if necessary.
func (n *Network) segment(s runtime.Segment) (netlink.Link, error) {
	switch {
	case s.Routed:
		return n.router()
	case s.VLAN != 0:
		return n.vlan(s.VLAN)
	case s.VNI != 0:
		return n.overlay(s)
	}
	name := s.Bridge
	if name == "" {
		name = n.conf.Bridge
	}
	bridge, err := netlink.LinkByName(name)
	if err != nil {
		return nil, fmt.Errorf("bridge %s: %w", name, err)
	}
	if bridge.Type() != "bridge" {
		return nil, fmt.Errorf("interface %s is a %s, not a bridge", name, bridge.Type())
	}
	return bridge, nil
}

// DHCP returns the DHCP client for the segments of this host.
func (n *Network) DHCP() runtime.DHCP {
	return dhcp.Client{Bridge: func(s runtime.Segment) (int, error) {
		bridge, err := n.segment(s)
		if err != nil {
			return 0, err
		}
		return bridge.Attrs().Index, nil
	}}
}

// uplink returns the interface on which a segment's frames arrive from other hosts, or "" if it is unknown.
func (n *Network) uplink(s runtime.Segment) string {
	switch {
	case s.Routed:
		return naming.Router
	case s.VLAN != 0:
		return "vzu" + strconv.Itoa(s.VLAN)
	case s.VNI != 0:
		return vxlanPrefix + strconv.Itoa(s.VNI)
	case s.Bridge != "":
		return ""
	}
	return n.conf.Uplink
}

// vlan returns the bridge of a VLAN, creating it if necessary. A VLAN interface on the uplink is one of its ports.
func (n *Network) vlan(id int) (netlink.Link, error) {
	bridge, fresh, err := privateBridge(naming.VLANPrefix + strconv.Itoa(id))
	if err != nil || !fresh {
		return bridge, err
	}
	name := n.conf.Uplink
	if name == "" {
		name = n.conf.Bridge
	}
	parent, err := netlink.LinkByName(name)
	if err != nil {
		return nil, fmt.Errorf("VLAN %d on %s: %w", id, name, err)
	}
	attrs := netlink.NewLinkAttrs()
	attrs.Name = n.uplink(runtime.Segment{VLAN: id})
	attrs.ParentIndex = parent.Attrs().Index
	return bridge, attach(bridge, &netlink.Vlan{LinkAttrs: attrs, VlanId: id})
}

// overlay returns the bridge of an overlay, creating it if necessary. A VXLAN interface is one of its ports. That port
// neither floods nor learns; syncOverlay adds its entries.
func (n *Network) overlay(s runtime.Segment) (netlink.Link, error) {
	n.overlayMu.Lock()
	defer n.overlayMu.Unlock()
	if err := n.dropOtherEncryption(s); err != nil {
		return nil, err
	}
	bridge, fresh, err := privateBridge(naming.Overlay(s.VNI))
	if err != nil || !fresh {
		return bridge, err
	}
	attrs := netlink.NewLinkAttrs()
	attrs.Name = n.uplink(s)
	attrs.MTU = bridge.Attrs().MTU
	if s.Encrypted {
		attrs.MTU = s.MTU
	} else if ports, _ := os.ReadDir("/sys/class/net/" + bridge.Attrs().Name + "/brif"); len(ports) == 0 {
		attrs.MTU = n.underlayMTU() - vxlanOverhead
	}
	if err := netlink.LinkSetMTU(bridge, attrs.MTU); err != nil {
		return nil, fmt.Errorf("cannot set the MTU of %s: %w", bridge.Attrs().Name, err)
	}
	bridge.Attrs().MTU = attrs.MTU
	vxlan := &netlink.Vxlan{LinkAttrs: attrs, VxlanId: s.VNI, Port: naming.VXLANPort, Learning: false}
	if n.conf.Local.IsValid() {
		vxlan.SrcAddr = n.conf.Local.AsSlice()
	}
	if !s.Encrypted {
		err = attach(bridge, vxlan)
	} else if err = n.conf.Tunnel.AddLink(*vxlan); err == nil || errors.Is(err, fs.ErrExist) {
		err = addPort(bridge, attrs.Name)
	} else {
		err = fmt.Errorf("cannot encrypt the network: %w; see 'vzcluster doctor'", err)
	}
	if err != nil {
		return nil, err
	}
	return bridge, disableFlooding(vxlan)
}

// overlayBridge returns the bridge of an overlay, creating it if necessary. Only overlay connects it to other hosts.
func overlayBridge(vni int) (netlink.Link, error) {
	bridge, _, err := privateBridge(naming.Overlay(vni))
	return bridge, err
}

// underlayMTU returns the MTU of the bridge, or that of the interface with the VXLAN endpoint if it is smaller, as in
// many clouds.
func (n *Network) underlayMTU() int {
	mtu := 1500
	if l, err := netlink.LinkByName(n.conf.Bridge); err == nil {
		mtu = l.Attrs().MTU
	}
	addrs, _ := netlink.AddrList(nil, netlink.FAMILY_ALL)
	for _, a := range addrs {
		if !a.IP.Equal(n.conf.Local.AsSlice()) {
			continue
		}
		if l, err := netlink.LinkByIndex(a.LinkIndex); err == nil {
			mtu = min(mtu, l.Attrs().MTU)
		}
	}
	return mtu
}

// disableFlooding turns off learning and flooding on a port and turns on neighbour suppression.
func disableFlooding(port netlink.Link) error {
	l, err := netlink.LinkByName(port.Attrs().Name)
	if err != nil {
		return err
	}
	req := nl.NewNetlinkRequest(unix.RTM_SETLINK, unix.NLM_F_ACK)
	msg := nl.NewIfInfomsg(unix.AF_BRIDGE)
	msg.Index = int32(l.Attrs().Index)
	req.AddData(msg)
	info := nl.NewRtAttr(unix.IFLA_PROTINFO|unix.NLA_F_NESTED, nil)
	for attr, v := range map[int]byte{
		nl.IFLA_BRPORT_LEARNING: 0, nl.IFLA_BRPORT_UNICAST_FLOOD: 0, nl.IFLA_BRPORT_MCAST_FLOOD: 0,
		nl.IFLA_BRPORT_BCAST_FLOOD: 0, nl.IFLA_BRPORT_NEIGH_SUPPRESS: 1,
	} {
		info.AddRtAttr(attr, []byte{v})
	}
	req.AddData(info)
	if _, err := req.Execute(unix.NETLINK_ROUTE, 0); err != nil {
		return fmt.Errorf("cannot disable flooding on %s: %w", port.Attrs().Name, err)
	}
	return nil
}

// privateBridge creates a bridge on which the host has no address. fresh reports that it has no uplink port yet.
func privateBridge(name string) (bridge netlink.Link, fresh bool, err error) {
	if bridge, err = find(name); err != nil {
		return nil, false, err
	}
	if bridge == nil {
		off := false
		attrs := netlink.NewLinkAttrs()
		attrs.Name = name
		attrs.HardwareAddr = net.HardwareAddr{2, 0, 0, 0, 0, 0}
		_, _ = rand.Read(attrs.HardwareAddr[1:])
		if err := netlink.LinkAdd(&netlink.Bridge{LinkAttrs: attrs, MulticastSnooping: &off}); err != nil &&
			!errors.Is(err, fs.ErrExist) {
			return nil, false, fmt.Errorf("cannot create bridge %s: %w", name, err)
		}
		if bridge, err = netlink.LinkByName(name); err != nil {
			return nil, false, err
		}
		err := os.WriteFile("/proc/sys/net/ipv6/conf/"+name+"/disable_ipv6", []byte("1"), 0)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, false, err
		}
	}
	if err := setForwardDelay(bridge.Attrs().Index, 0); err != nil {
		return nil, false, fmt.Errorf("cannot set up bridge %s: %w", name, err)
	}
	if err := netlink.LinkSetUp(bridge); err != nil {
		return nil, false, fmt.Errorf("cannot set up bridge %s: %w", name, err)
	}
	port, err := find(strings.Replace(strings.Replace(name, naming.VLANPrefix, "vzu", 1), naming.OverlayPrefix,
		vxlanPrefix, 1))
	if err != nil {
		return bridge, false, err
	}
	return bridge, port == nil || port.Attrs().MasterIndex != bridge.Attrs().Index, nil
}

// attach creates a link, unless it exists, and adds it to a bridge.
func attach(bridge netlink.Link, l netlink.Link) error {
	name := l.Attrs().Name
	if err := netlink.LinkAdd(l); errors.Is(err, errors.ErrUnsupported) {
		return fmt.Errorf("cannot create %s: the kernel has no %s interfaces; load the module 8021q or vxlan",
			name, l.Type())
	} else if err != nil && !errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("cannot create %s: %w", name, err)
	}
	return addPort(bridge, name)
}

// addPort adds an interface to a bridge and brings it up.
func addPort(bridge netlink.Link, name string) error {
	l, err := netlink.LinkByName(name)
	if err != nil {
		return err
	}
	if err := netlink.LinkSetMaster(l, bridge); err != nil {
		return fmt.Errorf("cannot add %s to bridge %s: %w", name, bridge.Attrs().Name, err)
	}
	if err := netlink.LinkSetUp(l); err != nil {
		return fmt.Errorf("cannot add %s to bridge %s: %w", name, bridge.Attrs().Name, err)
	}
	return nil
}

// SetRoutes implements runtime.Network.
func (n *Network) SetRoutes(r runtime.Routes) error {
	syncOverlays := func() (err error) {
		for vni, remote := range r.Overlays {
			if failed := n.syncOverlay(vni, remote, r); failed != nil {
				err = errors.Join(err, fmt.Errorf("overlay %d: %w", vni, failed))
			}
		}
		return err
	}
	rules := func() error {
		return errors.Join(n.routePoolsToLAN(r.Routed), n.steering.SetRoutes(r),
			n.setRules(func(h *filter.Host) { h.Routes = &r }), n.forward(r.Forwards, r.Pools),
			n.applyEgress(r.Exits, r.OverlayPools), n.routeResolver(r.OverlayPools),
			n.floating.setRoutes(r))
	}
	// A migrated container misses frames until the overlays follow it, so they come first. But a bridge that gets its
	// first pool changes its MAC, which flushes its neighbours.
	if pools := fmt.Sprint(r.OverlayPools); n.overlayPools.Swap(pools) != pools {
		return errors.Join(rules(), syncOverlays(), n.confine(r), n.encrypt(r))
	}
	return errors.Join(syncOverlays(), rules(), n.confine(r), n.encrypt(r))
}

// syncOverlay updates an overlay's entries for NICs on other hosts. With NAT, the hosts are in the overlay too: a
// bridge takes the frames for the MAC of a port as its own, so the VXLAN interface has this host's.
func (n *Network) syncOverlay(vni int, remote []runtime.RemoteNIC, r runtime.Routes) error {
	if err := n.dropMovedEndpoint(vni); err != nil {
		return err
	}
	bridge, err := n.overlay(r.Overlay(vni))
	if err != nil {
		return err
	}
	vxlan, err := netlink.LinkByName(n.uplink(runtime.Segment{VNI: vni}))
	if err != nil {
		return err
	}
	if own, err := net.ParseMAC(r.Self.MAC); err == nil &&
		slices.ContainsFunc(r.Exits, func(e runtime.Egress) bool { return e.VNI == vni }) {
		if !bytes.Equal(own, vxlan.Attrs().HardwareAddr) {
			if err := netlink.LinkSetHardwareAddr(vxlan, own); err != nil {
				return fmt.Errorf("cannot set the MAC address of %s: %w", vxlan.Attrs().Name, err)
			}
			vxlan.Attrs().HardwareAddr = own
		}
		remote = slices.Clip(remote)
		for _, g := range r.Gateways {
			remote = append(remote, runtime.RemoteNIC{MAC: g.MAC, Host: g.Endpoint})
		}
	}
	entries, err := readOverlayEntries(bridge, vxlan)
	return errors.Join(err, entries.sync(remote)) // an interrupted dump must not delay a migrated container
}

// dropMovedEndpoint deletes an overlay's VXLAN interface if it sends from a former address of this host.
func (n *Network) dropMovedEndpoint(vni int) error {
	l, err := find(n.uplink(runtime.Segment{VNI: vni}))
	if vxlan, ok := l.(*netlink.Vxlan); ok {
		if local, _ := netip.AddrFromSlice(vxlan.SrcAddr); local.Unmap() != n.conf.Local && !local.IsUnspecified() {
			return netlink.LinkDel(l)
		}
	}
	return err
}
