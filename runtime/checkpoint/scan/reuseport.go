package scan

import (
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// udpGroups holds the unconnected UDP sockets with SO_REUSEPORT, by their address. The kernel assigns each client to
// one socket of a group by a hash. Its secrets belong to the host and to the network namespace, and cannot be set.
type udpGroups map[netip.AddrPort]*udpGroup

type udpGroup struct {
	sockets map[string]bool // by their link in /proc/PID/fd
	pids    map[int]bool
}

// add records descriptor n of a process, which is a UDP socket.
func (all udpGroups) add(pid, n int, link string) {
	address, ok := sharedAddress(pid, n)
	answersEachQueryAlone := slices.Contains([]uint16{53, 5353}, address.Port()) // DNS and mDNS
	if !ok || answersEachQueryAlone {
		return
	}
	if all[address] == nil {
		all[address] = &udpGroup{sockets: map[string]bool{}, pids: map[int]bool{}}
	}
	all[address].sockets[link] = true
	all[address].pids[pid] = true
}

// portOf returns the lowest port on which a process has a socket of a group with several sockets, or 0.
func (all udpGroups) portOf(pid int) (port uint16) {
	for address, group := range all {
		isLowest := port == 0 || address.Port() < port
		if len(group.sockets) > 1 && group.pids[pid] && isLowest {
			port = address.Port()
		}
	}
	return port
}

// sharedAddress returns the address of a socket that is bound with SO_REUSEPORT and is not connected.
func sharedAddress(pid, n int) (address netip.AddrPort, ok bool) {
	fd, err := proc.Dup(pid, n)
	if err != nil { // it may have been closed
		return address, false
	}
	defer unix.Close(fd)
	shares, _ := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEPORT)
	if _, err := unix.Getpeername(fd); shares == 0 || err == nil {
		return address, false
	}
	switch own, _ := unix.Getsockname(fd); own := own.(type) {
	case *unix.SockaddrInet4:
		address = netip.AddrPortFrom(netip.AddrFrom4(own.Addr), uint16(own.Port))
	case *unix.SockaddrInet6:
		address = netip.AddrPortFrom(netip.AddrFrom16(own.Addr), uint16(own.Port))
	}
	return address, address.Port() != 0
}
