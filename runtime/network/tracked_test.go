package network

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// trackedEntries describes the conntrack entries of a container, without their timeouts and counters.
func trackedEntries(t *testing.T, m testContainer) (all []string) {
	t.Helper()
	err := InNamespace(m.pid, func() error {
		return dump(unix.NETLINK_NETFILTER, unix.NFNL_SUBSYS_CTNETLINK<<8|nl.IPCTNL_MSG_CT_GET, make([]byte, genLen), func(m []byte) error {
			entry, err := parse(m, genLen)
			const natDone = 3 << 7 // a new entry has these bits for both directions
			all = append(all, fmt.Sprintf("%x status %x state %x", entry.encode(oneOf(nl.CTA_TUPLE_ORIG, nl.CTA_TUPLE_REPLY, nl.CTA_MARK)),
				networkOrder(entry.get(nl.CTA_STATUS))&^natDone, attribute(tcpInfo(entry), nl.CTA_PROTOINFO_TCP_STATE)))
			return err
		})
	})
	if err != nil {
		t.Fatal(err)
	}
	slices.Sort(all)
	return all
}

func TestConntrackEntriesAreKept(t *testing.T) {
	n, a, b := migrationPair(t, `ip address add fd01::1/128 dev lo; ip address add fd01::2/128 dev lo; nft 'table inet t {
		chain o { type nat hook output priority -100; meta l4proto { tcp, udp } th dport { 80, 81 } ct mark set 7 redirect to 5000; ip daddr 127.0.0.9 dnat to 127.0.0.8; }
		chain p { type nat hook postrouting priority 100; meta l4proto { tcp, udp } ct original proto-dst 81 snat ip to 127.0.0.7 random
			meta l4proto { tcp, udp } ct original proto-dst 81 snat ip6 to fd01::2 random; }
	}'; busybox ping -c 1 127.0.0.9; busybox ping -c 1 ::1`)
	const flows = 2*2*3 + 2
	err := InNamespace(a.pid, func() error {
		l, err := net.Listen("tcp", "[::]:5000")
		if err != nil {
			return err
		}
		t.Cleanup(func() { l.Close() })
		for _, protocol := range []string{"tcp", "udp"} {
			for _, to := range strings.Fields("127.0.0.1:80 127.0.0.1:81 127.0.0.1:5000 [fd01::1]:80 [fd01::1]:81 [fd01::1]:5000") {
				c, err := net.Dial(protocol, to)
				if err != nil {
					return err
				}
				t.Cleanup(func() { c.Close() })
				if _, err := c.Write([]byte("x")); err != nil {
					return err
				}
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	was := trackedEntries(t, a)
	if len(was) < flows {
		t.Fatalf("the source tracks %d of %d flows", len(was), flows)
	}
	if err := b.restoreState(n, a.networkState(t, n), true); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(was, trackedEntries(t, b)); diff != "" {
		t.Error(diff)
	}
}
