package network

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.zx2c4.com/wireguard/wgctrl"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/vzcluster/vzcluster/runtime"
	keepnet "github.com/vzcluster/vzcluster/runtime/checkpoint/keep/network"
	"github.com/vzcluster/vzcluster/runtime/network/kernel/wireguard"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// needWireGuard skips a test that `make test-kernels` runs on kernels that have WireGuard.
func needWireGuard(t *testing.T) {
	t.Helper()
	testenv.NeedRoot(t)
	if err := wireguard.Supported(); err != nil {
		t.Skip(err)
	}
}

func (m testContainer) withWireGuard(t *testing.T, f func(*wgctrl.Client) error) {
	t.Helper()
	succeed(t, InNamespace(m.pid, func() error {
		client, err := wgctrl.New()
		if err != nil {
			return err
		}
		defer client.Close()
		return f(client)
	}))
}

func (m testContainer) setWireGuard(t *testing.T, name string, c wgtypes.Config) {
	t.Helper()
	m.withWireGuard(t, func(client *wgctrl.Client) error { return client.ConfigureDevice(name, c) })
}

// wireGuardDevices returns the configuration of the interfaces, without their counters.
func (m testContainer) wireGuardDevices(t *testing.T) (all []*wgtypes.Device) {
	t.Helper()
	m.withWireGuard(t, func(client *wgctrl.Client) (err error) {
		all, err = client.Devices()
		return err
	})
	for _, device := range all {
		for i := range device.Peers {
			device.Peers[i].TransmitBytes = 0
		}
	}
	return all
}

func newKey(t *testing.T) *wgtypes.Key {
	t.Helper()
	key, err := wgtypes.GeneratePrivateKey()
	succeed(t, err)
	return &key
}

func networks(prefixes ...string) (all []net.IPNet) {
	for _, text := range prefixes {
		_, n, _ := net.ParseCIDR(text)
		all = append(all, *n)
	}
	return all
}

func endpoint(text string) *net.UDPAddr {
	return net.UDPAddrFromAddrPort(netip.MustParseAddrPort(text))
}

// The interfaces are one with wg-quick's default route and a random port, a hub with many peers, one that is down, and
// one without any setting.
func TestOwnWireGuardIsRestored(t *testing.T) {
	needWireGuard(t)
	n, a, b := migrationPair(t, `ip link add wg0 index 30 mtu 1380 txqueuelen 77 up type wireguard
		ip link add hub up type wireguard; ip link add off type wireguard; ip link add bare type wireguard
		ip address add 10.9.0.1/24 dev wg0; ip address add fd09::1/64 dev wg0; ip address add 10.8.0.1/24 dev off
		for v in -4 -6; do ip $v route add default dev wg0 table 51820; ip $v rule add not fwmark 51820 table 51820
			ip $v rule add table main suppress_prefixlength 0; done
		echo 1 >/proc/sys/net/ipv4/conf/all/src_valid_mark
		nft 'table ip quick { chain raw { type filter hook prerouting priority -300
			iifname != "wg0" ip daddr 10.9.0.1 fib saddr type != local drop; }
			chain out { type filter hook postrouting priority -150; meta l4proto udp mark 51820 ct mark set mark; }; }'`)
	mark, hubPort, offPort, keepalive := 51820, 500, 501, 25*time.Second
	one := []wgtypes.PeerConfig{{
		PublicKey: *newKey(t), PresharedKey: newKey(t), PersistentKeepaliveInterval: &keepalive,
		Endpoint: endpoint("[2001:db8::1]:7"), AllowedIPs: networks("0.0.0.0/0", "::/0"),
	}}
	many := make([]wgtypes.PeerConfig, 300)
	for i := range many {
		many[i] = wgtypes.PeerConfig{PublicKey: *newKey(t), AllowedIPs: networks(fmt.Sprintf("fd10:%d::/48", i))}
		if i%3 == 0 {
			many[i].Endpoint = endpoint(fmt.Sprint("192.0.2.1:", 1000+i))
			many[i].PersistentKeepaliveInterval = &keepalive
		}
	}
	for i := range 3000 { // more than one netlink message holds
		many[7].AllowedIPs = append(many[7].AllowedIPs, networks(fmt.Sprintf("10.%d.%d.0/24", 100+i/256, i%256))...)
	}
	a.setWireGuard(t, "wg0", wgtypes.Config{PrivateKey: newKey(t), FirewallMark: &mark, Peers: one})
	a.setWireGuard(t, "hub", wgtypes.Config{PrivateKey: newKey(t), ListenPort: &hubPort, Peers: many})
	a.setWireGuard(t, "off", wgtypes.Config{PrivateKey: newKey(t), ListenPort: &offPort, Peers: one})

	if found, err := n.Immovable(101, a.pid); err != nil || len(found) > 0 {
		t.Errorf("blockers: %q, %v", found, err)
	}
	if needs, err := n.KernelNeeds(a.pid); err != nil || !slices.Equal(needs, []string{"WireGuard"}) {
		t.Errorf("it needs %q, %v", needs, err)
	}
	const show = interfaces + routing +
		"; ip link show wg0; nft list ruleset; cat /proc/sys/net/ipv4/conf/all/src_valid_mark"
	was, devices := a.sh(t, show), a.wireGuardDevices(t)
	saved := a.networkState(t, n)
	succeed(t, b.restoreState(n, saved, true))
	if info, err := os.Stat(n.tunnels.path(101)); err != nil || info.Mode() != 0o600 {
		t.Errorf("the file with the keys is %v, %v", info, err)
	}
	succeed(t, n.Open(101, []runtime.NIC{b.nic}))
	if diff := cmp.Diff(was, b.sh(t, show)); diff != "" {
		t.Error(diff)
	}
	if diff := cmp.Diff(devices, b.wireGuardDevices(t)); diff != "" {
		t.Error(diff)
	}
	if _, err := os.Stat(n.tunnels.path(101)); err == nil {
		t.Error("the file with the keys remains")
	}
}

// through returns the container with its address in a tunnel.
func (m testContainer) through(address string) testContainer {
	m.nic.Addresses = []netip.Prefix{netip.MustParsePrefix(address + "/24")}
	return m
}

type wakes chan struct{}

func (w wakes) Wanted(int, string) {
	select {
	case w <- struct{}{}:
	default:
	}
}

func (wakes) Undelivered(int, [][]byte) {}

// A handshake that is lost, or that crosses one of the peer, is repeated after 5 seconds. Without one, the peer needs
// 15.
func TestOwnWireGuardCarriesTrafficAtOnce(t *testing.T) {
	needWireGuard(t)
	const silent, early, woken = "the container is silent", "it sends while it is held", "a handshake wakes it"
	for _, name := range []string{silent, early, woken} {
		t.Run(name, func(t *testing.T) {
			// With a static neighbour, no packet waits for the port to open.
			n, a, b := migrationPair(t, `ip link add wg0 up type wireguard; ip address add 10.9.0.1/24 dev wg0
				ip neighbour add 10.77.1.2 lladdr 02:00:0a:4d:01:02 dev eth0`)
			nics, other := []runtime.NIC{a.nic}, newContainer(t, 2)
			plug(t, n, 102, other, false)
			other.inside(t, "", "sh", "-ec", "ip link add wg0 up type wireguard; ip address add 10.9.0.2/24 dev wg0")
			own, others, port := newKey(t), newKey(t), 51820
			learned := []wgtypes.PeerConfig{{PublicKey: others.PublicKey(), AllowedIPs: networks("10.9.0.2/32")}}
			a.setWireGuard(t, "wg0", wgtypes.Config{PrivateKey: own, ListenPort: &port, Peers: learned})
			client := wgtypes.Config{PrivateKey: others, ReplacePeers: true, Peers: []wgtypes.PeerConfig{{
				PublicKey: own.PublicKey(), Endpoint: endpoint("10.77.1.1:51820"), AllowedIPs: networks("10.9.0.1/32"),
			}}}
			other.setWireGuard(t, "wg0", client)
			sender, receiver := other.through("10.9.0.2"), b.through("10.9.0.1")
			if !sender.reaches(t, a.through("10.9.0.1"), time.Minute) {
				t.Fatal("the tunnel does not work at first")
			}

			saved := a.networkState(t, n)
			wanted := make(wakes, 1)
			if name == woken {
				n.StandIns().Notify(wanted)
				succeed(t, n.StandIns().Begin(101, nics, &runtime.OpenPorts{Redirects: true}))
				defer func() { succeed(t, n.StandIns().End(101, nics)) }()
			}
			succeed(t, n.Unplug(101))
			if name == woken {
				other.setWireGuard(t, "wg0", client) // it forgets the session
				// Its own handshake must succeed. Across a real distance, one of the container would cross it.
				other.inside(t, "table ip t { chain c { type filter hook input priority 0; udp length 156 drop; }; }",
					"nft", "-f", "-")
				sender.reaches(t, a.through("10.9.0.1"), time.Millisecond)
				select {
				case <-wanted:
				case <-time.After(time.Minute):
					t.Fatal("the handshake does not wake the container")
				}
			}
			succeed(t, n.Plug(101, b.pid, nics, true))
			succeed(t, n.RestoreState(101, b.pid, nics, saved.NetworkState, name != woken))
			if name == early && receiver.reaches(t, sender, 100*time.Millisecond) {
				t.Fatal("a held container reaches its peer")
			}
			began := time.Now()
			succeed(t, n.Open(101, nics))
			for !sender.reaches(t, receiver, 20*time.Millisecond) {
				if time.Since(began) > 3*time.Second {
					t.Fatal("the tunnel carries nothing")
				}
			}
			t.Log("the tunnel works after", time.Since(began))
		})
	}
}

func TestOwnWireGuardRefusals(t *testing.T) {
	needWireGuard(t)
	const moved = "ip link add wg0 netns %d type wireguard"
	for name, c := range map[string]struct {
		onHost, inside string
		endpoint       *net.UDPAddr
		want           string
		onlyFrozen     bool
	}{
		"from the host":       {onHost: moved, inside: "ip link set wg0 up", want: "another network"},
		"from the host, down": {onHost: moved, want: "another network", onlyFrozen: true},
		"link-local": {
			inside: "ip link add wg0 type wireguard", endpoint: endpoint("[fe80::1]:7"), want: "link-local",
		},
	} {
		t.Run(name, func(t *testing.T) {
			n, a, _ := migrationPair(t, "")
			if c.onHost != "" {
				succeed(t, exec.Command("sh", "-ec", fmt.Sprintf(c.onHost, a.pid)).Run())
			}
			a.sh(t, c.inside)
			peers := []wgtypes.PeerConfig{{PublicKey: *newKey(t), Endpoint: c.endpoint}}
			a.setWireGuard(t, "wg0", wgtypes.Config{Peers: peers})
			found, err := n.Immovable(101, a.pid)
			named := len(found) == 1 && strings.Contains(found[0], c.want)
			if err != nil || named == c.onlyFrozen {
				t.Errorf("blockers: %q, %v", found, err)
			}
			if _, err := n.SaveState(101, a.pid, []runtime.NIC{a.nic}); !strings.Contains(fmt.Sprint(err), c.want) {
				t.Errorf("the checkpoint ends with %v", err)
			}
		})
	}
}

// A resume skips other parts that the kernel refuses. This kernel either has no WireGuard, or refuses the name.
func TestResumeDoesNotLoseWireGuard(t *testing.T) {
	testenv.NeedRoot(t)
	n, _, b := migrationPair(t, "")
	saved := `{"Interfaces": [{"Index": 9, "Name": "w/g", "Kind": "wireguard", "WireGuard": {}}]}`
	err := b.restoreState(n, checkpointed{runtime.NetworkState{Layout: []byte(saved)}, []byte("{}")}, false)
	if !errors.Is(err, keepnet.ErrWireGuard) {
		t.Errorf("the resume ends with %v", err)
	}
}
