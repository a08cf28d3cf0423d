package network

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"slices"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// iface is an interface inside a container.
type iface struct {
	Index, Master uint32
	Link          uint32 // parent interface or veth peer
	Name, Kind    string
	MAC           net.HardwareAddr
	MTU, Flags    uint32
	Carrier       bool
	Data          []byte // IFLA_INFO_DATA
	Port          []byte // IFLA_INFO_SLAVE_DATA, for a bridge port
	IsNIC         bool   // a veth whose peer is in another namespace
	LeadsInward   bool   `json:",omitempty"` // set instead of IsNIC if that is a namespace inside the container
	linkNamespace []byte // the ID of the namespace that has Link, unless that is this one
	ChangedMAC    bool   // a NIC to which the container has given another MAC

	Settings   []byte // attributes; see settingKinds
	OtherNames []byte `json:",omitempty"` // IFLA_PROP_LIST
	hasToken   bool   // `ip token` has set the second half of its IPv6 addresses

	// Only Layout.Read sets these.
	Offloads  map[string]bool    // requested features, by the names of `ethtool -k`
	Multicast []net.HardwareAddr `json:",omitempty"` // added by `ip maddress`
	WireGuard *wireGuard         `json:",omitempty"`
}

// settable are the interface flags that user space controls.
const settable = unix.IFF_UP | unix.IFF_NOARP | unix.IFF_PROMISC | unix.IFF_ALLMULTI | unix.IFF_MULTICAST |
	unix.IFF_DYNAMIC | unix.IFF_NOTRAILERS | unix.IFF_DEBUG

// createdInside reports whether the container created the interface.
func (i iface) createdInside() bool { return i.Name != "lo" && !i.IsNIC }

// kinds returns the interface kinds that can be recreated, with the attributes to copy. The kernel reports more
// attributes than it accepts. VXLAN and GRE are missing because they also have tables and an underlay.
func kinds() map[string][]uint16 {
	return map[string][]uint16{
		"dummy": nil, "veth": nil, "tun": nil, wireGuardKind: nil,
		"macvlan": {unix.IFLA_MACVLAN_MODE, unix.IFLA_MACVLAN_FLAGS, unix.IFLA_MACVLAN_BC_QUEUE_LEN},
		"vlan": {
			unix.IFLA_VLAN_ID, unix.IFLA_VLAN_PROTOCOL, unix.IFLA_VLAN_FLAGS, unix.IFLA_VLAN_EGRESS_QOS,
			unix.IFLA_VLAN_INGRESS_QOS,
		},
		"bridge": {
			unix.IFLA_BR_FORWARD_DELAY, unix.IFLA_BR_HELLO_TIME, unix.IFLA_BR_MAX_AGE, unix.IFLA_BR_AGEING_TIME,
			unix.IFLA_BR_STP_STATE, unix.IFLA_BR_PRIORITY,
			unix.IFLA_BR_GROUP_FWD_MASK, unix.IFLA_BR_MCAST_SNOOPING, unix.IFLA_BR_MCAST_QUERIER,
			unix.IFLA_BR_NF_CALL_IPTABLES, unix.IFLA_BR_NF_CALL_IP6TABLES, unix.IFLA_BR_NF_CALL_ARPTABLES,
			unix.IFLA_BR_GROUP_ADDR, unix.IFLA_BR_MULTI_BOOLOPT, unix.IFLA_BR_FDB_MAX_LEARNED,
			unix.IFLA_BR_MCAST_ROUTER, unix.IFLA_BR_MCAST_QUERY_USE_IFADDR, unix.IFLA_BR_MCAST_HASH_MAX,
			unix.IFLA_BR_MCAST_LAST_MEMBER_CNT, unix.IFLA_BR_MCAST_LAST_MEMBER_INTVL,
			unix.IFLA_BR_MCAST_STARTUP_QUERY_CNT, unix.IFLA_BR_MCAST_STARTUP_QUERY_INTVL,
			unix.IFLA_BR_MCAST_MEMBERSHIP_INTVL, unix.IFLA_BR_MCAST_QUERIER_INTVL, unix.IFLA_BR_MCAST_QUERY_INTVL,
			unix.IFLA_BR_MCAST_QUERY_RESPONSE_INTVL, unix.IFLA_BR_MCAST_STATS_ENABLED,
			unix.IFLA_BR_MCAST_IGMP_VERSION, unix.IFLA_BR_MCAST_MLD_VERSION,
		},
	}
}

func (i iface) migratable() bool {
	_, known := kinds()[i.Kind]
	filtersVLANs := i.Kind == "bridge" && bytes.Equal(attribute(i.Data, unix.IFLA_BR_VLAN_FILTERING), []byte{1})
	listsSources := i.Kind == "macvlan" && native(attribute(i.Data, unix.IFLA_MACVLAN_MACADDR_COUNT)) > 0
	hasParentElsewhere := i.Kind != "veth" && i.linkNamespace != nil
	return known && !filtersVLANs && !listsSources && !hasParentElsewhere
}

// fallback reports whether i is an unused fallback device. Loading a tunnel module adds one to every network namespace.
func (i iface) fallback() bool {
	names := []string{"tunl0", "sit0", "gre0", "gretap0", "erspan0", "ip_vti0", "ip6_vti0", "ip6tnl0", "ip6gre0"}
	return i.Flags&unix.IFF_UP == 0 && slices.Contains(names, i.Name)
}

// readInterfaces lists the interfaces of the current network namespace.
func readInterfaces() (all []iface, err error) {
	bound := newBudget()
	err = Dump(unix.NETLINK_ROUTE, unix.RTM_GETLINK, make([]byte, unix.SizeofIfInfomsg), func(m []byte) error {
		a, err := parse(m, unix.SizeofIfInfomsg)
		if err != nil {
			return err
		}
		info := a.get(unix.IFLA_LINKINFO)
		i := iface{
			Index: native(m[4:]), Flags: native(m[8:]) & settable, Name: text(a.get(unix.IFLA_IFNAME)),
			MAC:    a.get(unix.IFLA_ADDRESS),
			Master: native(a.get(unix.IFLA_MASTER)), Link: native(a.get(unix.IFLA_LINK)),
			MTU:  native(a.get(unix.IFLA_MTU)),
			Kind: text(attribute(info, unix.IFLA_INFO_KIND)), Data: attribute(info, unix.IFLA_INFO_DATA),
			Port:    attribute(info, unix.IFLA_INFO_SLAVE_DATA),
			Carrier: native(m[8:])&unix.IFF_LOWER_UP != 0, OtherNames: a.get(unix.IFLA_PROP_LIST),
		}
		i.Settings = a.encode(settingKinds(i.Kind))
		token := attribute(attribute(a.get(unix.IFLA_AF_SPEC), unix.AF_INET6), unix.IFLA_INET6_TOKEN)
		i.hasToken = len(token) > 0 && !net.IP(token).IsUnspecified()
		i.linkNamespace = a.get(unix.IFLA_LINK_NETNSID)
		i.IsNIC = i.Kind == "veth" && i.linkNamespace != nil
		if !i.fallback() {
			all = append(all, i)
		}
		return bound.Spend("the network interfaces", len(m))
	})
	return all, err
}

// indexMap maps interface indexes on the source to those on the target.
type indexMap map[uint32]uint32

// createInterfaces recreates the interfaces that the container had created and leaves them down. Programs remember
// interface indexes, so each keeps its index unless a NIC now uses it.
func createInterfaces(want, have []iface, tuns *tunFiles) (here indexMap, failed error) {
	here = indexMap{}
	var free uint32
	for _, i := range slices.Concat(want, have) {
		free = max(free, i.Index+1)
	}
	for _, w := range want {
		same := slices.IndexFunc(have, func(h iface) bool { return h.Name == w.Name || bytes.Equal(h.MAC, w.MAC) })
		switch {
		case !w.createdInside() && same < 0:
			failed = errors.Join(failed, fmt.Errorf("the peer of interface %s does not exist on this host", w.Name))
		case !w.createdInside():
			here[w.Index] = have[same].Index
		case slices.ContainsFunc(have, func(h iface) bool { return h.Index == w.Index }):
			here[w.Index] = free
			free++
		default:
			here[w.Index] = w.Index
		}
	}
	for _, w := range want {
		createdWithPeer := w.Kind == "veth" && !w.LeadsInward && w.Link < w.Index
		if !w.createdInside() || createdWithPeer {
			continue
		}
		if w.Kind == wireGuardKind {
			if err := w.createWireGuard(here); err != nil {
				failed = errors.Join(failed, fmt.Errorf("%w %s: %w", ErrWireGuard, w.Name, err))
			}
			continue
		}
		create := func() error { return w.create(want, here) }
		if w.Kind == "tun" {
			create = func() error { return tuns.create(w, here[w.Index]) }
		}
		if err := create(); err != nil {
			failed = errors.Join(failed, fmt.Errorf("failed to create interface %s: %w", w.Name, err))
		}
	}
	return here, failed
}

// create creates the interface. None of the copied attributes can refer to another namespace.
func (i iface) create(all []iface, here indexMap) error {
	if !i.migratable() {
		return fmt.Errorf("interfaces of kind %s cannot be migrated", i.Kind)
	}
	reported, err := parse(i.Data, 0)
	if err != nil {
		return err
	}
	if flags := reported.get(unix.IFLA_VLAN_FLAGS); i.Kind == "vlan" && len(flags) == 8 {
		// The mask: the kernel reports all bits but accepts only defined flags.
		binary.NativeEndian.PutUint32(flags[4:], 0x1f)
	}
	if options := reported.get(unix.IFLA_BR_MULTI_BOOLOPT); i.Kind == "bridge" && len(options) == 8 {
		copy(options[4:], options[:4]) // the mask: a kernel can refuse even to clear an option that it lacks
	}
	m := i.describe(here)
	data := reported.encode(oneOf(kinds()[i.Kind]...))
	if i.isUnusedBridge(all) {
		m = slices.Concat(linkHead(here[i.Index], 0, 0), i.named())
		reported.remove(unix.IFLA_BR_PRIORITY)
		data = reported.encode(oneOf(kinds()[i.Kind]...))
	}
	if i.LeadsInward {
		data = attr(nl.VETH_INFO_PEER, i.waitingPeer())
	} else if i.Kind == "veth" {
		peer := slices.IndexFunc(all, func(p iface) bool { return p.Index == i.Link })
		if peer < 0 {
			return errors.New("its veth peer is missing")
		}
		data = attr(nl.VETH_INFO_PEER, all[peer].describe(here))
	} else if i.Link != 0 {
		m = append(m, attr(unix.IFLA_LINK, nl.Uint32Attr(here[i.Link]))...)
	}
	info := attr(unix.IFLA_INFO_KIND, []byte(i.Kind))
	if len(data) > maxAttribute {
		return errors.New("its attributes are too large")
	} else if len(data) > 0 {
		info = append(info, attr(unix.IFLA_INFO_DATA, data)...)
	}
	return execute(unix.NETLINK_ROUTE, unix.RTM_NEWLINK, unix.NLM_F_CREATE|unix.NLM_F_EXCL,
		append(m, attr(unix.IFLA_LINKINFO, info)...))
}

// isUnusedBridge reports whether a bridge has the carrier of a new one. Setting its MAC or its priority would take that
// carrier away until it gets a port. Its MAC is still random, and its first port replaces it.
func (i iface) isUnusedBridge(all []iface) bool {
	hasPorts := slices.ContainsFunc(all, func(p iface) bool { return p.Master == i.Index })
	return i.Kind == "bridge" && i.Carrier && !hasPorts
}

func (i iface) describe(here indexMap) []byte {
	return slices.Concat(linkHead(here[i.Index], 0, 0), i.named(), attr(unix.IFLA_ADDRESS, i.MAC[:min(len(i.MAC), 6)]))
}

func (i iface) named() []byte {
	return attr(unix.IFLA_IFNAME, nl.ZeroTerminated(i.Name[:min(len(i.Name), unix.IFNAMSIZ)]))
}

// setPort sets the bridge port options of the interface, if it is in a bridge.
func (i iface) setPort(here indexMap) error {
	reported, err := parse(i.Port[:min(len(i.Port), maxAttribute)], 0)
	if err != nil || len(reported) == 0 {
		return err
	}
	flags := reported.encode(oneOf(unix.IFLA_BRPORT_MODE, unix.IFLA_BRPORT_ISOLATED, unix.IFLA_BRPORT_LEARNING,
		unix.IFLA_BRPORT_UNICAST_FLOOD, unix.IFLA_BRPORT_GUARD, unix.IFLA_BRPORT_PRIORITY, unix.IFLA_BRPORT_COST,
		unix.IFLA_BRPORT_PROTECT, unix.IFLA_BRPORT_FAST_LEAVE, unix.IFLA_BRPORT_PROXYARP,
		unix.IFLA_BRPORT_PROXYARP_WIFI, unix.IFLA_BRPORT_MULTICAST_ROUTER, unix.IFLA_BRPORT_MCAST_FLOOD,
		unix.IFLA_BRPORT_MCAST_TO_UCAST, unix.IFLA_BRPORT_BCAST_FLOOD, unix.IFLA_BRPORT_GROUP_FWD_MASK,
		unix.IFLA_BRPORT_NEIGH_SUPPRESS, unix.IFLA_BRPORT_LOCKED, unix.IFLA_BRPORT_MAB,
		unix.IFLA_BRPORT_MCAST_MAX_GROUPS))
	return execute(unix.NETLINK_ROUTE, unix.RTM_NEWLINK, 0,
		append(linkHead(here[i.Index], 0, 0), attr(unix.IFLA_LINKINFO, attr(unix.IFLA_INFO_SLAVE_DATA, flags))...))
}

func linkHead(index, flags, change uint32) []byte {
	return (&nl.IfInfomsg{IfInfomsg: unix.IfInfomsg{Index: int32(index), Flags: flags, Change: change}}).Serialize()
}

// configureInterfaces restores the name, flags, bridge, MTU and changed MAC of each interface. A NIC stays up, and its
// MTU is capped at that of this host's network.
func configureInterfaces(want, have []iface, here indexMap) (failed error) {
	for _, w := range want {
		rename := false // createInterfaces has named those that it created
		if at := slices.IndexFunc(have, func(h iface) bool { return h.Index == here[w.Index] }); at >= 0 {
			h := have[at]
			rename = w.Name != h.Name
			if w.IsNIC {
				w.Flags = w.Flags | unix.IFF_UP
				w.MTU = min(w.MTU, h.MTU)
			}
			sameSettings := w.Flags == h.Flags && w.MTU == h.MTU && w.Name == h.Name
			if sameSettings && w.Master == 0 && !w.ChangedMAC {
				continue
			}
		}
		m := slices.Concat(linkHead(here[w.Index], w.Flags, settable), attr(unix.IFLA_MTU, nl.Uint32Attr(w.MTU)),
			attr(unix.IFLA_MASTER, nl.Uint32Attr(here[w.Master])))
		if w.ChangedMAC {
			m = append(m, attr(unix.IFLA_ADDRESS, w.MAC[:min(len(w.MAC), 6)])...)
		}
		// Linux 6.1 refuses a name for an interface that is up, even the one that it has.
		if rename {
			m = append(m, w.named()...)
		}
		set := func(m []byte) error { return execute(unix.NETLINK_ROUTE, unix.RTM_SETLINK, 0, m) }
		err := set(m)
		if rename && errors.Is(err, unix.EBUSY) {
			err = cmp.Or(set(linkHead(here[w.Index], 0, unix.IFF_UP)), set(m))
		}
		if err := cmp.Or(err, w.setPort(here)); err != nil {
			if w.Kind == wireGuardKind {
				err = fmt.Errorf("%w: %w", ErrWireGuard, err)
			}
			failed = errors.Join(failed, fmt.Errorf("failed to configure interface %s: %w", w.Name, err))
		}
	}
	return failed
}
