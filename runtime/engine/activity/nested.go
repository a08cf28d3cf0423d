package activity

import (
	"encoding/hex"
	"net/netip"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/budget"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// nested is the further network namespaces of a container, such as those of Docker's containers. They can end at any
// time, so a file of theirs that cannot be read counts as empty.
type nested struct {
	members   []int               // one process of each
	addresses map[netip.Addr]bool // of those and of the first namespace
	hasRanges bool                // a route makes further addresses local, as for a transparent proxy
}

// hasLost reports whether the local address of a socket no longer exists, so that no packet can reach the socket.
func (n nested) hasLost(address netip.Addr) bool {
	knowsAll := len(n.addresses) > 0 && !n.hasRanges
	return knowsAll && !n.addresses[address]
}

func findNested(b *budget.Budget, init int, pids []int) nested {
	n := nested{addresses: map[netip.Addr]bool{}}
	seen := map[string]bool{"": true, proc.Link(init, "ns/net"): true}
	for _, pid := range pids {
		if link := proc.Link(pid, "ns/net"); !seen[link] && b.Spend("the namespaces", socketCost) == nil {
			seen[link] = true
			n.members = append(n.members, pid)
			n.addAddresses(b, pid)
		}
	}
	n.addAddresses(b, init)
	return n
}

func (n *nested) addAddresses(b *budget.Budget, pid int) {
	add := func(address netip.Addr) error {
		n.addresses[address] = true
		return b.Spend("the addresses", socketCost)
	}
	var leaf netip.Addr
	_ = proc.Lines(proc.Path(pid, "net/fib_trie"), func(line []byte) error {
		text := strings.TrimSpace(string(line))
		if text == "/32 host LOCAL" {
			return add(leaf)
		}
		if strings.HasSuffix(text, " LOCAL") && !leaf.IsLoopback() {
			n.hasRanges = true
		}
		if address, isLeaf := strings.CutPrefix(text, "|-- "); isLeaf {
			leaf, _ = netip.ParseAddr(address)
		}
		return b.Spend("the routes", 0)
	})
	_ = proc.Lines(proc.Path(pid, "net/if_inet6"), func(line []byte) error {
		digits, _, _ := strings.Cut(string(line), " ")
		raw, _ := hex.DecodeString(digits)
		address, _ := netip.AddrFromSlice(raw)
		return add(address)
	})
	_ = proc.Lines(proc.Path(pid, "net/ipv6_route"), func(line []byte) error {
		const length, flags = 1, 8
		f := strings.Fields(string(line))
		isLocal := len(f) > flags && number(f[flags], 16)&unix.RTF_LOCAL != 0
		if isLocal && number(f[length], 16) < 128 {
			n.hasRanges = true
		}
		return b.Spend("the routes", 0)
	})
}

// addConnections adds those that leave the container. Their listeners are reached only through the container's rules.
func (n nested) addConnections(b *budget.Budget, a *runtime.Activity) {
	listeners, unread := len(a.Ports.Listeners), a.Unread
	for _, pid := range n.members {
		for _, table := range []string{"tcp", "tcp6"} {
			_ = proc.Lines(proc.Path(pid, "net/"+table), func(line []byte) error {
				return b.Spend("the sockets", addSocket(a, table, string(line), n))
			})
		}
	}
	a.Ports.Listeners = a.Ports.Listeners[:listeners]
	a.Unread = unread
}
