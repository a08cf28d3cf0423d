package network

import (
	"fmt"
	"math"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	keepnet "github.com/vzcluster/vzcluster/runtime/checkpoint/keep/network"
	"github.com/vzcluster/vzcluster/runtime/network/nameserver"
)

// Survey describes the host's own network. It changes nothing.
func (co *connector) Survey() (s runtime.Survey, err error) {
	links, err := netlink.LinkList()
	if err != nil {
		return s, fmt.Errorf("cannot list the interfaces: %w", err)
	}
	routes, err := allRoutes()
	if err != nil {
		return s, fmt.Errorf("cannot list the routes: %w", err)
	}
	names := map[int]string{}
	ours := regexp.MustCompile(`^vz[oxvu]?[0-9.]+$`)
	bridge := &netlink.LinkAttrs{Name: co.conf.Bridge, Index: math.MaxInt32}
	for _, l := range links {
		names[l.Attrs().Index] = l.Attrs().Name
		if l.Attrs().Name == co.conf.Bridge {
			bridge = l.Attrs()
		}
	}
	for _, r := range routes {
		if !ours.MatchString(names[r.LinkIndex]) {
			s.Used = append(s.Used, prefixOf(r.Dst), hostPrefix(r.Gw))
		}
	}
	for _, a := range nameserver.HostServers() {
		s.Used = append(s.Used, hostPrefix(a.AsSlice()))
	}
	sessions := tcpConnections()
	for _, c := range sessions {
		s.Used = append(s.Used, hostPrefix(c.Destination))
	}
	s.Used = slices.DeleteFunc(s.Used, func(p netip.Prefix) bool { return !p.IsValid() })
	firewall, unreadable := keepnet.ReadHostRules()
	for _, l := range links {
		a := l.Attrs()
		if a.Flags&net.FlagLoopback != 0 || ours.MatchString(a.Name) {
			continue
		}
		addrs, err := movableAddresses(l)
		if err != nil {
			return s, fmt.Errorf("cannot list the addresses of %s: %w", a.Name, err)
		}
		i := runtime.Interface{
			Name: a.Name, Bridge: l.Type() == "bridge", Port: outerPort(a.Name), Master: names[a.MasterIndex],
			Gateways: gateways(routes, a.Index),
		}
		if i.Master == "" {
			i.Manager = manager("/run", a, addrs, routes)
			i.LinkLocalPeer = linkLocalPeer(l, sessions)
			i.Firewall = firewall.TableNaming(a, bridge)
			if unreadable != nil {
				i.Firewall = "the firewall, which cannot be read, possibly"
			}
		}
		for _, addr := range addrs {
			i.Addresses = append(i.Addresses, prefixOf(addr.IPNet))
		}
		s.Interfaces = append(s.Interfaces, i)
	}
	return s, nil
}

func hostPrefix(ip net.IP) netip.Prefix {
	a, _ := netip.AddrFromSlice(ip)
	return netip.PrefixFrom(a.Unmap(), a.Unmap().BitLen())
}

func prefixOf(n *net.IPNet) netip.Prefix {
	if n == nil {
		return netip.Prefix{}
	}
	bits, _ := n.Mask.Size()
	return netip.PrefixFrom(hostPrefix(n.IP).Addr(), bits)
}

// tcpConnections returns the established connections, such as the administrator's ssh session.
func tcpConnections() (all []netlink.SocketID) {
	for _, family := range []uint8{unix.AF_INET, unix.AF_INET6} {
		sockets, _ := netlink.SocketDiagTCP(family) // a host may have no IPv6
		for _, s := range sockets {
			if s.State == netlink.TCP_ESTABLISHED {
				all = append(all, s.ID)
			}
		}
	}
	return all
}

// linkLocalPeer returns the peer of a connection that uses an address of l with link scope, or the zero value. Such an
// address does not move to the bridge.
func linkLocalPeer(l netlink.Link, connections []netlink.SocketID) netip.Addr {
	addrs, _ := netlink.AddrList(l, netlink.FAMILY_ALL) // Survey has just listed them
	for _, c := range connections {
		uses := func(a netlink.Addr) bool { return a.Scope == int(netlink.SCOPE_LINK) && a.IP.Equal(c.Source) }
		mayUseLink := c.Interface == 0 || int(c.Interface) == l.Attrs().Index
		if mayUseLink && slices.ContainsFunc(addrs, uses) {
			return hostPrefix(c.Destination).Addr()
		}
	}
	return netip.Addr{}
}

// gateways returns the gateways of the default routes through an interface.
func gateways(routes []netlink.Route, index int) (all []netip.Addr) {
	for _, r := range routes {
		if prefixOf(r.Dst).Bits() > 0 {
			continue
		}
		for _, hop := range append(slices.Clone(r.MultiPath), &netlink.NexthopInfo{LinkIndex: r.LinkIndex, Gw: r.Gw}) {
			if hop.LinkIndex == index && hop.Gw != nil {
				all = append(all, hostPrefix(hop.Gw).Addr())
			}
		}
	}
	return all
}

// manager names the program that keeps an interface configured, or returns "". Such a program would put the addresses
// back on the interface, or fail to renew them on the bridge. Run is the directory /run.
func manager(run string, link *netlink.LinkAttrs, addrs []netlink.Addr, routes []netlink.Route) string {
	says := func(dir string, lines ...string) bool {
		text, _ := os.ReadFile(filepath.Join(run, dir, strconv.Itoa(link.Index)))
		return slices.ContainsFunc(strings.Split(string(text), "\n"),
			func(l string) bool { return slices.Contains(lines, l) })
	}
	leased := func(a netlink.Addr) bool { // router advertisements reach the bridge, but DHCPv6 assigns single addresses
		if a.Flags&unix.IFA_F_PERMANENT != 0 {
			return false
		}
		return a.IP.To4() != nil || prefixOf(a.IPNet).IsSingleIP()
	}
	byDHCP := func(r netlink.Route) bool { return r.LinkIndex == link.Index && r.Protocol == unix.RTPROT_DHCP }
	switch {
	case says("NetworkManager/devices", "managed=true"):
		return "NetworkManager"
	case says("systemd/netif/links", "ADMIN_STATE=configured", "ADMIN_STATE=configuring"):
		return "systemd-networkd"
	case slices.ContainsFunc(addrs, leased), slices.ContainsFunc(routes, byDHCP), dhcpClientRuns(link.Name):
		return "a DHCP client"
	}
	return ""
}

// dhcpClientRuns finds the clients that leave no mark on the addresses that they set.
func dhcpClientRuns(name string) bool {
	own, _ := os.Readlink("/proc/self/ns/net")
	all, _ := filepath.Glob("/proc/[0-9]*")
	return slices.ContainsFunc(all, func(process string) bool {
		args, _ := os.ReadFile(process + "/cmdline")
		words := strings.Fields(strings.ReplaceAll(string(args), "\x00", " ")) // dhcpcd rewrites its command line
		if len(words) == 0 || !slices.Contains([]string{"dhclient", "dhcpcd", "dhcpcd:", "udhcpc"},
			filepath.Base(words[0])) {
			return false
		}
		ns, _ := os.Readlink(process + "/ns/net")
		return ns == own && slices.Contains(words, name)
	})
}
