// Package network reads and recreates the network configuration that a container has made itself: interfaces,
// WireGuard's keys and peers, addresses, routes, sysctls, firewall rules and conntrack entries. A checkpoint lacks it,
// because a restored container gets a new network namespace. The package also reads the rules that other programs have
// on a host. It creates no NICs.
//
// The one rule for callers: call everything on a thread in the network namespace that is meant.
package network

import (
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/budget"
)

// Layout is a container's network state except for sysctls and its firewall.
type Layout struct {
	Interfaces []iface
	Listed     map[string][][]byte // by listing name
	LinkLocal  [][]byte            `json:",omitempty"` // see linkLocalListing

	IPsecDefaults []byte `json:",omitempty"` // struct xfrm_userpolicy_default, if it blocks a direction
}

// Read reads the layout of a namespace that was given these NICs. They lead to the namespace above, which may be nil if
// there are none. The processes must be frozen if it has WireGuard.
func (l *Layout) Read(nics []runtime.NIC, above *os.File) (err error) {
	lost, err := findLostEntries() // the container may have added one since the preflight check
	if err != nil {
		return err
	}
	if len(lost) > 0 {
		return runtime.UnsupportedError("its network has " + lost[0] + ", which would be lost; remove it")
	}
	bound := newBudget()
	if l.Interfaces, err = readInterfacesBelow(above); err != nil {
		return err
	}
	if err := readOutsideNetlink(l.Interfaces); err != nil {
		return err
	}
	if l.IPsecDefaults, err = readIPsecDefaults(); err != nil {
		return err
	}
	for at, i := range l.Interfaces {
		given := func(nic runtime.NIC) bool { return nic.MAC == i.MAC.String() }
		l.Interfaces[at].ChangedMAC = i.IsNIC && !slices.ContainsFunc(nics, given)
		if i.Kind != wireGuardKind {
			continue
		}
		if l.Interfaces[at].WireGuard, err = saveWireGuard(i, bound); err != nil {
			return err
		}
	}
	if l.LinkLocal, err = l.readLinkLocal(bound); err != nil {
		return err
	}
	l.Listed, err = readListings(bound)
	return err
}

// readLinkLocal leaves out the interfaces that share the MAC of a NIC, because a clone gives those other addresses.
func (l Layout) readLinkLocal(bound *budget.Budget) ([][]byte, error) {
	var own []uint32
	for _, i := range l.Interfaces {
		sharesMAC := func(nic iface) bool { return nic.IsNIC && slices.Equal(nic.MAC, i.MAC) }
		if i.createdInside() && !slices.ContainsFunc(l.Interfaces, sharesMAC) {
			own = append(own, i.Index)
		}
	}
	if len(own) == 0 {
		return nil, nil
	}
	return linkLocalListing(own).read(bound)
}

func (l Layout) writeLinkLocal(here indexMap, pid int) error {
	var interfaces []uint32
	for _, m := range l.LinkLocal {
		if len(m) >= unix.SizeofIfAddrmsg {
			interfaces = append(interfaces, here[native(m[4:])])
		}
	}
	if len(interfaces) == 0 {
		return nil
	}
	return linkLocalListing(interfaces).write(l.LinkLocal, here, pid)
}

// readListings reads the entries of all listings.
func readListings(bound *budget.Budget) (_ map[string][][]byte, err error) {
	listed := map[string][][]byte{}
	for _, kind := range listings() {
		if listed[kind.name], err = kind.read(bound); err != nil {
			return nil, err
		}
	}
	return listed, nil
}

// Write recreates interfaces, sysctls and routing in the network namespace of process pid, which already has its NICs.
// It reads back what it has changed, so a loss is an error. It continues after errors. WireGuard interfaces stay silent
// until they get their Tunnels.
func (l Layout) Write(pid int, sysctls Sysctls) error {
	have, err := readInterfaces()
	if err != nil {
		return err
	}
	var tuns tunFiles
	defer tuns.close()
	here, created := createInterfaces(l.Interfaces, have, &tuns)
	if slices.ContainsFunc(l.Interfaces, iface.createdInside) {
		// Some sysctls decide which addresses an interface gets when it comes up. The next call reports errors.
		_ = sysctls.write(l.Interfaces)
	}
	configured := configureInterfaces(l.Interfaces, have, here)
	adjusted := writeSettings(l.Interfaces, here)
	tuned := sysctls.write(l.Interfaces)
	addressed := l.writeLinkLocal(here, pid)
	routed := l.writeListings(here, pid)
	return errors.Join(created, configured, adjusted, tuned, addressed, routed, writeIPsecDefaults(l.IPsecDefaults))
}

// writeListings tries again after an error, because routes and next-hop objects can depend on each other.
func (l Layout) writeListings(here indexMap, pid int) (failed error) {
	const rounds = 4
	for range rounds {
		failed = nil
		for _, kind := range listings() {
			if all, known := l.Listed[kind.name]; known {
				failed = errors.Join(failed, kind.write(all, here, pid))
			}
		}
		if failed == nil {
			break
		}
	}
	return failed
}

// Unmigratable describes what cannot be recreated. ends holds the indexes of the NICs' ends in the namespace above.
func Unmigratable(ends []uint32, above *os.File) (found []string, err error) {
	err = retryInterrupted(func() (err error) {
		found, err = findUnmigratable(ends, above)
		return err
	})
	if errors.Is(err, budget.ErrExceeded) {
		return []string{fmt.Sprintf("more than %d MiB of routes, firewall rules, peers or ipsets", maxKept>>20)}, nil
	}
	return slices.Compact(found), err
}

// retryInterrupted repeats f if a running container has changed what f was dumping.
func retryInterrupted(f func() error) (err error) {
	for range 5 {
		if err = f(); !errors.Is(err, nl.ErrDumpInterrupted) && !errors.Is(err, unix.EAGAIN) {
			break
		}
	}
	return err
}

func findUnmigratable(ends []uint32, above *os.File) (found []string, err error) {
	record := func(is bool, what string) {
		if is {
			found = append(found, what)
		}
	}
	bound := newBudget()
	all, err := readInterfacesBelow(above)
	for _, i := range all {
		record(i.createdInside() && !i.migratable(), fmt.Sprintf("the interface %s (%s)", i.Name, i.Kind))
		record(i.IsNIC && !slices.Contains(ends, i.Link), "the interface "+i.Name+" with a peer in another namespace")
		record(i.IsNIC && i.Flags&unix.IFF_UP == 0, "the interface "+i.Name+" set to down")
		record(i.hasToken, "an IPv6 token on the interface "+i.Name)
		if i.Kind == wireGuardKind {
			obstacle, unread := wireGuardObstacle(i, bound)
			record(obstacle != "", obstacle)
			err = errors.Join(err, unread)
		}
	}
	_, large := readListings(bound)
	bound = newBudget() // for the firewall, without the members of its sets, which take long to list
	legacy, failed := readLegacy(bound)
	record(slices.ContainsFunc(legacy, legacyTable.usesOwnerMatch), "an iptables-legacy rule with -m owner")
	record(len(legacyNames("arp")) > 0, "an arptables-legacy table")
	record(conntrackSysctl("count") > 0 && expects(), expectation)
	_, largeSets := readIPSets(bound, false)
	nft, unread := rules.list(bound, []byte{unix.AF_UNSPEC, 0, 0, 0})
	byCgroup := slices.ContainsFunc(nft, statement.loadsCgroup)
	record(byCgroup, `an nftables rule with "socket cgroupv2", as for systemd's NFTSet`)
	lost, unlisted := findLostEntries()
	return append(found, lost...), errors.Join(err, large, failed, largeSets, unread, unlisted)
}
