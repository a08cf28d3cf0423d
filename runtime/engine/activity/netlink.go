package activity

import (
	"bytes"
	"fmt"
	"strings"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// dump calls use for each reply to a netlink dump request in the network namespace of a process. It keeps no reply,
// because the container chooses their number.
func dump(pid, protocol, kind int, header nl.NetlinkRequestData, use func(message []byte)) error {
	ns, err := netns.GetFromPid(pid)
	if err != nil {
		return err
	}
	defer ns.Close()
	socket, err := nl.GetNetlinkSocketAt(ns, netns.None(), protocol)
	if err != nil {
		return err
	}
	defer socket.Close()

	request := nl.NewNetlinkRequest(kind, unix.NLM_F_DUMP)
	request.Sockets = map[int]*nl.SocketHandle{protocol: {Socket: socket}}
	request.AddData(header)
	return request.ExecuteIter(protocol, 0, func(message []byte) bool {
		use(message)
		return true
	})
}

// sentByWireGuard returns the datagrams that the WireGuard interfaces of a process have sent, including keepalives. The
// kernel's UDP counters have only those that they have received. dev is the content of /proc/net/dev.
func sentByWireGuard(pid int, dev string) (sent int64) {
	if !hasOwnInterfaces(dev) {
		return 0
	}
	// The process may have exited, and an interrupted dump has a result too.
	_ = dump(pid, unix.NETLINK_ROUTE, unix.RTM_GETLINK, nl.NewIfInfomsg(unix.AF_UNSPEC), func(message []byte) {
		if !bytes.Contains(message, []byte("wireguard")) {
			return
		}
		link, err := netlink.LinkDeserialize(nil, message)
		if err == nil && link.Type() == "wireguard" && link.Attrs().Statistics != nil {
			sent += int64(link.Attrs().Statistics.TxPackets)
		}
	})
	return sent
}

// OwnRules reports whether the network namespace of a process has rules of nftables or iptables, and whether NAT rules
// are among them.
func OwnRules(pid int) (filters, redirects bool, err error) {
	for _, name := range []string{"net/ip_tables_names", "net/ip6_tables_names"} {
		tables := proc.Read(pid, name) // the module may not be loaded
		filters = filters || tables != ""
		redirects = redirects || strings.Contains(tables, "nat")
	}
	const getChains = unix.NFNL_SUBSYS_NFTABLES<<8 | unix.NFT_MSG_GETCHAIN
	err = dump(pid, unix.NETLINK_NETFILTER, getChains, &nl.Nfgenmsg{}, func(message []byte) {
		filters = true
		chain, _ := nl.ParseRouteAttrAsMap(message[nl.SizeofNfgenmsg:]) // the kernel has made it
		redirects = redirects || unix.ByteSliceToString(chain[unix.NFTA_CHAIN_TYPE].Value) == "nat"
	})
	if err != nil {
		return false, false, fmt.Errorf("failed to list the container's own firewall: %w", err)
	}
	return filters, redirects, nil
}
