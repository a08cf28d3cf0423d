package e2e

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
)

// TestNetworks gives two running containers interfaces in two overlays, IPv6 addresses, a firewall and a published
// port. All of them must survive a live migration.
func TestNetworks(t *testing.T) {
	k := ownLab(t, "networks", 3)
	k.vz("network", "add-pool", "default", "fd77::/64")
	k.vz("network", "create", "inner", "--overlay", "--pool", "10.9.0.0/24")
	k.vz("network", "create", "office", "--overlay", "--pool", "10.20.0.0/24")
	a, b := k.run("a", "busybox", "--host", "host1"), k.run("b", "busybox", "--host", "host2")
	for _, name := range []string{a.Name, b.Name} {
		k.vz("set", name, "--nic-add", "eth1,network=inner", "--nic-add", "eth2,network=office", "--ip-add",
			"10.77.9."+map[string]string{"a": "1", "b": "2"}[name])
	}
	if r := k.try("set", "b", "--publish", "8080:80"); r.code != 0 || !strings.Contains(r.stderr, "client's address") {
		t.Errorf("want a note that the LAN hides the clients: %s", r)
	}
	k.mustFail(1, []string{"8080", "b ("}, "set", "a", "--publish", "8080:81")
	k.mustFail(1, []string{"10.77.9.2", "taken"}, "set", "a", "--ip-add", "10.77.9.2")
	k.inside("b", "mkdir -p /tmp/www && echo hello >/tmp/www/index.html && httpd -p 80 -h /tmp/www")

	first, second := k.show("a"), k.show("b")
	if len(second.Addresses) != 3 || len(second.NICs) != 2 {
		t.Fatalf("b has %v and %+v", second.Addresses, second.NICs)
	}
	bare := func(cidr string) string { addr, _, _ := strings.Cut(cidr, "/"); return addr }
	all := []string{
		bare(second.Addresses[0]), bare(second.Addresses[1]), "10.77.9.2", bare(second.NICs[0].Addresses[0]),
		bare(second.NICs[1].Addresses[0]),
	}
	reached := func(when string) {
		t.Helper()
		for _, addr := range all {
			k.waitFor("a reaches "+addr+" "+when, recoveryTimeout, func() error {
				if out := k.inside("a",
					"ping -c 1 -W 1 "+addr+" >/dev/null 2>&1 && echo yes || echo no"); strings.TrimSpace(out) != "yes" {
					return fmt.Errorf("%s", out)
				}
				return nil
			})
		}
		for _, host := range k.lab.Hosts() {
			k.waitFor("port 8080 of "+host+" forwards to b "+when, recoveryTimeout, func() error {
				if out, code := k.on(lab.Outside,
					"timeout 3 busybox wget -q -O - http://"+k.lab.Address(host)+":8080/"); code != 0 ||
					strings.TrimSpace(out) != "hello" {
					return fmt.Errorf("exit code %d: %s", code, out)
				}
				return nil
			})
		}
	}
	reached("before the migration")
	k.serveCounter(b)
	if out, code := k.on(lab.Outside,
		"sysctl -qw net.ipv6.conf.eth0.disable_ipv6=0 && ip address add fd77::ffff/64 dev eth0 nodad"); code != 0 {
		t.Fatal(out)
	}
	client := k.count("[" + bare(second.Addresses[1]) + "]:" + port)

	echoed := k.connectEcho("a", "b", all[3])
	echoed("before")

	for _, open := range []string{"80", "7", port} {
		k.vz("firewall", "allow", "b", "tcp/"+open)
	}
	k.vz("firewall", "policy", "b", "--in", "deny", "--out", "deny") // its answers need the host's record of the flow
	denied := func(when string) {
		t.Helper()
		for _, addr := range all {
			if out := k.inside("a",
				"ping -c 1 -W 1 "+addr+" >/dev/null 2>&1 && echo yes || echo no"); strings.TrimSpace(out) != "no" {
				t.Errorf("a reaches %s %s, which b's firewall denies", addr, when)
			}
		}
	}
	denied("before the migration")
	if r := k.migrate("b", "host3"); r.Mode != "live" || r.Restarted {
		t.Fatalf("unexpected migration result: %+v", r)
	}
	echoed("after")
	denied("after the migration")
	if out := k.vz("firewall", "log", "b"); !regexp.MustCompile(`in +icmp +\S+ +10.77.9.2 +default`).MatchString(out) {
		t.Errorf("the log lacks a denied ping:\n%s", out)
	}
	if out := k.vz("firewall", "ls", "b"); !regexp.MustCompile(`default +in +deny +all +- +[1-9]`).MatchString(out) {
		t.Errorf("the denied pings are not counted:\n%s", out)
	}
	client.waitForProgress() // its connection is older than the firewall
	t.Logf("the downtime over IPv6 was %.0f ms", client.stop().GapMS)
	if out, code := k.on("host3", "nft flush ruleset"); code != 0 { // a restart of the host's firewall starts with this
		t.Fatal(out)
	}
	k.waitFor("the rules of b are applied again", recoveryTimeout, func() error {
		if out, _ := k.on("host3", "nft list map bridge vzcluster ports"); !strings.Contains(out,
			fmt.Sprintf("vz%d", b.ID)) {
			return fmt.Errorf("found %s", out)
		}
		return nil
	})
	denied("after the host's firewall was flushed")
	k.vz("firewall", "clear", "b")
	reached("after the migration")
	if got := k.inside("b",
		"ping -c 1 -W 5 "+bare(first.NICs[0].Addresses[0])+" >/dev/null && echo yes"); strings.TrimSpace(got) != "yes" {
		t.Error("b does not reach a through the overlay after its migration")
	}
	k.vz("set", "b", "--nic-del", "eth2", "--unpublish", "8080")
	if out := k.inside("b", "ip link show eth2 2>&1 || true"); strings.Contains(out, "UP") {
		t.Errorf("a removed network interface still exists: %s", out)
	}
	k.mustFail(1, []string{"inner", "is in network"}, "network", "rm", "inner")
}

// TestRoutedAddressMigrates gives a container addresses outside the hosts' LAN. The LAN must reach them on any host,
// and a connection must survive migrations.
func TestRoutedAddressMigrates(t *testing.T) {
	k := sharedLab(t)
	k.vz("network", "create", "public", "--routed", "--pool", "203.0.113.0/30")
	k.vz("network", "add-pool", "public", "2001:db8::/126")
	// The route that the LAN's router would have.
	if out, code := k.on(lab.Outside, "ip route replace 203.0.113.0/30 dev eth0"); code != 0 {
		t.Fatal(out)
	}
	c := k.run("routed", "busybox", "--network", "public")
	if len(c.Addresses) != 2 || c.Addresses[0] != "203.0.113.0/32" || c.Addresses[1] != "2001:db8::/128" {
		t.Fatalf("it has %v", c.Addresses)
	}
	k.serveCounter(c)
	client := k.count(address(c) + ":" + port)
	counted := func() cluster.Traffic {
		return vzJSON[[]api.Stats](k, "stats", "--net", "routed", "-o", "json")[0].Traffic
	}
	before := counted()
	for range 2 {
		if r := k.migrate("routed"); r.Mode != "live" || r.Restarted {
			t.Fatalf("unexpected migration result: %+v", r)
		}
		client.waitForProgress()
		for _, host := range k.lab.Hosts() {
			if out, code := k.on(host, "busybox ping -c 1 -W 2 203.0.113.0"); code != 0 {
				t.Errorf("%s does not reach it: %s", host, out)
			}
		}
	}
	if after := counted(); before.LocalIn == 0 || after.LocalIn <= before.LocalIn ||
		after.LocalOutPackets <= before.LocalOutPackets {
		t.Errorf("its traffic was %+v, and %+v after two migrations", before, after)
	}
	seen := client.stop()
	if seen.First != 1 {
		t.Errorf("the first value was %d", seen.First)
	}
	t.Logf("the downtime was %.0f ms", seen.GapMS)
}

// TestOverlayEgress tests a container whose only network is an overlay, before and after a migration. It reaches an
// outside machine, which sees the host's address. It is reachable through a published port on every host.
func TestOverlayEgress(t *testing.T) {
	k := sharedLab(t)
	server, code := k.on(lab.Outside, `mkdir -p /tmp/www/cgi-bin && cd /tmp/www && printf '#!/bin/sh\necho; echo $REMOTE_ADDR\n' >cgi-bin/who &&
		chmod +x cgi-bin/who && { busybox httpd -f -p 8088 >/dev/null 2>&1 & echo $!; }`)
	if code != 0 {
		t.Fatal(server)
	}
	defer k.on(lab.Outside, "kill "+server+"; rm -r /tmp/www")
	k.vz("network", "create", "hidden", "--overlay", "--nat", "--pool", "10.30.0.0/24")
	k.run("hidden", "busybox", "--network", "hidden", "--publish", "8085:80")
	k.inside("hidden", "mkdir -p /tmp/www && echo hello >/tmp/www/index.html && httpd -p 80 -h /tmp/www")
	getsOut := func(when string) {
		t.Helper()
		host := k.show("hidden").Host
		k.waitFor("the container reaches the outside "+when, recoveryTimeout, func() error {
			if seen := k.inside("hidden",
				"timeout 3 wget -q -O - http://"+k.lab.Address(lab.Outside)+
					":8088/cgi-bin/who || true"); !strings.Contains(seen, k.lab.Address(host)+"]") {
				return fmt.Errorf("it is seen as %q, and is on %s", seen, host)
			}
			return nil
		})
		for _, host := range k.lab.Hosts() {
			k.waitFor("port 8085 of "+host+" forwards to it "+when, recoveryTimeout, func() error {
				if out, code := k.on(lab.Outside,
					"timeout 3 busybox wget -q -O - http://"+k.lab.Address(host)+":8085/"); code != 0 ||
					strings.TrimSpace(out) != "hello" {
					return fmt.Errorf("exit code %d: %s", code, out)
				}
				return nil
			})
		}
		if found := k.inside("hidden", "nslookup hidden.vz"); !strings.Contains(found, "10.30.0.") {
			t.Errorf("names are not answered %s: %s", when, found)
		}
	}
	getsOut("before the migration")
	if r := k.migrate("hidden"); r.Mode != "live" {
		t.Fatalf("unexpected migration result: %+v", r)
	}
	getsOut("after the migration")
}

// TestContainerNetworkSetupMigrates migrates a container that has built its own bridge, routes and rules. A device that
// cannot migrate must be named in the refusal.
func TestContainerNetworkSetupMigrates(t *testing.T) {
	k := sharedLab(t)
	k.run("router", "busybox")
	k.inside("router", `set -e; ip link add br0 type bridge; ip link set br0 up; ip address add 172.17.0.1/16 dev br0
		ip route replace default via 10.77.0.5; ip route add 192.0.2.0/24 via 172.17.0.2 table 7; ip rule add fwmark 5 table 7
		mkdir -p /tmp/www; echo hello >/tmp/www/index.html; httpd -p 172.17.0.1:80 -h /tmp/www`)
	const describe = "wget -q -O - http://172.17.0.1/; ip route; ip route show table 7; ip rule"
	was := k.inside("router", describe)
	for _, verbs := range [][]string{{"migrate"}, {"migrate"}, {"suspend", "resume"}} {
		for _, verb := range verbs {
			k.vz(verb, "router")
		}
		if is := k.inside("router", describe); is != was {
			t.Fatalf("before %s it had\n%s\nand has\n%s", verbs[0], was, is)
		}
	}
	c := k.show("router")
	tunnel := fmt.Sprintf("nsenter --net --target $(cat /sys/fs/cgroup/freezer/vz/%[1]d/cgroup.procs "+
		"/sys/fs/cgroup/vz/%[1]d/cgroup.procs 2>/dev/null | head -1) ip link add vx type vxlan id 5 dstport 4789", c.ID)
	if out, code := k.on(c.Host, tunnel); code != 0 {
		t.Fatal(out)
	}
	k.mustFail(7, []string{"vx (vxlan)", "--offline"}, "migrate", "router")
	for _, want := range []string{cluster.ModeNearLive, cluster.ModeLive} { // the first migration drops the tunnel
		if r := k.migrate("router", "--mode", "auto"); r.Mode != want {
			t.Errorf("the container was migrated %s, want %s", r.Mode, want)
		}
	}
}

// TestMigrationThroughRouter uses hosts that reach each other only through a router, and a low migration rate. A
// container in an overlay keeps its address and connection, and the migration obeys the rate.
func TestMigrationThroughRouter(t *testing.T) {
	k := ownLab(t, "apart", 3)
	sh := func(host, script string) string {
		out, code := k.on(host, "set -e; "+script)
		if code != 0 {
			t.Fatalf("%s: %s", host, out)
		}
		return strings.TrimSpace(out)
	}
	router := sh(lab.Outside,
		"sysctl -qw net.ipv4.ip_forward=1 net.ipv4.conf.all.send_redirects=0 net.ipv4.conf.eth0.send_redirects=0; "+
			"cat /sys/class/net/eth0/address")
	for _, host := range k.lab.Hosts() {
		for _, other := range k.lab.Hosts() {
			sh(host, "ip route add "+k.lab.Address(other)+" via "+k.lab.Address(lab.Outside))
		}
	}
	for _, host := range k.lab.Hosts() {
		sh(host,
			"echo 'table bridge apart { chain in { type filter hook prerouting priority 0; "+
				"iifname eth0 ether saddr != "+
				router+" drop; }; }' | nft -f -")
	}
	k.vz("network", "create", "inner", "--overlay", "--pool", "10.9.0.0/24")
	k.run("a", "busybox", "--host", "host1")
	b := k.run("b", "busybox", "--host", "host2")
	if k.inside("a", "ping -c 1 -W 1 "+address(b)+" >/dev/null 2>&1 || echo apart") != "apart" {
		t.Fatal("the hosts have a LAN in common")
	}
	for _, name := range []string{"a", "b"} {
		k.vz("set", name, "--nic-add", "eth1,network=inner")
	}
	inner, _, _ := strings.Cut(k.show("b").NICs[0].Addresses[0], "/")
	echoed := k.connectEcho("a", "b", inner)
	echoed("before")
	k.inside("b", "head -c 4000000 /dev/urandom > /root/ballast")
	k.vz("settings", "set", "--host-move-rate", "16mbit")
	if r := k.migrate("b", "host3"); r.Mode != "live" || r.Restarted || r.TotalMS-r.DowntimeMS < 1900 {
		t.Errorf("migration of 4 MB at 2 MB/s: %+v", r)
	}
	echoed("after")

	// The rate counts the bytes on the network, so it makes the source compress.
	text := k.inside("a", "yes text | head -c 40000000 >/root/text; md5sum /root/text")
	if r := k.migrate("a", "host3"); r.Bytes > 20_000_000 || k.inside("a", "md5sum /root/text") != text {
		t.Errorf("migration of 40 MB of text at 2 MB/s: %+v", r)
	}
}

// connectEcho opens one connection between two containers. The returned function waits until a word is echoed over it.
func (k *kit) connectEcho(from, to, addr string) (echoed func(word string)) {
	k.inside(to, "nc -l -p 7 -e cat </dev/null >/dev/null 2>&1 &")
	k.inside(from, "mkfifo /root/say; touch /root/heard; until nc "+addr+
		" 7 <>/root/say >/root/heard; do :; done </dev/null >/dev/null 2>&1 &")
	return func(word string) {
		k.t.Helper()
		k.waitFor("the connection echoes "+word, recoveryTimeout, func() error {
			if heard := k.inside(from, "echo "+word+" 1<>/root/say; cat /root/heard"); !strings.Contains(heard, word) {
				return fmt.Errorf("received %q", heard)
			}
			return nil
		})
	}
}

// A host does not hear its own announcements, so it must drop what it has learned about an address's former container.
func TestHostForgetsTheFormerOwnerOfAnAddress(t *testing.T) {
	k := sharedLab(t)
	const ip, formerMAC = "10.77.200.77", "02:76:ff:ff:ff:77"
	out, code := k.on("host1", "ip neighbor replace "+ip+" lladdr "+formerMAC+" dev vzbr0 nud reachable")
	if code != 0 {
		t.Fatal(out)
	}
	k.run("successor", "busybox", "--host", "host1", "--ip", ip)
	if out, _ := k.on("host1", "ip neighbor show "+ip); strings.Contains(out, formerMAC) {
		t.Errorf("host1 still has %s", out)
	}
}
