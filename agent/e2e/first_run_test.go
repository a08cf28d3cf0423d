package e2e

import (
	"fmt"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/vzcluster/vzcluster/agent/lab"
)

// freshLab creates two hosts whose agent.yaml says nothing about their network.
func freshLab(t *testing.T, name string) *kit {
	t.Helper()
	const start = `sed -Ei '/^[a-z]/h; G; /\n(network|listen|advertise|gossip):/d; s/\n.*//' /etc/vzcluster/agent.yaml
		exec /run/bin/vzcluster agent`
	return unjoinedLab(t, name,
		lab.Options{Hosts: 2, CPUs: 8, RAM: 8 << 30, Disk: 100 << 30, Agent: []string{"/bin/sh", "-c", start}})
}

// initCluster runs init on host1 and returns the arguments of the join command that it prints.
func (k *kit) initCluster(flags ...string) []string {
	k.t.Helper()
	out := k.vz(append([]string{"init"}, flags...)...)
	join := regexp.MustCompile(`vzcluster (join .*)`).FindStringSubmatch(out)
	if join == nil || !strings.Contains(out, "/#/login?code=") {
		k.t.Fatalf("init printed %s", out)
	}
	return strings.Fields(join[1])
}

const serveHello = "mkdir -p /tmp/www && echo hello >/tmp/www/index.html && httpd -p 80 -h /tmp/www"

// waitForHello waits until a machine of the lab gets the page of serveHello from an address.
func (k *kit) waitForHello(machine, address string) {
	k.t.Helper()
	k.waitFor("the page at "+address, recoveryTimeout, func() error {
		if out, _ := k.on(machine, "timeout 3 busybox wget -q -O - http://"+address+"/"); out != "hello" {
			return fmt.Errorf("got %q", out)
		}
		return nil
	})
}

func TestFirstRunWithNAT(t *testing.T) {
	k := freshLab(t, "nat")
	const untouched = "ls /sys/class/net | grep ^vz; nft list tables"
	if out, _ := k.on("host1", untouched); out != "" {
		t.Errorf("an agent without a cluster has changed the network: %s", out)
	}
	if r := k.at("host2", nil, k.initCluster()...); r.code != 0 {
		t.Fatal(r)
	}
	var runs sync.WaitGroup
	for name, flags := range map[string]string{"web": "--host host1 --publish 8080:80", "db": "--host host2"} {
		runs.Go(func() { // both find no template
			if r := k.try(
				strings.Fields("run " + name + " --template busybox --ram 64M --cpus 0.1 " + flags)...,
			); r.code != 0 {
				t.Error(r)
			}
		})
	}
	if runs.Wait(); t.Failed() {
		return
	}
	k.inside("web", serveHello)
	// That machine has no route to the containers.
	k.on(lab.Outside,
		"mkdir -p /tmp/www && echo hello >/tmp/www/index.html && { busybox httpd -f -p 8088 -h /tmp/www >/dev/null "+
			"2>&1 & }")
	check := func() {
		for from, to := range map[string]string{"db": "web", "web": k.lab.Address(lab.Outside) + ":8088"} {
			k.waitFor(from+" reaches "+to, recoveryTimeout, func() error {
				if out := k.inside(from, "timeout 3 wget -q -O - http://"+to+"/ 2>&1 || true"); out != "hello" {
					return fmt.Errorf("got %q", out)
				}
				return nil
			})
		}
		for _, host := range k.lab.Hosts() {
			k.waitForHello(lab.Outside, k.lab.Address(host)+":8080")
		}
	}
	check()
	k.migrate("web", "host2", "--mode", "live")
	check()
	if out, _ := k.on("host2", "ip -o -4 addr show eth0"); !strings.Contains(out, k.lab.Address("host2")) {
		t.Errorf("eth0 has lost its address: %s", out)
	}

	for _, host := range k.lab.Hosts() { // add the LAN as docs/network.md describes
		k.on(host, fmt.Sprintf(`ip link add br0 address $(cat /sys/class/net/eth0/address) up type bridge; ip link set eth0 master br0
			ip addr add %s/16 dev br0; ip -4 addr flush dev eth0`, k.lab.Address(host)))
	}
	k.vz(strings.Fields(
		"network create lan --bridge br0 --pool 10.77.0.0/16 --gateway 10.77.0.1 --first 10.77.5.1 --last 10.77.5.99",
	)...)
	k.vz("set", "web", "--nic-add", "eth1,network=lan")
	k.waitForHello(lab.Outside, "10.77.5.1")
}

func TestFirstRunWithOnlyAConfiguredAddress(t *testing.T) {
	const start = `address=$(ip -o -4 addr show eth0 | awk '{print $4}'); ip -4 addr flush dev eth0; ip link set eth0 down
		sed -Ei "/^network:/,/^[a-z]/{/^ +address:/d; s|^( +)uplink:.*|&\n\1address: $address|}" /etc/vzcluster/agent.yaml
		exec /run/bin/vzcluster agent`
	k := unjoinedLab(t, "address",
		lab.Options{Hosts: 2, CPUs: 8, RAM: 8 << 30, Disk: 100 << 30, Agent: []string{"/bin/sh", "-c", start}})
	if r := k.at("host2", nil, k.initCluster()...); r.code != 0 {
		t.Fatal(r)
	}
}

func TestFirstRunOnTheLAN(t *testing.T) {
	k := freshLab(t, "lan")
	join := k.initCluster("--pool-first", "10.77.5.1", "--pool-last", "10.77.5.99")
	lease := "ip addr change " + k.lab.Address("host2") + "/16 dev eth0 valid_lft %[1]s preferred_lft %[1]s"
	k.on("host2", fmt.Sprintf(lease, "3600"))
	k.checkFailure(k.at("host2", nil, join...), 7, []string{"DHCP", "put eth0 into a bridge"}, "join with a lease")
	k.on("host2", fmt.Sprintf(lease, "forever"))
	if r := k.at("host2", nil, join...); r.code != 0 { // the refusal has not used the token
		t.Fatal(r)
	}
	if err := k.lab.PowerOff(t.Context(), "host2"); err != nil {
		t.Fatal(err)
	}
	if err := k.lab.Start(t.Context(), "host2"); err != nil {
		t.Fatal(err)
	}
	k.waitFor("a container on the rebooted host", recoveryTimeout, func() error {
		if r := k.try("create", "web", "--template", "busybox", "--ram", "64M", "--cpus", "0.1", "--host",
			"host2"); r.code != 0 {
			return fmt.Errorf("%v", r)
		}
		return nil
	})
	k.vz("start", "web")
	k.inside("web", serveHello)
	k.waitForHello(lab.Outside, "10.77.5.1")
}
