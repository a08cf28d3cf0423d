package network

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/converge"
	"github.com/vzcluster/vzcluster/runtime/network/host/desired"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
	"github.com/vzcluster/vzcluster/runtime/network/packet"
)

// Limits of the packet buffer of one NIC. Further frames are dropped, and their senders retransmit them.
const (
	maxBuffered      = 4096
	maxBufferedBytes = 8 << 20
)

// vnetHeader is the length of the virtio_net_hdr before each frame, which describes pending checksum and segmentation
// offloads.
const vnetHeader = 10

// nicBuffer buffers the frames for one NIC from a packet socket.
type nicBuffer struct {
	f          *os.File
	link       netlink.Link // on which it listens
	mac        net.HardwareAddr
	nic        runtime.NIC
	done       chan struct{} // closed when collect returns
	onMigrated func()        // called once the container is on the target

	mu     sync.Mutex
	frames [][]byte
	bytes  int
	taken  bool
}

// Hold implements runtime.Network. It captures frames on the uplink: those from the LAN as they arrive, and those from
// this host's containers as the bridge floods them. Capturing stops when the container announces itself on the target.
func (t *transfer) Hold(nics []runtime.NIC) (runtime.BufferedPackets, error) {
	var all packetBuffer
	for _, nic := range nics {
		uplink := t.uplink(nic.Segment)
		if uplink == "" {
			uplink = outerPort(cmp.Or(nic.Segment.Bridge, t.conf.Bridge))
		}
		if uplink == "" {
			continue
		}
		sources := []string{uplink}
		if nic.Segment.VNI != 0 { // until HoldAll, what this host routes to the container does not pass the uplink
			sources = append(sources, naming.Overlay(nic.Segment.VNI))
		}
		for _, source := range sources {
			h, err := t.bufferNIC(nic, source)
			if err != nil {
				all.Close()
				return nil, err
			}
			all = append(all, h)
		}
	}
	return all, nil
}

// outerPort guesses the uplink of a bridge that the agent did not create. It prefers a physical interface or one
// stacked on it, then any port that is not a container's. It returns "" if there is none.
func outerPort(bridge string) (name string) {
	ports, _ := os.ReadDir(filepath.Join("/sys/class/net", bridge, "brif"))
	for _, p := range ports {
		if kind := strings.TrimRight(p.Name(), "0123456789."); kind == "vz" || kind == naming.StandIn("vz") {
			continue
		}
		name = p.Name()
		parts, _ := os.ReadDir(filepath.Join("/sys/class/net", name))
		if slices.ContainsFunc(parts,
			func(e os.DirEntry) bool { return e.Name() == "device" || strings.HasPrefix(e.Name(), "lower_") }) {
			break
		}
	}
	return name
}

func (t *transfer) bufferNIC(nic runtime.NIC, uplink string) (*nicBuffer, error) {
	mac, err := net.ParseMAC(nic.MAC)
	if err != nil {
		return nil, fmt.Errorf("failed to buffer packets: %w", err)
	}
	link, err := netlink.LinkByName(uplink)
	if err != nil {
		return nil, fmt.Errorf("failed to buffer packets on uplink %s: %w", uplink, err)
	}
	// protocol 0 receives nothing until it is bound
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return nil, fmt.Errorf("failed to buffer packets: %w", err)
	}
	h := &nicBuffer{
		f: os.NewFile(uintptr(fd), "frames"), link: link, mac: mac, nic: nic, done: make(chan struct{}),
		onMigrated: func() {},
	}
	if nic.Segment.Routed {
		h.onMigrated = sync.OnceFunc(func() { t.releaseRoutes(nic) })
	}
	if err := listenFor(fd, mac, link.Attrs().Index); err != nil {
		h.f.Close()
		return nil, fmt.Errorf("failed to buffer packets: %w", err)
	}
	go h.collect()
	return h, nil
}

// releaseRoutes removes the routes to a routed NIC that has migrated away, although its port may still exist.
func (t *transfer) releaseRoutes(nic runtime.NIC) {
	routed, err := converge.Routed()
	for id, addresses := range routed {
		isRouted := func(p netip.Prefix) bool { return slices.Contains(addresses, p.Addr()) }
		if !slices.ContainsFunc(nic.Addresses, isRouted) {
			continue
		}
		c := t.state.Lock(id)
		c.Left = c.Stage != desired.Open
		err = errors.Join(err, c.Disconnect())
		c.Unlock()
	}
	if err != nil {
		t.log.Warn("failed to remove the routes to a migrated container", "error", err)
	}
}

// frameFilter returns a BPF filter for the frames that concern a MAC, so that the others of a busy host stay in the
// kernel.
func frameFilter(mac net.HardwareAddr) []unix.SockFilter {
	high := uint32(binary.BigEndian.Uint16(mac))
	low := binary.BigEndian.Uint32(mac[2:])
	const (
		word = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS
		half = unix.BPF_LD | unix.BPF_H | unix.BPF_ABS
		is   = unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K
	)
	return []unix.SockFilter{
		{Code: word, K: 2},
		{Code: is, K: low, Jf: 2},
		{Code: half, K: 0},
		{Code: is, K: high, Jt: 9}, // to the MAC
		{Code: word, K: 8},
		{Code: is, K: low, Jf: 2},
		{Code: half, K: 6},
		{Code: is, K: high, Jt: 5}, // from the MAC
		{Code: half, K: 12},
		{Code: is, K: unix.ETH_P_ARP, Jt: 3},
		{Code: word, K: 0},
		{Code: unix.BPF_ALU | unix.BPF_AND | unix.BPF_K, K: 0xffffff00}, // IPv6 neighbour solicitation
		{Code: is, K: 0x3333ff00, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: 1 << 18},
		{Code: unix.BPF_RET | unix.BPF_K, K: 0},
	}
}

func listenFor(fd int, mac net.HardwareAddr, index int) error {
	if err := attachFilter(fd, openingFilter(mac)); err != nil {
		return err
	}
	if err := unix.SetsockoptInt(fd, unix.SOL_PACKET, unix.PACKET_VNET_HDR, 1); err != nil {
		return err
	}
	return unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: htons(unix.ETH_P_ALL), Ifindex: index})
}

func htons(v uint16) uint16 { return v<<8 | v>>8 }

func (h *nicBuffer) collect() {
	defer close(h.done)
	b := make([]byte, vnetHeader+(64<<10)+128)
	for {
		k, err := h.f.Read(b)
		if err != nil {
			return
		}
		frame, ok := parseBuffered(b[:k])
		if !ok {
			continue
		}
		if bytes.Equal(frame.From, h.mac) { // the container is sending from the target
			if !h.onOverlay() {
				return
			}
			h.ignoreOutgoing()
		}
		if !bytes.Equal(frame.To, h.mac) && !asksFor(frame, h.nic.Addresses) {
			continue
		}
		h.mu.Lock()
		if len(h.frames) < maxBuffered && h.bytes+k <= maxBufferedBytes {
			h.frames = append(h.frames, bytes.Clone(b[:k]))
			h.bytes = h.bytes + k
		}
		h.mu.Unlock()
	}
}

// parseBuffered parses a frame that follows a virtio_net_hdr.
func parseBuffered(b []byte) (packet.Frame, bool) {
	return packet.ParseFrame(b[min(vnetHeader, len(b)):])
}

// asksFor reports whether a frame is an ARP request or neighbour solicitation for one of addrs.
func asksFor(frame packet.Frame, addrs []netip.Prefix) bool {
	arp, isARP := frame.ARP()
	for _, p := range addrs {
		a := p.Addr()
		if a.Is4() {
			if isARP && arp.Target == a {
				return true
			}
		} else if bytes.Equal(frame.To, append([]byte{0x33, 0x33, 0xff}, a.AsSlice()[13:]...)) {
			return true
		}
	}
	return false
}

// packetBuffer holds the buffers of all NICs of a container.
type packetBuffer []*nicBuffer

// HoldAll implements runtime.BufferedPackets.
func (all packetBuffer) HoldAll() (err error) {
	for _, h := range all {
		filter := frameFilter(h.mac)
		if h.nic.Segment.VNI != 0 && !h.onOverlay() { // the bridge's frames pass the uplink from now on
			filter = []unix.SockFilter{{Code: unix.BPF_RET | unix.BPF_K}}
		}
		err = cmp.Or(err, h.control(func(fd int) error { return attachFilter(fd, filter) }))
		if h.onOverlay() { // its bridge does not flood to the uplink
			err = cmp.Or(err, learn(h.link, h.mac))
		}
	}
	return err
}

func (h *nicBuffer) onOverlay() bool { return h.link.Type() == "vxlan" }

func (h *nicBuffer) control(do func(fd int) error) (err error) {
	raw, failed := h.f.SyscallConn()
	if failed == nil {
		failed = raw.Control(func(fd uintptr) { err = do(int(fd)) })
	}
	return cmp.Or(err, failed)
}

// ignoreOutgoing skips the frames of this host, which reach the target by themselves once it has resumed the container.
func (h *nicBuffer) ignoreOutgoing() {
	_ = h.control(func(fd int) error { return unix.SetsockoptInt(fd, unix.SOL_PACKET, unix.PACKET_IGNORE_OUTGOING, 1) })
}

// Take implements runtime.BufferedPackets.
func (all packetBuffer) Take() [][]byte {
	var frames [][]byte
	for _, h := range all {
		frames = append(frames, h.take()...)
	}
	return frames
}

// Close implements runtime.BufferedPackets.
func (all packetBuffer) Close() {
	for _, h := range all {
		h.close()
	}
}

// take returns the frames that arrived since the last call.
func (h *nicBuffer) take() [][]byte {
	h.onMigrated()
	if h.onOverlay() {
		h.ignoreOutgoing()
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	frames := h.frames
	h.frames = nil
	h.bytes = 0
	h.taken = true
	return frames
}

// close passes on what other hosts have sent into an overlay after the migration, but before they learned of it.
func (h *nicBuffer) close() {
	if h.onOverlay() && h.taken {
		for _, frame := range h.take() {
			_, _ = h.f.Write(frame) // or its sender retransmits it
		}
	}
	h.f.Close()
	<-h.done
}

// Replay implements runtime.Network. A restored container has an empty neighbour table, so Replay first introduces the
// sender of each frame. Otherwise the container's replies would wait for address resolution.
func (t *transfer) Replay(id int, nics []runtime.NIC, frames [][]byte) error {
	if len(frames) == 0 {
		return nil
	}
	var lost error
	for _, nic := range nics { // continue with the other NICs after an error
		if err := t.replayTo(id, nic, framesFor(nic, frames)); err != nil {
			lost = fmt.Errorf("failed to replay packets to container %d: %w", id, err)
		}
	}
	return lost
}

// replayTo does for frames what the rules of the bridge would, because they bypass it.
func (t *transfer) replayTo(id int, nic runtime.NIC, frames [][]byte) error {
	admission := t.rules.Firewall(id, nic).Admission()
	var passed [][]byte
	var parsed []packet.Frame
	for _, b := range frames {
		if frame, _ := parseBuffered(b); admission.Passes(frame) {
			passed = append(passed, b)
			parsed = append(parsed, frame)
		}
	}
	return errors.Join(admission.Record(), t.steering.Learn(nic, parsed),
		replay(naming.Port(id, nic.Index), nic, passed))
}

// framesFor returns the frames that are addressed to a NIC or resolve one of its addresses.
func framesFor(nic runtime.NIC, frames [][]byte) [][]byte {
	mac, err := net.ParseMAC(nic.MAC)
	if err != nil {
		return nil
	}
	var mine [][]byte
	for _, b := range frames {
		frame, ok := parseBuffered(b)
		if !ok {
			continue
		}
		if bytes.Equal(frame.To, mac) || asksFor(frame, nic.Addresses) {
			mine = append(mine, b)
		}
	}
	return mine
}

func replay(name string, nic runtime.NIC, frames [][]byte) error {
	mac, err := net.ParseMAC(nic.MAC)
	if err != nil || len(frames) == 0 {
		return err
	}
	port, err := netlink.LinkByName(name)
	if err != nil {
		return err
	}
	s, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer closeAsync(s)
	if err := unix.SetsockoptInt(s, unix.SOL_PACKET, unix.PACKET_VNET_HDR, 1); err != nil {
		return err
	}
	to := &unix.SockaddrLinklayer{Ifindex: port.Attrs().Index}
	var lost error
	for _, frame := range append(introductions(mac, nic.Addresses, frames), frames...) {
		if err := unix.Sendto(s, frame, 0, to); err != nil {
			lost = err // still try the other frames
		}
	}
	return lost
}

// introductions builds a neighbour query on behalf of each sender that is in the container's subnet.
func introductions(mac net.HardwareAddr, addrs []netip.Prefix, frames [][]byte) [][]byte {
	var all [][]byte
	known := map[netip.Addr]bool{}
	for _, b := range frames {
		frame, _ := parseBuffered(b)
		ip, ok := frame.IP()
		if !ok {
			continue
		}
		peer := ip.From
		for _, p := range addrs {
			if known[peer] || !p.Contains(peer) {
				continue
			}
			known[peer] = true
			all = append(all, append(make([]byte, vnetHeader), neighbourQuery(frame.From, mac, peer, p.Addr())...))
		}
	}
	return all
}
