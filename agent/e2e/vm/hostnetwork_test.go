package vm

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab/vm"
)

// TestOtherNetworkPrograms runs containers beside the real firewalls and network managers of Debian 12.
func TestOtherNetworkPrograms(t *testing.T) {
	runAlone(t)
	k := ownLab(t, vm.Options{
		Hosts: 1, Binary: shared.vzcluster, Memory: 1536 << 20, Suites: map[int]string{0: "bookworm"},
		Packages: []string{"ufw", "firewalld", "docker.io", "ifupdown", "bridge-utils"},
		// Those programs must not start at the boot.
		CPUs: []vm.CPU{{KernelArgs: "systemd.unit=basic.target systemd.wants=lab.service systemd.wants=ssh.service"}},
	})
	k.handBridgeToIfupdown()
	k.runInEachNetwork()
	for _, f := range hostFirewalls() {
		t.Run(f.name, func(t *testing.T) { (&kit{t, k.lab}).checkFirewall(f) })
	}
	t.Run("ifupdown", func(t *testing.T) {
		(&kit{t, k.lab}).survive(`old=$(cat /sys/class/net/br0/ifindex); systemctl restart networking
			test $(cat /sys/class/net/br0/ifindex) != $old`)
	})
	t.Run("systemd-networkd", func(t *testing.T) {
		k := &kit{t, k.lab}
		const configured = "; /lib/systemd/systemd-networkd-wait-online -i br0"
		k.survive(`printf '%s\n' '[Match]' Name=br0 '[Network]' Address=` + firstHost + `/16 Gateway=` + vm.Gateway + ` \
				IPv6AcceptRA=no >/etc/systemd/network/br0.network
			# The machine has no udev, and systemd-networkd waits for udev's record of the interface.
			mkdir -p /run/udev/data; echo I:1 >/run/udev/data/n$(cat /sys/class/net/br0/ifindex)
			systemctl start systemd-networkd` + configured)
		k.survive("systemctl restart systemd-networkd" + configured)
	})
}

const firstHost = "10.78.0.11"

// hostFirewall holds the scripts that control a firewall. After reload, only its saved rules remain.
type hostFirewall struct{ name, start, reload, stop string }

const clearIPTables = `for family in ip ip6; do for table in filter nat; do
	nft "add table $family $table; delete table $family $table"; done; done`

func hostFirewalls() []hostFirewall {
	return []hostFirewall{
		{"ufw", "ufw allow 22/tcp; ufw --force enable", "ufw reload", "ufw disable; " + clearIPTables},
		{
			"firewalld", "systemctl start firewalld; until firewall-cmd --state; do sleep 1; done",
			"firewall-cmd --reload", "systemctl stop firewalld",
		},
		{
			// Docker sets the policy only if it is the first to enable forwarding, as at a boot.
			"Docker", withoutForwarding("systemctl start docker"),
			"systemctl stop docker; " + clearIPTables + "; " + withoutForwarding("systemctl start docker"),
			"systemctl stop docker.socket docker; " + clearIPTables,
		},
	}
}

func withoutForwarding(script string) string {
	return "systemctl stop vzcluster; echo 0 >/proc/sys/net/ipv4/ip_forward; " + script +
		"; iptables -S FORWARD | grep 'P FORWARD DROP'; systemctl start vzcluster"
}

func (k *kit) administer(script string) {
	k.t.Helper()
	k.on("host1", "set -e; "+script)
}

func (k *kit) handBridgeToIfupdown() {
	k.administer(`systemctl stop vzcluster
		printf '%s\n' 'auto br0' 'iface br0 inet static' 'address ` + firstHost + `/16' 'gateway ` + vm.Gateway + `' \
			'bridge_ports eth0' 'bridge_hw eth0' 'bridge_fd 0' >/etc/network/interfaces.d/br0
		sed -i 's/vzbr0/br0/; s/uplink: eth0/uplink: ""/' /etc/vzcluster/agent.yaml
		ip link delete vzbr0; ifup br0; modprobe br_netfilter; systemctl start vzcluster`)
	k.waitForCluster()
}

// runInEachNetwork starts web servers in containers and on the LAN's gateway.
func (k *kit) runInEachNetwork() {
	var listener net.Listener
	err := k.lab.OnLAN(func() (err error) {
		if listener, err = net.Listen("tcp4", ":80"); err != nil {
			return err
		}
		return exec.Command("ip", "route", "add", "203.0.113.0/28", "dev", "lan0").Run()
	})
	if err != nil {
		k.t.Fatal(err)
	}
	k.t.Cleanup(func() { listener.Close() })
	go http.Serve(listener, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))

	k.vz("network", "create", "inner", "--overlay", "--nat", "--pool", "10.9.0.0/24")
	k.vz("network", "add-pool", "inner", "fd09::/64")
	k.vz("network", "create", "public", "--routed", "--pool", "203.0.113.0/28")
	for _, c := range [][3]string{
		{"web", "inner", "10.9.0.200,auto6"},
		{"peer", "inner", "10.9.0.201"},
		{"lan", "default", "10.78.1.10"},
		{"routed", "public", "203.0.113.5"},
	} {
		k.run(c[0], "busybox", "--network", c[1], "--ip", c[2], "--disk", "32M")
		k.inside(c[0], "mkdir /w && echo hello >/w/index.html && httpd -h /w")
	}
	k.vz("set", "web", "--publish", "8080:80")
	k.survive("true")
}

// realTraffic reports whether each kind of traffic passes. The keys are the words of doctor.
func (k *kit) realTraffic() map[string]bool {
	from := func(container, command string) bool {
		_, err := k.try(nil, "exec", container, "--", "sh", "-c", "timeout 4 "+command+" && true")
		return err == nil
	}
	to := func(address string) bool {
		ctx, cancel := context.WithTimeout(k.t.Context(), 4*time.Second)
		defer cancel()
		conn, err := k.lab.Dial(ctx, address)
		return err == nil && conn.Close() == nil
	}
	// A cached neighbour would hide that the host no longer answers for a routed address.
	if err := k.lab.OnLAN(exec.Command("ip", "neighbour", "flush", "all").Run); err != nil {
		k.t.Fatal(err)
	}
	const get, resolve = "wget -O /dev/null ", "nslookup -type=a web.vz"
	web := vzJSON[api.Container](k, "show", "web")
	overlay := k.on("host1", "cd /sys/class/net; echo vzo*")
	return map[string]bool{
		"outbound traffic of " + overlay: from("web", get+vm.Gateway),
		"bridged traffic in " + overlay:  from("web", get+"10.9.0.201"),
		"DNS queries from " + overlay:    from("peer", resolve) && from("web", resolve+" fd76:7a63::53"),
		"published ports":                len(web.Ports) == 0 || to(firstHost+":8080"),
		"bridged traffic in br0":         to("10.78.1.10:80") && from("lan", get+vm.Gateway),
		"DNS queries from br0":           from("lan", resolve),
		"traffic to routed addresses":    to("203.0.113.5:80"),
		"outbound traffic of vzr0":       from("routed", get+vm.Gateway),
		"DNS queries from vzr0":          from("routed", resolve),
		"tcp/7443 from other hosts":      to(firstHost + ":7443"),
	}
}

// agreedWarnings waits until doctor names exactly the traffic that fails, and returns its warnings.
func (k *kit) agreedWarnings() (warnings []api.Finding) {
	k.t.Helper()
	k.waitForCluster()
	k.waitFor("doctor agrees with the real traffic", func() error {
		warnings = nil
		out, _ := k.try(nil, "doctor", "-o", "json") // the machine lacks programs that do not matter here
		if err := json.Unmarshal([]byte(out), &warnings); err != nil {
			return err
		}
		warnings = slices.DeleteFunc(warnings, func(f api.Finding) bool {
			return f.OK || !slices.Contains([]string{"firewall", "cluster ports"}, f.Name)
		})
		for traffic, passes := range k.realTraffic() {
			names := func(f api.Finding) bool { return strings.Contains(f.Found, traffic) }
			if slices.ContainsFunc(warnings, names) == passes {
				err := fmt.Errorf("%s passes: %t, but doctor warns of %+v", traffic, passes, warnings)
				k.t.Log(err)
				return err
			}
		}
		return nil
	})
	return warnings
}

// followAdvice runs the commands that doctor prints, once. All traffic must then pass.
func (k *kit) followAdvice(firewall string) {
	k.t.Helper()
	warnings := k.agreedWarnings()
	if len(warnings) == 0 {
		k.t.Fatalf("%s blocks nothing", firewall)
	}
	for _, w := range warnings {
		k.t.Logf("%s\n%s", w.Found, w.Remedy)
		if !strings.HasPrefix(w.Found, firewall+" blocks") {
			k.t.Fatalf("doctor does not name %s", firewall)
		}
		k.on("host1", w.Remedy)
	}
	k.wantNoWarnings()
}

func (k *kit) wantNoWarnings() {
	k.t.Helper()
	if left := k.agreedWarnings(); len(left) > 0 {
		k.t.Fatalf("traffic is still blocked: %+v", left)
	}
}

func (k *kit) checkFirewall(f hostFirewall) {
	k.administer(f.start)
	defer k.administer(f.stop)
	k.followAdvice(f.name)

	// Only without published ports does the agent leave it to other programs whether bridged packets are filtered.
	k.vz("set", "web", "--unpublish", "8080")
	k.administer(`while nft list tables | grep vzcluster-ports; do sleep 1; done
		echo 1 >/proc/sys/net/bridge/bridge-nf-call-iptables`)
	k.followAdvice(f.name)

	k.administer(f.reload)
	k.wantNoWarnings()
	k.vz("set", "web", "--publish", "8080:80")
	k.survive("true")
}

// survive runs a script on the host and waits until all traffic passes.
func (k *kit) survive(script string) {
	k.t.Helper()
	k.administer(script)
	k.waitFor("all traffic passes", func() error {
		for traffic, passes := range k.realTraffic() {
			if !passes {
				k.t.Log(traffic, "fails")
				return fmt.Errorf("%s fails", traffic)
			}
		}
		return nil
	})
}
