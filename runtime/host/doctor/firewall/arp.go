package firewall

import (
	"bytes"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/network/packet"
)

// The operations of ARP.
const arpRequest, arpReply = 1, 2

// probeARP returns the places where ARP gets lost in the bridges of networks. Its requests have no sender address and
// go to one MAC, so they change no neighbor entry and reach no other machine.
func probeARP(networks []Network) (lost []string, err error) {
	var taps [2]*tap
	seen := map[string]bool{}
	for _, n := range networks {
		bridge, missing := netlink.LinkByName(n.Bridge)
		if missing != nil || bridge.Type() != "bridge" || seen[n.Bridge] || runsSTP(n.Bridge) {
			continue
		}
		seen[n.Bridge] = true
		for i := range taps {
			if taps[i] == nil {
				if taps[i], err = openTap(); err != nil {
					return nil, err
				}
				defer taps[i].close()
			}
			if err := taps[i].join(bridge); err != nil {
				return nil, fmt.Errorf("failed to probe ARP in %s: %w", n.Bridge, err)
			}
		}
		from, to := taps[0], taps[1]
		if !n.Routed && !from.ask(stationMAC(to.link), farAddress(false).AsSlice(), to, arpRequest) {
			lost = append(lost, "between the ports of "+n.Bridge)
		}
		own, _ := netlink.AddrList(bridge, netlink.FAMILY_V4) // the bridge may be gone
		if len(own) > 0 && !from.ask(bridge.Attrs().HardwareAddr, own[0].IP.To4(), from, arpReply) {
			lost = append(lost, fmt.Sprintf("for the host's address %s on %s", own[0].IP, n.Bridge))
		}
	}
	return lost, nil
}

// ask sends an ARP request for an address to a MAC. It reports whether receiver then gets ARP with an operation.
func (t *tap) ask(to net.HardwareAddr, address []byte, receiver *tap, operation byte) bool {
	const attempts, patience = 3, 200 * time.Millisecond
	header := func(operation byte) []byte { return []byte{0, 1, 8, 0, 6, 4, 0, operation} } // Ethernet and IPv4
	sender := stationMAC(t.link)
	arp := slices.Concat(header(arpRequest), sender, make([]byte, 4+6), address)
	request := packet.Frame{From: sender, To: to, Type: unix.ETH_P_ARP, Payload: arp}
	for range attempts {
		_, _ = unix.Write(t.fd, request.Bytes()) // a failure counts as a loss
		if receiver.await(slices.Concat([]byte{8, 6}, header(operation)), patience) {
			return true
		}
	}
	return false
}

// await reports whether the tap's station gets a frame that continues with start after its addresses.
func (t *tap) await(start []byte, patience time.Duration) bool {
	const addresses = 12
	frame := make([]byte, 128)
	for end := time.Now().Add(patience); time.Now().Before(end); {
		if ready, _ := unix.Poll([]unix.PollFd{{Fd: int32(t.fd), Events: unix.POLLIN}}, 10); ready <= 0 {
			continue
		}
		_, err := unix.Read(t.fd, frame)
		if err == nil && bytes.HasPrefix(frame, stationMAC(t.link)) && bytes.HasPrefix(frame[addresses:], start) {
			return true
		}
	}
	return false
}
