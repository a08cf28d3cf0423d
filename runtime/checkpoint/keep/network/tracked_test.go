package network

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/network/kernel/conntrack"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// trackedEntries describes the conntrack entries of this namespace, without their timeouts and counters.
func trackedEntries() (all []string, err error) {
	err = Dump(unix.NETLINK_NETFILTER, unix.NFNL_SUBSYS_CTNETLINK<<8|nl.IPCTNL_MSG_CT_GET,
		make([]byte, genLen), func(m []byte) error {
			entry, err := parse(m, genLen)
			const natDone = 3 << 7 // a new entry has these bits for both directions
			all = append(all, fmt.Sprintf("%x status %x state %x",
				entry.encode(oneOf(nl.CTA_TUPLE_ORIG, nl.CTA_TUPLE_REPLY, nl.CTA_MARK)),
				bigEndian(entry.get(nl.CTA_STATUS))&^natDone, conntrack.Entry(m).TCPState()))
			return err
		})
	slices.Sort(all)
	return all, err
}

func TestConntrackEntriesAreKept(t *testing.T) {
	testenv.NeedPrograms(t, "ip", "nft", "busybox")
	const script = `ip link set lo up; ip address add fd01::1/128 dev lo; ip address add fd01::2/128 dev lo; nft 'table inet t {
		chain o { type nat hook output priority -100; meta l4proto { tcp, udp } th dport { 80, 81 } ct mark set 7 redirect to 5000; ip daddr 127.0.0.9 dnat to 127.0.0.8; }
		chain p { type nat hook postrouting priority 100; meta l4proto { tcp, udp } ct original proto-dst 81 snat ip to 127.0.0.7 random
			meta l4proto { tcp, udp } ct original proto-dst 81 snat ip6 to fd01::2 random; }
	}'; busybox ping -c 1 127.0.0.9; busybox ping -c 1 ::1`
	const flows = 2*2*3 + 2
	var saved bytes.Buffer
	var was []string
	inNewNamespace(t, func() error {
		if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		l, err := net.Listen("tcp", "[::]:5000")
		if err != nil {
			return err
		}
		t.Cleanup(func() { l.Close() })
		for _, protocol := range []string{"tcp", "udp"} {
			for _, to := range strings.Fields(
				"127.0.0.1:80 127.0.0.1:81 127.0.0.1:5000 [fd01::1]:80 [fd01::1]:81 [fd01::1]:5000",
			) {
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
		was, err = trackedEntries()
		return errors.Join(err, SaveFirewall(&saved))
	})
	if len(was) < flows {
		t.Fatalf("the source tracks %d of %d flows", len(was), flows)
	}
	inNewNamespace(t, func() error {
		lost, err := RestoreFirewall(&saved, unix.Gettid())
		got, failed := trackedEntries()
		if diff := cmp.Diff(was, got); diff != "" {
			t.Error(diff)
		}
		return errors.Join(lost, err, failed)
	})
}
