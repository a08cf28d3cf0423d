package rtnl

import (
	"crypto/rand"
	"errors"
	"fmt"

	"github.com/mdlayher/netlink"
	iproute "github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/network/host/object"
)

// linkWriter changes one interface.
type linkWriter struct {
	view   *View
	want   object.Link
	have   *Link
	create func(object.Link) error
}

func (w linkWriter) applyAll(changes []object.LinkChange) error {
	for _, c := range changes {
		err := w.apply(c.Action)
		if w.have != nil && errors.Is(err, unix.ENODEV) { // a NIC disappears when its container exits
			return nil
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (w linkWriter) apply(action object.Action) error {
	switch action {
	case object.Delete:
		return w.send(unix.RTM_DELLINK)
	case object.Create:
		return w.create(w.want)
	case object.Replace:
		return w.replace()
	case object.Rename: // Linux 6.1 renames only an interface that is down
		if err := w.setFlag(unix.IFF_UP, false); err != nil {
			return err
		}
		return w.set(unix.IFLA_IFNAME, text(w.want.Name))
	case object.Mark:
		name := attribute(unix.IFLA_ALT_IFNAME, text(mark(w.want.Name)))
		return w.send(unix.RTM_NEWLINKPROP, attribute(unix.IFLA_PROP_LIST|unix.NLA_F_NESTED, name))
	case object.SetARP:
		return w.setFlag(unix.IFF_NOARP, w.want.NoARP)
	case object.SetMAC:
		return w.set(unix.IFLA_ADDRESS, w.want.MAC[:])
	case object.SetMTU:
		return w.set(unix.IFLA_MTU, number(max(w.want.MTU, w.want.MinMTU)))
	case object.SetMaster:
		return w.setMaster()
	case object.SetOptions:
		return w.setOptions()
	case object.SetUp:
		return w.setFlag(unix.IFF_UP, true)
	case object.Enable:
		return w.setPort(attribute(unix.IFLA_BRPORT_STATE, []byte{portForwarding}))
	}
	return fmt.Errorf("unknown action %d", action)
}

func (w linkWriter) send(kind netlink.HeaderType, attributes ...[]byte) error {
	parts := append([][]byte{header(unix.SizeofIfInfomsg, 0, w.have.Index)}, attributes...)
	_, err := w.view.request(kind, netlink.Acknowledge, parts...)
	return err
}

func (w linkWriter) set(kind uint16, value ...[]byte) error {
	return w.send(unix.RTM_NEWLINK, attribute(kind, value...))
}

func (w linkWriter) setFlag(flag int, on bool) error {
	message := header(unix.SizeofIfInfomsg, 0, w.have.Index)
	if on {
		copy(message[8:], number(flag))
	}
	copy(message[12:], number(flag))
	_, err := w.view.request(unix.RTM_NEWLINK, netlink.Acknowledge, message)
	return err
}

func (w linkWriter) replace() error {
	if w.have.Type != w.want.Type {
		return fmt.Errorf("another interface has that name and is no %s; remove or rename it", w.want.Type)
	}
	if err := w.send(unix.RTM_DELLINK); err != nil {
		return err
	}
	return w.create(w.want)
}

func (w linkWriter) setMaster() error {
	if w.want.Master == "" {
		return w.set(unix.IFLA_MASTER, number(0))
	}
	index, err := w.view.index(w.want.Master)
	if err != nil {
		return err
	}
	return w.set(unix.IFLA_MASTER, number(index))
}

func (w linkWriter) setOptions() (err error) {
	encode := func(o option) []byte {
		value := make([]byte, o.size)
		if w.want.Options&o.flag != 0 {
			value[0] = 1
		}
		return attribute(uint16(o.kind), value)
	}
	if w.want.Type != object.Bridge {
		var all []byte
		for _, o := range portOptions() {
			all = append(all, encode(o)...)
		}
		return w.setPort(all)
	}
	for _, o := range bridgeOptions() {
		if (w.want.Options^w.have.Options)&o.flag != 0 { // a kernel may lack the others
			kind := attribute(unix.IFLA_INFO_KIND, text(object.Bridge))
			err = errors.Join(err, w.set(unix.IFLA_LINKINFO, kind, attribute(unix.IFLA_INFO_DATA, encode(o))))
		}
	}
	return err
}

func (w linkWriter) setPort(attributes []byte) error {
	return w.set(unix.IFLA_LINKINFO, attribute(unix.IFLA_INFO_SLAVE_DATA, attributes))
}

// ErrNoLink reports that an object needs another interface, such as its bridge.
var ErrNoLink = errors.New("there is no interface")

// index returns the index of an interface that must exist.
func (v *View) index(name string) (int, error) {
	l, err := v.Link(name)
	if err != nil {
		return 0, err
	}
	if l == nil {
		return 0, fmt.Errorf("%w %s", ErrNoLink, name)
	}
	return l.Index, nil
}

// Create creates a bridge, a veth pair, a VLAN or a VXLAN. It calls encrypted to create an encrypted VXLAN.
func Create(want object.Link, encrypted func(iproute.Vxlan) error) (err error) {
	attrs := iproute.NewLinkAttrs()
	attrs.Name = want.Name
	attrs.MTU = max(want.MTU, want.MinMTU)
	switch want.Type {
	case object.Bridge:
		if want.MAC == (object.MAC{}) { // without a MAC of its own, a bridge would take that of a port
			want.MAC = RandomMAC()
		}
		attrs.HardwareAddr = want.MAC[:]
		err = iproute.LinkAdd(&iproute.Bridge{LinkAttrs: attrs, MulticastSnooping: new(false)})
	case object.Veth:
		veth := &iproute.Veth{LinkAttrs: attrs, PeerName: want.Peer.Name, PeerMTU: uint32(attrs.MTU)}
		if want.Peer.PID != 0 {
			veth.PeerHardwareAddr = want.Peer.MAC[:]
			veth.PeerNamespace = iproute.NsPid(want.Peer.PID)
		}
		err = iproute.LinkAdd(veth)
	case object.VLAN:
		parent, missing := iproute.LinkByName(want.Parent)
		if missing != nil {
			return fmt.Errorf("VLAN %d on %s: %w", want.ID, want.Parent, missing)
		}
		attrs.ParentIndex = parent.Attrs().Index
		err = iproute.LinkAdd(&iproute.Vlan{LinkAttrs: attrs, VlanId: want.ID})
	case object.VXLAN:
		vxlan := iproute.Vxlan{LinkAttrs: attrs, VxlanId: want.ID, Port: want.Port, SrcAddr: want.Local.AsSlice()}
		if want.Encrypted {
			return encrypted(vxlan)
		}
		err = iproute.LinkAdd(&vxlan)
	}
	if errors.Is(err, errors.ErrUnsupported) {
		module := string(want.Type)
		if want.Type == object.VLAN {
			module = "8021q"
		}
		return fmt.Errorf("the kernel has no %s interfaces; load the module %s", want.Type, module)
	}
	return err
}

// RandomMAC returns a locally administered MAC.
func RandomMAC() object.MAC {
	mac := object.MAC{2}
	_, _ = rand.Read(mac[1:]) // it never fails
	return mac
}
