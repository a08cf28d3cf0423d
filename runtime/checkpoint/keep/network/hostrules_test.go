package network

import (
	"fmt"
	"os/exec"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// inNewNamespace runs test on a thread in an empty network namespace. It must not call t.Fatal.
func inNewNamespace(t *testing.T, test func() error) {
	t.Helper()
	testenv.NeedRoot(t)
	err := osthread.Run(func() error {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return err
		}
		return test()
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestRulesThatNameTheUplink(t *testing.T) {
	testenv.NeedPrograms(t, "ip", "nft", "iptables-nft", "iptables-legacy", "ip6tables-legacy")
	nft := func(rules string) string { return "nft 'table inet own { chain c { " + rules + "; }; }'" }
	for script, refused := range map[string]bool{
		nft("tcp dport 22 accept; iifname { lo, up00, wg0 } accept; iifname != docker0 accept"):              false,
		nft("iifname { up0, wg0 } tcp dport 22 accept"):                                                      true,
		nft("iifname { up0, vzbr0 } tcp dport 22 accept"):                                                    false,
		nft("iif { up0, lo } accept"):                                                                        true,
		nft("iif up0 tcp dport { 22, 80 } counter accept; iifname vzbr0 tcp dport { 22, 80 } accept"):        false,
		nft("iifname up0 tcp dport { 22, 80 } accept; iifname vzbr0 tcp dport { 53, 80 } accept"):            true,
		nft("iifname up0 accept; drop; iifname vzbr0 accept"):                                                true,
		nft("iifname vmap { up0 : accept, vzbr0 : drop }"):                                                   true,
		nft("iifname vmap { up0 : accept, vzbr0 : accept }"):                                                 false,
		nft("tcp dport . iifname { 22 . up0, 80 . vzbr0 } accept"):                                           true,
		nft("tcp dport . iifname { 22 . up0, 22 . vzbr0 } accept"):                                           false,
		nft("iifname . tcp dport { up0 . 20-22 } accept"):                                                    true,
		nft(`iifname "up*" accept`):                                                                          true,
		nft(`iifname { "up*", wg0 } accept`):                                                                 true,
		nft(`iifname { "en*", wg0 } accept`):                                                                 false,
		nft("oifname up0 accept; iifname vzbr0 accept"):                                                      true,
		nft("iifname != up0 drop; iifname != vzbr0 drop"):                                                    true,
		nft("iifname != { up0, vzbr0 } drop"):                                                                false,
		"nft 'table ip own { set s { type ifname; elements = { up0 }; }; chain c { oifname @s accept; }; }'": true,
		"iptables-nft -A INPUT -i up+ -j ACCEPT":                                                             true,
		"iptables-nft -A INPUT -i up0 -j ACCEPT; iptables-nft -A INPUT -i vzbr0 -j ACCEPT":                   false,
		"iptables-legacy -A INPUT -i up0 -p tcp --dport 22 -j ACCEPT; " +
			"iptables-legacy -A FORWARD -i vzbr0 -p tcp --dport 22 -j ACCEPT": true,
		"for i in up0 vzbr0; do iptables-legacy -A INPUT -i $i -p tcp --dport 22 -j ACCEPT; done": false,
		"iptables-legacy -A INPUT ! -i up0 -j DROP":                                               true,
		"ip6tables-legacy -A OUTPUT -o up+ -j ACCEPT":                                             true,
		"ip6tables-legacy -A OUTPUT -o up00 -j ACCEPT":                                            false,
	} {
		var got string
		inNewNamespace(t, func() error {
			if out, err := exec.Command("sh", "-ec",
				"ip link add up0 type veth peer name p0; "+script).CombinedOutput(); err != nil {
				return fmt.Errorf("%w: %s", err, out)
			}
			up, err := netlink.LinkByName("up0")
			if err != nil {
				return err
			}
			rules, err := ReadHostRules()
			got = rules.TableNaming(up.Attrs(), &netlink.LinkAttrs{Name: "vzbr0", Index: 99})
			return err
		})
		if (got != "") != refused {
			t.Errorf("%s: got %q", script, got)
		}
	}
}
