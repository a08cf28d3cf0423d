package firewall

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/network/packet"
)

// prefix begins the names of the interfaces and tables of probes.
const prefix = "vzprobe"

// tap is an interface that exists until its descriptor is closed.
type tap struct {
	fd   int
	link netlink.Link
}

func openTap() (*tap, error) {
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("failed to open /dev/net/tun: %w", err)
	}
	t := &tap{fd: fd}
	if err := t.create(); err != nil {
		t.close()
		return nil, fmt.Errorf("failed to create a tap interface: %w", err)
	}
	return t, nil
}

func (t *tap) create() error {
	request, err := unix.NewIfreq(prefix + "%d")
	if err != nil {
		return err
	}
	request.SetUint16(unix.IFF_TAP | unix.IFF_NO_PI)
	if err := unix.IoctlIfreq(t.fd, unix.TUNSETIFF, request); err != nil {
		return err
	}
	if t.link, err = netlink.LinkByName(request.Name()); err != nil {
		return err
	}
	err = os.WriteFile("/proc/sys/net/ipv6/conf/"+request.Name()+"/disable_ipv6", []byte("1"), 0)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	// A bridge without an address of its own takes the lowest one of its ports.
	highest := net.HardwareAddr{0xfe, 0xff, 0xff, 0xff, 0xff, 0xff}
	if err := netlink.LinkSetHardwareAddr(t.link, highest); err != nil {
		return err
	}
	return netlink.LinkSetUp(t.link)
}

// close deletes the interface itself, because a child between fork and exec may have the descriptor too.
func (t *tap) close() {
	if t.link != nil {
		_ = netlink.LinkDel(t.link) // otherwise it ends with the last descriptor
	}
	unix.Close(t.fd)
}

// stationMAC returns the address of an imagined machine behind an interface. It ends with the interface's index.
func stationMAC(l netlink.Link) net.HardwareAddr {
	return binary.BigEndian.AppendUint32([]byte{0xfe, 0x76}, uint32(l.Attrs().Index))
}

// join makes the tap a port of a bridge.
func (t *tap) join(bridge netlink.Link) error {
	if err := netlink.LinkSetNoMaster(t.link); err != nil {
		return err
	}
	if err := netlink.LinkSetMTU(t.link, bridge.Attrs().MTU); err != nil { // a bridge takes the lowest MTU of its ports
		return err
	}
	if err := netlink.LinkSetMaster(t.link, bridge); err != nil {
		return err
	}
	return netlink.NeighSet(&netlink.Neigh{
		LinkIndex: t.link.Attrs().Index, Family: unix.AF_BRIDGE, State: netlink.NUD_NOARP, Flags: netlink.NTF_MASTER,
		HardwareAddr: stationMAC(t.link),
	})
}

// redirect makes each frame from a stationMAC arrive at that station's interface, which needs no change for it.
func (t *tap) redirect() error {
	const indexOffset = 8
	program, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.SchedCLS, Instructions: asm.Instructions{
		asm.Mov.Reg(asm.R6, asm.R1),
		asm.LoadAbs(indexOffset, asm.Word),
		asm.Mov.Reg(asm.R1, asm.R0),
		asm.Mov.Imm(asm.R2, unix.BPF_F_INGRESS),
		asm.FnRedirect.Call(),
		asm.Return(),
	}})
	if err != nil {
		return err
	}
	defer program.Close()
	index := t.link.Attrs().Index
	err = netlink.QdiscAdd(&netlink.Clsact{QdiscAttrs: netlink.QdiscAttrs{
		LinkIndex: index, Parent: netlink.HANDLE_CLSACT, Handle: netlink.MakeHandle(0xffff, 0),
	}})
	if err != nil {
		return err
	}
	return netlink.FilterAdd(&netlink.BpfFilter{
		FilterAttrs: netlink.FilterAttrs{
			LinkIndex: index, Parent: netlink.HANDLE_MIN_INGRESS, Protocol: unix.ETH_P_ALL, Priority: 1,
		},
		Fd: program.FD(), Name: prefix, DirectAction: true,
	})
}

// receive makes the tap receive an IP packet.
func (t *tap) receive(from, to net.HardwareAddr, ip []byte) error {
	frame := packet.Frame{From: from, To: make(net.HardwareAddr, 6), Type: unix.ETH_P_IP, Payload: ip}
	copy(frame.To, to) // a tunnel has no address
	if ip[0]>>4 == 6 {
		frame.Type = unix.ETH_P_IPV6
	}
	_, err := unix.Write(t.fd, frame.Bytes())
	return err
}
