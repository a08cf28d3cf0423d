package vm

import (
	"fmt"
	"net"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.zx2c4.com/wireguard/conn"
	"golang.zx2c4.com/wireguard/device"
	"golang.zx2c4.com/wireguard/tun"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab/vm"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// The addresses in the tunnel between a container and the test.
const containerInTunnel, testInTunnel = "10.9.0.1", "10.9.0.2"

// withoutEvents keeps wireguard-go from opening its socket again, on a thread outside of the LAN's namespace.
type withoutEvents struct{ tun.Device }

func (withoutEvents) Events() <-chan tun.Event {
	none := make(chan tun.Event)
	close(none)
	return none
}

// dialTunnel makes the test a WireGuard peer of a container. It uses wireguard-go, which needs no kernel module.
func (k *kit) dialTunnel(own, containers wgtypes.Key, endpoint string) {
	k.t.Helper()
	public := containers.PublicKey()
	config := fmt.Sprintf("private_key=%x\npublic_key=%x\nendpoint=%s\nallowed_ip=%s/32\n", own[:], public[:], endpoint,
		containerInTunnel)
	err := k.lab.OnLAN(func() error {
		link, err := tun.CreateTUN("wg0", device.DefaultMTU)
		if err != nil {
			return err
		}
		silent := device.NewLogger(device.LogLevelSilent, "")
		peer := device.NewDevice(withoutEvents{link}, conn.NewDefaultBind(), silent)
		k.t.Cleanup(peer.Close)
		if err := peer.IpcSet(config); err != nil {
			return err
		}
		if err := peer.Up(); err != nil {
			return err
		}
		return exec.Command("sh", "-ec", "ip address add "+testInTunnel+"/24 dev wg0; ip link set wg0 up").Run()
	})
	if err != nil {
		k.t.Fatal(err)
	}
}

// watchBeacon starts a beacon in a container. The result returns the longest gap in it since the last call.
func (k *kit) watchBeacon(name, to string) (longestGap func() time.Duration) {
	k.t.Helper()
	var socket net.PacketConn
	listen := func() (err error) { socket, err = net.ListenPacket("udp", to+":0"); return err }
	if err := k.lab.OnLAN(listen); err != nil {
		k.t.Fatal(err)
	}
	k.t.Cleanup(func() { socket.Close() })
	var longest, count atomic.Int64
	go func() {
		for last := time.Now(); ; last = time.Now() {
			if _, _, err := socket.ReadFrom(make([]byte, 64)); err != nil {
				return
			}
			longest.Store(max(longest.Load(), int64(time.Since(last))))
			count.Add(1)
		}
	}()
	k.inside(name, "systemd-run -q --slice beacons traffic beacon "+socket.LocalAddr().String())
	return func() time.Duration {
		from := count.Load()
		k.waitFor("the beacon to "+to, func() error {
			if count.Load() == from {
				return fmt.Errorf("it has sent %d datagrams", from)
			}
			return nil
		})
		return time.Duration(longest.Swap(0)).Round(time.Millisecond)
	}
}

// The container has wg-quick's default route, and learns the endpoint of its peer. The clock of host1 is behind that of
// host2, so the peer takes its handshakes for replays after the second migration, and must start one itself.
func TestWireGuardInContainer(t *testing.T) {
	testenv.NeedLong(t)
	needMachines(t)
	k := ownLab(t, vm.Options{
		Hosts: 2, Binary: shared.vzcluster, Memory: 768 << 20, Ahead: []time.Duration{0, 20 * time.Minute},
	})
	k.waitForCluster()
	k.vz("template", "build", "vpn", "--suite", "debian-13", "--include", "nftables,wireguard-tools")
	c := k.run("vpn", "vpn", "--host", "host1", "--ram", "256M", "--wait")
	own, _ := wgtypes.GeneratePrivateKey()
	containers, _ := wgtypes.GeneratePrivateKey()
	k.inside("vpn", fmt.Sprintf(`umask 077; printf '%%s\n' '[Interface]' 'PrivateKey = %s' 'Address = %s/24' \
		'ListenPort = 51820' '[Peer]' 'PublicKey = %s' 'AllowedIPs = 0.0.0.0/0' >/etc/wireguard/wg0.conf
		systemctl start wg-quick@wg0`, containers, containerInTunnel, own.PublicKey()))
	k.installProgram("vpn", shared.traffic, "serve :9000 /var/log/kept")
	k.dialTunnel(own, containers, address(c)+":51820")
	const server = containerInTunnel + ":9000"
	client := k.count(server)
	const show = "wg showconf wg0; ip rule; ip route show table 51820; ip -br address show wg0; nft list ruleset"
	was := k.inside("vpn", show)

	direct, tunneled := k.watchBeacon("vpn", vm.Gateway), k.watchBeacon("vpn", testInTunnel)
	for range 3 {
		direct()
		tunneled()
		k.migrate("vpn")
		client.waitForProgress()
		t.Logf("longest gap: %s outside of the tunnel, %s in it", direct(), tunneled())
	}
	k.inside("vpn", "systemctl stop beacons.slice")
	k.vz("suspend", "vpn")
	k.vz("resume", "vpn")
	client.waitForProgress()
	client.finish()
	client.conn.Close()

	k.vz("snapshot", "create", "vpn", "before", "--memory")
	k.inside("vpn", "ip link delete wg0")
	k.vz("snapshot", "switch", "vpn", "before", "--yes")
	k.vz("sleep", "vpn")
	k.waitFor("a request through the tunnel wakes it", func() error { return k.requestOnce(server) })
	if now := k.inside("vpn", show); now != was {
		t.Errorf("the configuration was\n%s\nand is\n%s", was, now)
	}
	if c := vzJSON[api.Container](k, "show", "vpn"); c.State != cluster.Running || c.Restarted != 0 {
		t.Errorf("it is %s, and was restarted %d times", c.State, c.Restarted)
	}
	k.inside("vpn", "systemctl stop wg-quick@wg0 && ! ip link show wg0")
	for _, m := range k.lab.Machines() {
		if strings.Contains(k.on(m.Name, "journalctl -q -u vzcluster"), containers.String()) {
			t.Errorf("the log of %s has the private key", m.Name)
		}
	}
}

func TestWireGuardOfNamespaces(t *testing.T) {
	testenv.NeedLong(t)
	if out := sharedLab(t).runTestBinary(shared.network, "TestOwnWireGuard"); strings.Contains(out, "SKIP") {
		t.Error(out)
	}
}
