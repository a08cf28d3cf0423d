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
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// Layout is a container's network state except for sysctls and its firewall.
type Layout struct {
	Interfaces []iface
	Listed     map[string][][]byte // by listing name
}

// Firewall is the firewall that a container has made itself.
type Firewall struct {
	Rules   []statement
	IPSets  []ipset
	Legacy  []legacyTable
	Tracked [][]byte // requests that create its conntrack entries
}

// Read reads the layout of a namespace that was given these NICs. Its processes must be frozen if it has WireGuard.
func (l *Layout) Read(nics []runtime.NIC) (err error) {
	l.Listed = map[string][][]byte{}
	if l.Interfaces, err = readInterfaces(); err != nil {
		return err
	}
	for at, i := range l.Interfaces {
		given := func(nic runtime.NIC) bool { return nic.MAC == i.MAC.String() }
		l.Interfaces[at].ChangedMAC = i.IsNIC && !slices.ContainsFunc(nics, given)
		if i.Kind != wireGuardKind {
			continue
		}
		if l.Interfaces[at].WireGuard, err = saveWireGuard(i); err != nil {
			return err
		}
	}
	for _, kind := range listings() {
		if l.Listed[kind.name], err = kind.read(); err != nil {
			return err
		}
	}
	return nil
}

// Read reads the firewall.
func (f *Firewall) Read() (err error) {
	if f.Rules, err = readRuleset(); err != nil {
		return err
	}
	if f.IPSets, err = readIPSets(true); err != nil {
		return err
	}
	if f.Legacy, err = readLegacy(); err != nil {
		return err
	}
	f.Tracked, err = readTracked()
	return err
}

// Write recreates interfaces, sysctls and routing in a namespace that already has its NICs. It continues after errors.
// It calls configure, which must set up the NICs again, after a sysctl has removed their addresses. WireGuard
// interfaces stay silent until they get their Tunnels.
func (l Layout) Write(sysctls map[string]string, configure func() error) error {
	have, err := readInterfaces()
	if err != nil {
		return err
	}
	var tuns tunFiles
	defer tuns.close()
	here, err := createInterfaces(l.Interfaces, have, &tuns)
	err = errors.Join(err, writeSysctls(sysctls, configure), configureInterfaces(l.Interfaces, have, here))
	for _, kind := range listings() {
		if all, known := l.Listed[kind.name]; known {
			err = errors.Join(err, kind.write(all, here))
		}
	}
	return err
}

// Write recreates as many tables as it can. It must run in the network namespace of process pid.
func (f Firewall) Write(pid int) error {
	failed := writeIPSets(f.IPSets)
	for _, t := range f.Legacy {
		if err := t.write(); err != nil {
			failed = errors.Join(failed,
				fmt.Errorf("failed to create iptables table %s: %w", text(t.Info.Name[:]), err))
		}
	}
	for _, table := range byTable(f.Rules) {
		if same := withHandles(table); same != nil && writeRuleset(same, pid) == nil {
			continue
		}
		if err := writeRuleset(table, pid); err != nil {
			failed = errors.Join(failed, fmt.Errorf("failed to create nftables table %s: %w", table[0].table(), err))
		}
	}
	return errors.Join(failed, writeTracked(f.Tracked))
}

// Unmigratable describes what cannot be recreated. ends holds the indexes of the NICs' host ends.
func Unmigratable(ends []uint32) (found []string, err error) {
	err = retryInterrupted(func() (err error) {
		found, err = findUnmigratable(ends)
		return err
	})
	if errors.Is(err, errTooLarge) {
		return []string{fmt.Sprintf("more than %d MiB of routes, rules, peers or ipsets", maxRuleset>>20)}, nil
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

func findUnmigratable(ends []uint32) (found []string, err error) {
	record := func(is bool, what string) {
		if is {
			found = append(found, what)
		}
	}
	all, err := readInterfaces()
	for _, i := range all {
		record(i.createdInside() && !i.migratable(), fmt.Sprintf("the interface %s (%s)", i.Name, i.Kind))
		record(i.IsNIC && !slices.Contains(ends, i.Link), "the interface "+i.Name+" with a peer in another namespace")
		if i.Kind == wireGuardKind {
			obstacle, unread := wireGuardObstacle(i)
			record(obstacle != "", obstacle)
			err = errors.Join(err, unread)
		}
	}
	legacy, failed := readLegacy()
	record(slices.ContainsFunc(legacy, legacyTable.usesOwnerMatch), "an iptables-legacy rule with -m owner")
	record(len(legacyNames("arp")) > 0, "an arptables-legacy table")
	record(conntrackSysctl("count") > 0 && expects(), expectation)
	_, large := readIPSets(false)
	byCgroup, unread := matchesCgroups()
	record(byCgroup, `an nftables rule with "socket cgroupv2", as for systemd's NFTSet`)
	err = errors.Join(err, failed, large, unread)
	for _, q := range []struct {
		protocol, kind, head int
		what                 string
		is                   func(message []byte) bool
	}{
		{
			unix.NETLINK_ROUTE, unix.RTM_GETQDISC, nl.SizeofTcMsg, "a tc queueing discipline",
			func(m []byte) bool { return native(m[8:]) != netlink.HANDLE_NONE },
		},
		{unix.NETLINK_ROUTE, unix.RTM_GETROUTE, unix.SizeofRtMsg, "a route with nhid or encap", func(m []byte) bool {
			a, _ := parse(m, unix.SizeofRtMsg)
			return a.encode(oneOf(routeNexthop, unix.RTA_ENCAP)) != nil
		}},
		{unix.NETLINK_XFRM, nl.XFRM_MSG_GETPOLICY, 0, "an IPsec policy", func([]byte) bool { return true }},
	} {
		failed := dump(q.protocol, q.kind, make([]byte, q.head),
			func(m []byte) error { record(q.is(m), q.what); return nil })
		if !unsupported(failed) {
			err = errors.Join(err, failed)
		}
	}
	return found, err
}
