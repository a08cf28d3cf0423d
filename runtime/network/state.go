package network

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// A checkpoint does not contain the network configuration that a container has made itself, because a restored
// container gets a new network namespace. This file reads and recreates that configuration.

// layout is a container's network state except for sysctls and its firewall.
type layout struct {
	ConfigHash string // configHash of the NICs that the cluster had configured
	Interfaces []iface
	Listed     map[string][][]byte // by listing name
	Neighbours []learned
	Anchors    []runtime.Anchor
	Exchanges  map[string][][]byte // keys of udpFlows, by the MAC of the NIC
}

// ownFirewall is the firewall that a container has made itself.
type ownFirewall struct {
	Rules   []statement
	IPSets  []ipset
	Legacy  []legacyTable
	Tracked [][]byte // requests that create its conntrack entries
}

// configHash hashes the NIC settings that are visible inside the container.
func configHash(nics []runtime.NIC) string {
	h := sha256.New()
	for _, nic := range nics {
		fmt.Fprintln(h, insideName(nic), nic.MAC, nic.Addresses, nic.Gateways, nic.Segment.Routed)
	}
	return fmt.Sprintf("%.8x", h.Sum(nil))
}

// Settings implements runtime.Network.
func (*Network) Settings(pid int, nics []runtime.NIC) (b []byte, err error) {
	err = InNamespace(pid, func() error {
		all, err := readInterfaces()
		if err == nil {
			b, err = json.Marshal(readSysctls(nics, all))
		}
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("failed to read the network sysctls of process %d: %w", pid, err)
	}
	return b, nil
}

// SaveState implements runtime.Network.
func (n *Network) SaveState(id, pid int, nics []runtime.NIC) (own runtime.NetworkState, err error) {
	l := layout{ConfigHash: configHash(nics), Listed: map[string][][]byte{}}
	if l.Anchors, err = n.anchorsOf(nics); err != nil {
		return own, fmt.Errorf("failed to list the connections through NAT of container %d: %w", id, err)
	}
	if l.Exchanges, err = n.readExchanges(id, nics); err != nil {
		return own, fmt.Errorf("failed to read the firewall's UDP exchanges of container %d: %w", id, err)
	}
	var f ownFirewall
	err = InNamespace(pid, func() error { return errors.Join(f.read(), l.read()) })
	if err != nil {
		return own, fmt.Errorf("failed to read the network state of process %d: %w", pid, err)
	}
	if own.Layout, err = json.Marshal(l); err == nil {
		own.Firewall, err = json.Marshal(f)
	}
	return own, err
}

func (l *layout) read() (err error) {
	if l.Interfaces, err = readInterfaces(); err != nil {
		return err
	}
	for _, kind := range listings() {
		if l.Listed[kind.name], err = kind.read(); err != nil {
			return err
		}
	}
	l.Neighbours, err = readNeighbours()
	return err
}

func (f *ownFirewall) read() (err error) {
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

// RestoreState implements runtime.Network.
func (n *Network) RestoreState(id, pid int, nics []runtime.NIC, own runtime.NetworkState, whole bool) error {
	var set map[string]string
	var l layout
	for b, to := range map[*[]byte]any{&own.Settings: &set, &own.Layout: &l} {
		if err := json.Unmarshal(*b, to); err != nil && *b != nil {
			return fmt.Errorf("failed to decode the network state of container %d: %w", id, err)
		}
	}
	if err := errors.Join(n.steering.replace(nics, l.Anchors), n.writeExchanges(id, nics, l.Exchanges)); err != nil {
		return err
	}
	n.known.Store(id, l.Neighbours)
	return InNamespace(pid, func() error {
		if err := n.reportLost(id, l.write(set, nics), whole); err != nil {
			return err
		}
		if l.ConfigHash != "" && l.ConfigHash != configHash(nics) { // the NICs changed while it was suspended
			return configure(nics)
		}
		return nil
	})
}

// RestoreFirewall implements runtime.Network.
func (n *Network) RestoreFirewall(id, pid int, saved []byte, whole bool) error {
	var f ownFirewall
	if err := json.Unmarshal(saved, &f); err != nil {
		return fmt.Errorf("failed to decode the firewall of container %d: %w", id, err)
	}
	return InNamespace(pid, func() error { return n.reportLost(id, f.write(pid), whole) })
}

// reportLost returns an error for a part of the state that was not restored if whole is set, and logs it otherwise.
func (n *Network) reportLost(id int, lost error, whole bool) error {
	if lost != nil && whole {
		return fmt.Errorf("cannot restore the network configuration that container %d made itself; remove it, or migrate with --offline: %w", id, lost)
	}
	if lost != nil {
		n.log.Warn("failed to restore part of a container's own network configuration", "container", id, "error", lost)
	}
	return nil
}

// write recreates interfaces, sysctls and routing in a namespace that already has its NICs. It continues after errors.
func (l layout) write(sysctls map[string]string, nics []runtime.NIC) error {
	have, err := readInterfaces()
	if err != nil {
		return err
	}
	var tuns tunFiles
	defer tuns.close()
	here, err := createInterfaces(l.Interfaces, have, &tuns)
	err = errors.Join(err, writeSysctls(sysctls, nics), configureInterfaces(l.Interfaces, have, here))
	for _, kind := range listings() {
		if all, known := l.Listed[kind.name]; known {
			err = errors.Join(err, kind.write(all, here))
		}
	}
	return err
}

// write recreates as many tables as it can. It must run in the network namespace of process pid.
func (f ownFirewall) write(pid int) error {
	failed := writeIPSets(f.IPSets)
	for _, t := range f.Legacy {
		if err := t.write(); err != nil {
			failed = errors.Join(failed, fmt.Errorf("failed to create iptables table %s: %w", text(t.Info.Name[:]), err))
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

// Immovable implements runtime.Network. It retries interrupted netlink dumps, because the container is running.
func (*Network) Immovable(id, pid int) (found []string, err error) {
	var ends []uint32
	for _, name := range ports(id) {
		if port, _ := find(name); port != nil {
			ends = append(ends, uint32(port.Attrs().Index))
		}
	}
	err = InNamespace(pid, func() (err error) {
		for range 5 {
			if found, err = findUnmigratable(ends); !errors.Is(err, nl.ErrDumpInterrupted) && !errors.Is(err, unix.EAGAIN) {
				break
			}
		}
		return err
	})
	if errors.Is(err, errTooLarge) {
		return []string{fmt.Sprintf("more than %d MiB of routes, rules or ipsets", maxRuleset>>20)}, nil
	}
	if err != nil {
		return nil, fmt.Errorf("failed to inspect the network of process %d: %w", pid, err)
	}
	return slices.Compact(found), nil
}

// findUnmigratable describes what cannot be recreated in the current network namespace. ends holds the indexes of the
// NICs' host ends.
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
	}
	legacy, failed := readLegacy()
	record(slices.ContainsFunc(legacy, legacyTable.usesOwnerMatch), "an iptables-legacy rule with -m owner")
	record(len(legacyNames("arp")) > 0, "an arptables-legacy table")
	record(conntrackSysctl("count") > 0 && expects(), expectation)
	_, large := readIPSets(false)
	err = errors.Join(err, failed, large)
	for _, q := range []struct {
		protocol, kind, head int
		what                 string
		is                   func(message []byte) bool
	}{
		{unix.NETLINK_ROUTE, unix.RTM_GETQDISC, nl.SizeofTcMsg, "a tc queueing discipline", func(m []byte) bool { return native(m[8:]) != netlink.HANDLE_NONE }},
		{unix.NETLINK_ROUTE, unix.RTM_GETROUTE, unix.SizeofRtMsg, "a route with nhid or encap", func(m []byte) bool {
			a, _ := parse(m, unix.SizeofRtMsg)
			return a.encode(oneOf(routeNexthop, unix.RTA_ENCAP)) != nil
		}},
		{unix.NETLINK_XFRM, nl.XFRM_MSG_GETPOLICY, 0, "an IPsec policy", func([]byte) bool { return true }},
	} {
		failed := dump(q.protocol, q.kind, make([]byte, q.head), func(m []byte) error { record(q.is(m), q.what); return nil })
		if !unsupported(failed) {
			err = errors.Join(err, failed)
		}
	}
	return found, err
}
