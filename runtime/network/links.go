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
	Link          uint32 // what it lies on, or its other end
	Name, Kind    string
	MAC           net.HardwareAddr
	MTU, Flags    uint32
	Data          []byte // what only its kind has, as the kernel says it
	Port          []byte // the same of it as a port of a bridge
	Card          bool   // its other end is elsewhere
}

// settable are the flags that are not the kernel's to say.
const settable = unix.IFF_UP | unix.IFF_NOARP | unix.IFF_PROMISC | unix.IFF_ALLMULTI | unix.IFF_MULTICAST

// made says that the container has made it.
func (i iface) made() bool { return i.Name != "lo" && !i.Card }

// kinds are those that can be made again, with the settings that go along; the kernel says more than it lets itself be told. Tunnels have
// keys, peers and tables besides.
func kinds() map[string][]uint16 {
	return map[string][]uint16{
		"dummy": nil, "veth": nil,
		"macvlan": {unix.IFLA_MACVLAN_MODE},
		"vlan":    {unix.IFLA_VLAN_ID, unix.IFLA_VLAN_PROTOCOL, unix.IFLA_VLAN_FLAGS, unix.IFLA_VLAN_EGRESS_QOS, unix.IFLA_VLAN_INGRESS_QOS},
		"bridge": {
			unix.IFLA_BR_FORWARD_DELAY, unix.IFLA_BR_HELLO_TIME, unix.IFLA_BR_MAX_AGE, unix.IFLA_BR_AGEING_TIME, unix.IFLA_BR_STP_STATE, unix.IFLA_BR_PRIORITY,
			unix.IFLA_BR_GROUP_FWD_MASK, unix.IFLA_BR_MCAST_SNOOPING, unix.IFLA_BR_MCAST_QUERIER, unix.IFLA_BR_NF_CALL_IPTABLES, unix.IFLA_BR_NF_CALL_IP6TABLES,
		},
	}
}

func (i iface) movable() bool {
	_, known := kinds()[i.Kind]
	return known && (i.Kind != "bridge" || !bytes.Equal(attribute(i.Data, unix.IFLA_BR_VLAN_FILTERING), []byte{1}))
}

// fallback says that it is one of those that the kernel gives to every network when a module for tunnels is loaded, and unused.
func (i iface) fallback() bool {
	names := []string{"tunl0", "sit0", "gre0", "gretap0", "erspan0", "ip_vti0", "ip6_vti0", "ip6tnl0", "ip6gre0"}
	return i.Flags&unix.IFF_UP == 0 && slices.Contains(names, i.Name)
}

// readInterfaces lists those of the network namespace that it runs in.
func readInterfaces() (all []iface, err error) {
	err = dump(unix.NETLINK_ROUTE, unix.RTM_GETLINK, make([]byte, unix.SizeofIfInfomsg), func(m []byte) error {
		a, err := parse(m, unix.SizeofIfInfomsg)
		if err != nil {
			return err
		}
		info := a.get(unix.IFLA_LINKINFO)
		i := iface{
			Index: native(m[4:]), Flags: native(m[8:]) & settable, Name: text(a.get(unix.IFLA_IFNAME)), MAC: a.get(unix.IFLA_ADDRESS),
			Master: native(a.get(unix.IFLA_MASTER)), Link: native(a.get(unix.IFLA_LINK)), MTU: native(a.get(unix.IFLA_MTU)),
			Kind: text(attribute(info, unix.IFLA_INFO_KIND)), Data: attribute(info, unix.IFLA_INFO_DATA), Port: attribute(info, unix.IFLA_INFO_SLAVE_DATA),
		}
		if i.Card = i.Kind == "veth" && a.get(unix.IFLA_LINK_NETNSID) != nil; !i.fallback() {
			all = append(all, i)
		}
		return nil
	})
	return all, err
}

// numbering says which index an interface has here, by the one that it had.
type numbering map[uint32]uint32

// makeInterfaces makes those that the container had made, still down. They keep their indexes, which programs remember, unless a card has
// it now.
func makeInterfaces(want, have []iface) (here numbering, failed error) {
	here = numbering{}
	var free uint32
	for _, i := range slices.Concat(want, have) {
		free = max(free, i.Index+1)
	}
	for _, w := range want {
		same := slices.IndexFunc(have, func(h iface) bool { return h.Name == w.Name || bytes.Equal(h.MAC, w.MAC) })
		switch {
		case !w.made() && same < 0:
			failed = errors.Join(failed, fmt.Errorf("the other end of its interface %s is not here", w.Name))
		case !w.made():
			here[w.Index] = have[same].Index
		case slices.ContainsFunc(have, func(h iface) bool { return h.Index == w.Index }):
			here[w.Index] = free
			free++
		default:
			here[w.Index] = w.Index
		}
	}
	for _, w := range want {
		if !w.made() || w.Kind == "veth" && w.Link < w.Index { // that comes with its other end
			continue
		}
		if err := w.create(want, here); err != nil {
			failed = errors.Join(failed, fmt.Errorf("make its interface %s: %w", w.Name, err))
		}
	}
	return here, failed
}

// create makes it. Nothing of what it is told can name another namespace.
func (i iface) create(all []iface, here numbering) error {
	if !i.movable() {
		return fmt.Errorf("one of the kind %s cannot be moved", i.Kind)
	}
	said, err := parse(i.Data, 0)
	if err != nil {
		return err
	}
	if flags := said.get(unix.IFLA_VLAN_FLAGS); i.Kind == "vlan" && len(flags) == 8 {
		binary.NativeEndian.PutUint32(flags[4:], 0x1f) // which of them are meant: the kernel says all, and takes only those that there are
	}
	m, data := i.describe(here), said.such(oneOf(kinds()[i.Kind]...))
	if i.Kind == "veth" {
		peer := slices.IndexFunc(all, func(p iface) bool { return p.Index == i.Link })
		if peer < 0 {
			return errors.New("it has no other end")
		}
		data = attr(nl.VETH_INFO_PEER, all[peer].describe(here))
	} else if i.Link != 0 {
		m = append(m, attr(unix.IFLA_LINK, nl.Uint32Attr(here[i.Link]))...)
	}
	info := attr(unix.IFLA_INFO_KIND, []byte(i.Kind))
	if len(data) > maxAttribute {
		return errors.New("too much is said of it")
	} else if len(data) > 0 {
		info = append(info, attr(unix.IFLA_INFO_DATA, data)...)
	}
	return tell(unix.NETLINK_ROUTE, unix.RTM_NEWLINK, unix.NLM_F_CREATE|unix.NLM_F_EXCL, append(m, attr(unix.IFLA_LINKINFO, info)...))
}

func (i iface) describe(here numbering) []byte {
	return slices.Concat(linkHead(here[i.Index], 0, 0), i.named(), attr(unix.IFLA_ADDRESS, i.MAC[:min(len(i.MAC), 6)]))
}

func (i iface) named() []byte {
	return attr(unix.IFLA_IFNAME, nl.ZeroTerminated(i.Name[:min(len(i.Name), unix.IFNAMSIZ)]))
}

// setPort says what its bridge lets through it, if it is in one.
func (i iface) setPort(here numbering) error {
	said, err := parse(i.Port[:min(len(i.Port), maxAttribute)], 0)
	if err != nil || len(said) == 0 {
		return err
	}
	flags := said.such(oneOf(unix.IFLA_BRPORT_MODE, unix.IFLA_BRPORT_ISOLATED, unix.IFLA_BRPORT_LEARNING, unix.IFLA_BRPORT_UNICAST_FLOOD, unix.IFLA_BRPORT_GUARD))
	return tell(unix.NETLINK_ROUTE, unix.RTM_NEWLINK, 0, append(linkHead(here[i.Index], 0, 0), attr(unix.IFLA_LINKINFO, attr(unix.IFLA_INFO_SLAVE_DATA, flags))...))
}

func linkHead(index, flags, change uint32) []byte {
	return (&nl.IfInfomsg{IfInfomsg: unix.IfInfomsg{Index: int32(index), Flags: flags, Change: change}}).Serialize()
}

// raiseInterfaces gives all of them the names, flags, bridges and sizes of packets that they had. A card stays up, and takes no larger packets
// than this host's network.
func raiseInterfaces(want, have []iface, here numbering) (failed error) {
	for _, w := range want {
		if at := slices.IndexFunc(have, func(h iface) bool { return h.Index == here[w.Index] }); at >= 0 {
			h := have[at]
			if w.Card {
				w.Flags, w.MTU = w.Flags|unix.IFF_UP, min(w.MTU, h.MTU)
			}
			if w.Flags == h.Flags && w.MTU == h.MTU && w.Name == h.Name && w.Master == 0 {
				continue
			}
		}
		m := slices.Concat(linkHead(here[w.Index], w.Flags, settable), attr(unix.IFLA_MTU, nl.Uint32Attr(w.MTU)), attr(unix.IFLA_MASTER, nl.Uint32Attr(here[w.Master])))
		if err := cmp.Or(tell(unix.NETLINK_ROUTE, unix.RTM_SETLINK, 0, append(m, w.named()...)), w.setPort(here)); err != nil {
			failed = errors.Join(failed, fmt.Errorf("set up its interface %s: %w", w.Name, err))
		}
	}
	return failed
}
