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

// What a container has set in its network by itself is in no checkpoint, since the restored container is plugged into a new
// network. It is read and made again here.

// layout is all of it but sysctls and nftables.
type layout struct {
	Given      string // what the cluster had given it
	Interfaces []iface
	Listed     map[string][][]byte // by the name of a listing
	IPSets     []ipset
	Legacy     []legacyTable
}

// given tells NICs apart that look different from inside.
func given(nics []runtime.NIC) string {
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
		return nil, fmt.Errorf("read the settings of the network of process %d: %w", pid, err)
	}
	return b, nil
}

// Own implements runtime.Network.
func (*Network) Own(pid int, nics []runtime.NIC) (own runtime.Own, err error) {
	l := layout{Given: given(nics), Listed: map[string][][]byte{}}
	var rules []statement
	err = InNamespace(pid, func() (err error) {
		if rules, err = readRuleset(); err != nil {
			return err
		}
		return l.read()
	})
	if err != nil {
		return own, fmt.Errorf("read the network of process %d: %w", pid, err)
	}
	if own.Layout, err = json.Marshal(l); err == nil {
		own.Firewall, err = json.Marshal(rules)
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
	if l.IPSets, err = readIPSets(true); err != nil {
		return err
	}
	l.Legacy, err = readLegacy()
	return err
}

// SetOwn implements runtime.Network.
func (n *Network) SetOwn(id, pid int, nics []runtime.NIC, own runtime.Own, whole bool) error {
	var set map[string]string
	var l layout
	var rules []statement
	for b, to := range map[*[]byte]any{&own.Settings: &set, &own.Layout: &l, &own.Firewall: &rules} {
		if err := json.Unmarshal(*b, to); err != nil && *b != nil {
			return fmt.Errorf("read what container %d had set in its network: %w", id, err)
		}
	}
	return InNamespace(pid, func() error {
		lost := errors.Join(l.write(set, nics), l.writeFirewall(rules, pid))
		if lost != nil && whole {
			return fmt.Errorf("container %d cannot have here what it has set in its network; take that away, or move it with --offline: %w", id, lost)
		}
		if lost != nil {
			n.log.Warn("a container goes on without something that it had set in its network", "container", id, "error", lost)
		}
		if l.Given != "" && l.Given != given(nics) { // they were changed while it was suspended
			return configure(nics)
		}
		return nil
	})
}

// write makes interfaces, sysctls and routing in a network that has its cards. It goes on after what is refused.
func (l layout) write(sysctls map[string]string, nics []runtime.NIC) error {
	have, err := readInterfaces()
	if err != nil {
		return err
	}
	here, err := makeInterfaces(l.Interfaces, have)
	err = errors.Join(err, writeSysctls(sysctls, nics), raiseInterfaces(l.Interfaces, have, here))
	for _, kind := range listings() {
		if all, known := l.Listed[kind.name]; known {
			err = errors.Join(err, kind.write(all, here))
		}
	}
	return err
}

// writeFirewall makes each table that can be made, in the network of process pid, in which it runs.
func (l layout) writeFirewall(rules []statement, pid int) error {
	failed := writeIPSets(l.IPSets)
	for _, t := range l.Legacy {
		if err := t.write(); err != nil {
			failed = errors.Join(failed, fmt.Errorf("make its table %s of iptables: %w", text(t.Info.Name[:]), err))
		}
	}
	for _, table := range byTable(rules) {
		if same := withHandles(table); same != nil && writeRuleset(same, pid) == nil {
			continue
		}
		if err := writeRuleset(table, pid); err != nil {
			failed = errors.Join(failed, fmt.Errorf("make its table %s of nftables: %w", table[0].table(), err))
		}
	}
	return failed
}

// Immovable implements runtime.Network. The container runs, so that the kernel may break off a list: then it is asked again.
func (*Network) Immovable(id, pid int) (found []string, err error) {
	var ends []uint32
	for _, name := range ports(id) {
		if port, _ := find(name); port != nil {
			ends = append(ends, uint32(port.Attrs().Index))
		}
	}
	err = InNamespace(pid, func() (err error) {
		for range 5 {
			if found, err = immovable(ends); !errors.Is(err, nl.ErrDumpInterrupted) && !errors.Is(err, unix.EAGAIN) {
				break
			}
		}
		return err
	})
	if errors.Is(err, errTooMuch) {
		return []string{fmt.Sprintf("more than %d MiB of routes, rules or ipsets", maxRuleset>>20)}, nil
	}
	if err != nil {
		return nil, fmt.Errorf("look at the network of process %d: %w", pid, err)
	}
	return slices.Compact(found), nil
}

// immovable is told the indexes of the cards' other ends.
func immovable(ends []uint32) (found []string, err error) {
	note := func(is bool, what string) {
		if is {
			found = append(found, what)
		}
	}
	all, err := readInterfaces()
	for _, i := range all {
		note(i.made() && !i.movable(), fmt.Sprintf("the interface %s (%s)", i.Name, i.Kind))
		note(i.Card && !slices.Contains(ends, i.Link), "the interface "+i.Name+" into another namespace")
	}
	legacy, failed := readLegacy()
	note(slices.ContainsFunc(legacy, legacyTable.asksForOwner), "a rule of iptables-legacy with -m owner")
	note(len(legacyNames("arp")) > 0, "a table of arptables-legacy")
	_, large := readIPSets(false)
	err = errors.Join(err, failed, large)
	for _, q := range []struct {
		protocol, kind, head int
		what                 string
		is                   func(message []byte) bool
	}{
		{unix.NETLINK_ROUTE, unix.RTM_GETQDISC, nl.SizeofTcMsg, "a queue made by tc", func(m []byte) bool { return native(m[8:]) != netlink.HANDLE_NONE }},
		{unix.NETLINK_ROUTE, unix.RTM_GETROUTE, unix.SizeofRtMsg, "a route with nhid or encap", func(m []byte) bool {
			a, _ := parse(m, unix.SizeofRtMsg)
			return a.such(oneOf(routeNexthop, unix.RTA_ENCAP)) != nil
		}},
		{unix.NETLINK_XFRM, nl.XFRM_MSG_GETPOLICY, 0, "a policy of IPsec", func([]byte) bool { return true }},
	} {
		failed := dump(q.protocol, q.kind, make([]byte, q.head), func(m []byte) error { note(q.is(m), q.what); return nil })
		if !unknown(failed) {
			err = errors.Join(err, failed)
		}
	}
	return found, err
}
