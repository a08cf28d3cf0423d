package scan

import (
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/budget"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// udpGroups holds the unconnected UDP sockets with SO_REUSEPORT, by their address. The kernel assigns each client to
// one socket of a group by a hash. Its secrets belong to the host and to the network namespace, and cannot be set.
type udpGroups map[netip.AddrPort]*udpGroup

type udpGroup struct {
	first   string // the link of a socket in /proc/PID/fd
	several bool   // it has another socket
	pids    map[int]bool
}

// add records a descriptor of a process that is a UDP socket.
func (all udpGroups) add(b *budget.Budget, pid int, d proc.Descriptor) {
	address, ok := sharedAddress(pid, d.FD)
	answersEachQueryAlone := slices.Contains([]uint16{53, 5353}, address.Port()) // DNS and mDNS
	if !ok || answersEachQueryAlone {
		return
	}
	const groupCost = 512 // bytes
	cost := 0
	group := all[address]
	if group == nil {
		group = &udpGroup{first: d.Target, pids: map[int]bool{}}
		all[address] = group
		cost = groupCost
	}
	if !group.pids[pid] {
		cost += entryCost
	}
	group.several = group.several || d.Target != group.first
	group.pids[pid] = true
	_ = b.Spend("the sockets", cost) // the budget keeps the error
}

// portOf returns the lowest port on which a process has a socket of a group with several sockets, or 0.
func (all udpGroups) portOf(pid int) (port uint16) {
	for address, group := range all {
		isLowest := port == 0 || address.Port() < port
		if group.several && group.pids[pid] && isLowest {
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
