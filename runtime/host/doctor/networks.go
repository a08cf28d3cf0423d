package doctor

import (
	"fmt"
	"net"
	"sync"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
)

// NetworksCheck is the name of the findings of CheckNetworks.
const NetworksCheck = "networks"

// Network is what a network of the cluster needs from each host.
type Network struct {
	Name   string
	Bridge string // that the administrator provides; empty: none
	VLAN   int    // 0: none
}

// CheckNetworks returns a finding for each network that cannot work on this host. It needs root.
func CheckNetworks(networks []Network) []Finding {
	return checkNetworks(networks, sync.OnceValue(tryVLAN))
}

func checkNetworks(networks []Network, vlans func() error) (all []Finding) {
	for _, n := range networks {
		impact := "containers in the network " + n.Name + " on this host"
		if n.VLAN != 0 && vlans() != nil {
			found := fmt.Sprintf("%s needs a VLAN interface, which the kernel refuses: %v", n.Name, vlans())
			all = append(all, bad(NetworksCheck, found, impact, "modprobe 8021q"))
		}
		if problem := bridgeProblem(n.Bridge); problem != "" {
			found := fmt.Sprintf("%s needs the bridge %s, which %s", n.Name, n.Bridge, problem)
			all = append(all, bad(NetworksCheck, found, impact, "create the bridge on this host, and bring it up"))
		}
	}
	return all
}

func bridgeProblem(name string) string {
	if name == "" {
		return ""
	}
	link, err := netlink.LinkByName(name)
	switch {
	case err != nil:
		return "does not exist"
	case link.Type() != "bridge":
		return "is a " + link.Type()
	case link.Attrs().Flags&net.FlagUp == 0:
		return "is down"
	}
	return ""
}

// tryVLAN creates a VLAN interface in a temporary network namespace.
func tryVLAN() error {
	return osthread.Run(func() error {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return err
		}
		parent := &netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: "vzdoctor0"}}
		if err := netlink.LinkAdd(parent); err != nil {
			return err
		}
		attrs := netlink.LinkAttrs{Name: "vzdoctor1", ParentIndex: parent.Index}
		return netlink.LinkAdd(&netlink.Vlan{LinkAttrs: attrs, VlanId: 1})
	})
}
