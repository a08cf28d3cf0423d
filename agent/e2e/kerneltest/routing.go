package kerneltest

import (
	"errors"
	"fmt"
	"net"
	"regexp"
	"strings"

	"github.com/vishvananda/netlink"
)

// uplink is the one interface that the lab gives a machine.
const uplink = "eth0"

// addInterfaces adds each interface with its addresses, queues and filters.
func (o Objects) addInterfaces() error {
	links, err := netlink.LinkList()
	names := map[int]string{}
	for _, link := range links {
		names[link.Attrs().Index] = link.Attrs().Name
	}
	for _, link := range links {
		a := link.Attrs()
		up := a.Flags&net.FlagUp != 0
		changes := Changes{}
		if a.MasterIndex != 0 {
			changes["detach"] = command("ip link set %s nomaster", a.Name)
		}
		ofMachine := a.Name == "lo" || a.Name == uplink
		if up && !ofMachine {
			changes["delete"] = command("ip link del %s", a.Name)
			changes["down"] = command("ip link set %s down", a.Name)
			changes["shrink"] = command("ip link set %s mtu 1300", a.Name)
		}
		text := fmt.Sprintf("link %s %s master=%s mtu=%d up=%t", link.Type(), a.Name, names[a.MasterIndex], a.MTU, up)
		o[text] = changes
		err = errors.Join(err, o.addAddresses(link), o.addQueues(link))
	}
	return err
}

func (o Objects) addAddresses(link netlink.Link) error {
	all, err := netlink.AddrList(link, netlink.FAMILY_ALL)
	for _, a := range all {
		derivedFromMAC := a.IP.To4() == nil && a.IP.IsLinkLocalUnicast() && a.IP[11] == 0xff
		if !a.IP.IsLoopback() && !derivedFromMAC {
			text := fmt.Sprintf("%s dev %s", a.IPNet, link.Attrs().Name)
			o["address "+text] = Changes{"delete": command("ip address del %s", text)}
		}
	}
	return err
}

func (o Objects) addQueues(link netlink.Link) error {
	queues, err := netlink.QdiscList(link)
	name := link.Attrs().Name
	for _, q := range queues {
		parents := []uint32{q.Attrs().Handle}
		if q.Attrs().Handle == 0 { // the kernel's default
			continue
		}
		if q.Type() == "clsact" {
			parents = []uint32{netlink.HANDLE_MIN_INGRESS, netlink.HANDLE_MIN_EGRESS}
		}
		o["queue "+q.Type()+" on "+name] = Changes{"delete": func() error { return netlink.QdiscDel(q) }}
		for _, parent := range parents {
			filters, failed := netlink.FilterList(link, parent)
			err = errors.Join(err, failed)
			for _, f := range filters {
				text := fmt.Sprintf("filter %s on %s %x priority %d", f.Type(), name, parent, f.Attrs().Priority)
				o[text] = Changes{"delete": func() error { return netlink.FilterDel(f) }}
			}
		}
	}
	return err
}

// entryTables lists the tables whose entries iproute2 deletes in the form in which it prints them.
var entryTables = []struct {
	kind, list, remove string
	ofKernel           *regexp.Regexp // entries that the kernel makes or learns
}{
	{"route", "ip -4 route show table all", "ip -4 route del", automaticRoute},
	{"route", "ip -6 route show table all", "ip -6 route del", automaticRoute},
	{"nexthop", "ip nexthop", "ip nexthop del", none},
	{"rule4", "ip -4 rule", "ip -4 rule del pref", defaultRule},
	{"rule6", "ip -6 rule", "ip -6 rule del pref", defaultRule},
	{"neighbour", "ip neigh show nud permanent", "ip neigh del", none},
	{"proxy", "ip neigh show proxy", "ip neigh del proxy", none},
	{"fdb", "bridge fdb show", "bridge fdb del", regexp.MustCompile(
		`^(33:33|01:00)|master \S+ (permanent|stale)?\s*$`)},
}

var (
	none           = regexp.MustCompile(`^$`)
	automaticRoute = regexp.MustCompile(`table local proto kernel|^fe80::/64`)
	defaultRule    = regexp.MustCompile(`^(0|32766|32767):`)
	// printedOnly matches the words that iproute2 prints but does not accept. Its groups are kept.
	printedOnly = regexp.MustCompile(`PERMANENT|proxy|linkdown|\[detached\]|:\t|(master) \S+`)
)

func (o Objects) addEntries() error {
	for _, table := range entryTables {
		out, err := output(table.list)
		if err != nil {
			return err
		}
		for line := range strings.Lines(out) {
			if !table.ofKernel.MatchString(line) {
				words := strings.Fields(printedOnly.ReplaceAllString(line, "$1 "))
				entry := strings.Join(words, " ")
				o[table.kind+" "+entry] = Changes{"delete": command("%s %s", table.remove, entry)}
			}
		}
	}
	return nil
}
