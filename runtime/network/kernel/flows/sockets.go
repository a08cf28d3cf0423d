package flows

import (
	"encoding/binary"
	"fmt"
	"net/netip"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// OpenEnds returns the ends of the TCP connections in the current network namespace: those of its sockets, and those
// that it translates, as for a nested container. It leaves out unfinished handshakes, which a flood can make.
func OpenEnds() (map[runtime.FlowEnd]bool, error) {
	const states = 1<<unix.BPF_TCP_ESTABLISHED | 1<<unix.BPF_TCP_SYN_SENT | 1<<unix.BPF_TCP_FIN_WAIT1 |
		1<<unix.BPF_TCP_CLOSE_WAIT | 1<<unix.BPF_TCP_LAST_ACK | 1<<unix.BPF_TCP_CLOSING | 1<<unix.BPF_TCP_FIN_WAIT2
	ends, err := socketEnds(states)
	if err != nil {
		return nil, fmt.Errorf("cannot list the TCP sockets: %w", err)
	}
	tracked, err := List()
	for _, f := range tracked {
		if client := f.Ends[0]; f.Open && f.Translated() && client.Proto == unix.IPPROTO_TCP {
			ends[runtime.FlowEnd{Proto: client.Proto, From: client.To, To: client.From}] = true
		}
	}
	return ends, err
}

// Openers returns the keys of OpenEnds, each with whether this end seems to have opened the connection. A socket does
// not record that, so the ports decide.
func Openers() (map[runtime.FlowEnd]bool, error) {
	const firstEphemeral = 32768
	listeners, err := socketEnds(1 << unix.BPF_TCP_LISTEN)
	if err != nil {
		return nil, fmt.Errorf("cannot list the TCP listeners: %w", err)
	}
	listens := map[uint16]bool{}
	for e := range listeners {
		listens[e.From.Port()] = true
	}
	ends, err := OpenEnds()
	for e := range ends {
		hadListener := e.From.Port() < firstEphemeral && e.To.Port() >= firstEphemeral
		ends[e] = !listens[e.From.Port()] && !hadListener
	}
	return ends, err
}

func socketEnds(states uint32) (map[runtime.FlowEnd]bool, error) {
	const requestSize, statesOffset = 56, 4                          // struct inet_diag_req_v2
	const ownPort, peerPort, own, peer, answerSize = 4, 6, 8, 24, 72 // struct inet_diag_msg
	conn, err := netlink.Dial(unix.NETLINK_SOCK_DIAG, nil)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	ends := map[runtime.FlowEnd]bool{}
	for family, size := range map[byte]int{unix.AF_INET: 4, unix.AF_INET6: 16} {
		request := make([]byte, requestSize)
		copy(request, []byte{family, unix.IPPROTO_TCP})
		binary.NativeEndian.PutUint32(request[statesOffset:], states)
		header := netlink.Header{Type: unix.SOCK_DIAG_BY_FAMILY, Flags: netlink.Request | netlink.Dump}
		answers, err := conn.Execute(netlink.Message{Header: header, Data: request})
		if err != nil {
			return nil, err
		}
		for _, m := range answers {
			at := func(address, port int) netip.AddrPort {
				a, _ := netip.AddrFromSlice(m.Data[address : address+size])
				return netip.AddrPortFrom(a.Unmap(), binary.BigEndian.Uint16(m.Data[port:]))
			}
			if len(m.Data) >= answerSize {
				ends[runtime.FlowEnd{Proto: unix.IPPROTO_TCP, From: at(own, ownPort), To: at(peer, peerPort)}] = true
			}
		}
	}
	return ends, nil
}
