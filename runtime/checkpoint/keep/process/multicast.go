package process

import (
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// membership is a multicast group or an IPv6 anycast address that a socket has joined on one interface.
type membership struct {
	Interface string       `json:"interface"`
	Group     netip.Addr   `json:"group"`
	Include   bool         `json:"include,omitempty"` // Sources are the only senders; otherwise they are blocked
	Sources   []netip.Addr `json:"sources,omitempty"`
}

// The layout of struct group_filter. It begins with struct group_req.
const (
	storageSize   = 128 // struct sockaddr_storage
	filterGroup   = 8
	filterMode    = filterGroup + storageSize
	filterCount   = filterMode + 4
	filterSources = filterCount + 4
)

const maxSources = 1 << 14

func (m membership) validate() error {
	otherFamily := func(a netip.Addr) bool { return a.BitLen() != m.Group.BitLen() }
	joinable := m.Group.IsMulticast() || m.Group.Is6()
	if !joinable || len(m.Sources) > maxSources || slices.ContainsFunc(m.Sources, otherFamily) {
		return fmt.Errorf("the membership in %s is invalid", m.Group)
	}
	return nil
}

// group is a multicast group that any socket or the kernel has joined on an interface.
type group struct {
	index   uint32
	address netip.Addr
}

// joinedGroups lists the groups in the network namespace of a process. The kernel cannot list those of one socket.
func joinedGroups(t *task) ([]group, error) {
	v4, err4 := proc.ReadText(t.path("net/igmp"))
	v6, err6 := proc.ReadText(t.path("net/igmp6"))
	for _, err := range []error{err4, err6} {
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // a kernel may lack IPv6
			return nil, err
		}
	}
	return append(parseIGMP(v4), parseIGMP6(v6)...), nil
}

// parseIGMP reads /proc/net/igmp: a line for each interface, followed by an indented line for each of its groups.
func parseIGMP(text string) (out []group) {
	var index uint64
	for line := range strings.Lines(text) {
		words := strings.Fields(line)
		if len(words) == 0 {
			continue
		}
		if line[0] != '\t' {
			index, _ = strconv.ParseUint(words[0], 10, 32)
		} else if n, err := strconv.ParseUint(words[0], 16, 32); err == nil {
			address, _ := netip.AddrFromSlice(binary.NativeEndian.AppendUint32(nil, uint32(n)))
			out = append(out, group{uint32(index), address})
		}
	}
	return out
}

// parseIGMP6 reads /proc/net/igmp6, whose lines begin with index, interface and group.
func parseIGMP6(text string) (out []group) {
	for line := range strings.Lines(text) {
		words := strings.Fields(line)
		if len(words) < 3 {
			continue
		}
		index, _ := strconv.ParseUint(words[0], 10, 32)
		raw, _ := hex.DecodeString(words[2])
		if address, ok := netip.AddrFromSlice(raw); ok {
			out = append(out, group{uint32(index), address})
		}
	}
	return out
}

func (g group) level() int {
	if g.address.Is4() {
		return unix.SOL_IP
	}
	return unix.SOL_IPV6
}

// filter returns a struct group_filter with space for this many sources.
func (g group) filter(sources int) []byte {
	b := make([]byte, filterSources+sources*storageSize)
	binary.NativeEndian.PutUint32(b, g.index)
	putAddress(b[filterGroup:], g.address)
	binary.NativeEndian.PutUint32(b[filterCount:], uint32(sources))
	return b
}

func putAddress(storage []byte, a netip.Addr) {
	family := uint16(unix.AF_INET6)
	offset := 8
	if a.Is4() {
		family = unix.AF_INET
		offset = 4
	}
	binary.NativeEndian.PutUint16(storage, family)
	copy(storage[offset:], a.AsSlice())
}

func getAddress(storage []byte) netip.Addr {
	if binary.NativeEndian.Uint16(storage) == unix.AF_INET {
		return netip.AddrFrom4([4]byte(storage[4:]))
	}
	return netip.AddrFrom16([16]byte(storage[8:]))
}

// readMemberships asks a datagram socket for each of the groups. An IPv6 socket can be in IPv4 groups too.
func readMemberships(fd int, k kind, groups []group) (out []membership, err error) {
	for _, g := range groups {
		if !k.has(g.level()) {
			continue
		}
		b := g.filter(0)
		_, err := getOption(fd, g.level(), unix.MCAST_MSFILTER, b)
		if err == unix.EADDRNOTAVAIL || err == unix.ENOPROTOOPT { // it is not a member, or cannot be one
			continue
		}
		count := int(binary.NativeEndian.Uint32(b[filterCount:]))
		if count > maxSources {
			return nil, fmt.Errorf("the membership in %s has more than %d sources", g.address, maxSources)
		}
		if err == nil && count > 0 {
			b = g.filter(count)
			_, err = getOption(fd, g.level(), unix.MCAST_MSFILTER, b)
		}
		m := membership{Group: g.address, Include: binary.NativeEndian.Uint32(b[filterMode:]) == unix.MCAST_INCLUDE}
		if err == nil {
			m.Interface, err = interfaceName(fd, g.index)
		}
		if err != nil {
			return nil, fmt.Errorf("failed to read the membership in %s: %w", g.address, err)
		}
		for i := range count {
			m.Sources = append(m.Sources, getAddress(b[filterSources+i*storageSize:]))
		}
		out = append(out, m)
	}
	return out, nil
}

// anycastMemberships reads the kernel's list, which no system call shows.
func (s *socket) anycastMemberships() (out []membership, err error) {
	const maxAddresses = 1 << 12
	if s.family != unix.AF_INET6 {
		return nil, nil
	}
	v, at, err := s.inKernel()
	if err != nil {
		return nil, err
	}
	at = v.Follow(at, "inet_sock.pinet6", "ipv6_pinfo.ipv6_ac_list")
	for count := 0; at != 0; count++ {
		if count == maxAddresses {
			return nil, fmt.Errorf("it has joined more than %d anycast addresses", maxAddresses)
		}
		entry := v.Load("ipv6_ac_socklist", at)
		at = entry.Get("ipv6_ac_socklist.acl_next")
		name, err := interfaceName(s.fd, uint32(entry.Get("ipv6_ac_socklist.acl_ifindex")))
		if err != nil { // the address has gone with its interface
			continue
		}
		address, _ := netip.AddrFromSlice(entry.Bytes("ipv6_ac_socklist.acl_addr"))
		out = append(out, membership{Interface: name, Group: address})
	}
	return out, v.Err
}

func (m membership) join(fd int) error {
	index, err := interfaceIndex(fd, m.Interface)
	if err != nil {
		return err
	}
	if !m.Group.IsMulticast() {
		request := &unix.IPv6Mreq{Multiaddr: m.Group.As16(), Interface: index}
		return unix.SetsockoptIPv6Mreq(fd, unix.SOL_IPV6, unix.IPV6_JOIN_ANYCAST, request)
	}
	g := group{index, m.Group}
	b := g.filter(len(m.Sources))
	if err := setOption(fd, g.level(), unix.MCAST_JOIN_GROUP, b[:filterMode]); err != nil || len(m.Sources) == 0 {
		return err
	}
	if m.Include {
		binary.NativeEndian.PutUint32(b[filterMode:], unix.MCAST_INCLUDE)
	}
	for i, source := range m.Sources {
		putAddress(b[filterSources+i*storageSize:], source)
	}
	return setOption(fd, g.level(), unix.MCAST_MSFILTER, b)
}
