package e2e

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/lab"
)

// TestProjectNetworks puts the containers of two projects on two hosts. They must reach neither each other nor the
// agents, before and after a migration. Names, published ports and their firewall rules must work.
func TestProjectNetworks(t *testing.T) {
	k := ownLab(t, "isolation", 2)
	k.vz("project", "create", "shop")
	k.vz("network", "create", "closed", "--overlay", "--pool", "10.9.0.0/24")
	k.vz("network", "create", "nat", "--overlay", "--nat", "--pool", "10.30.0.0/24")
	web := k.run("web", "busybox", "--host", "host1")
	k.run("closed", "busybox", "--host", "host1", "--network", "closed")
	k.run("nat", "busybox", "--host", "host1", "--network", "nat")
	k.vz("--project", "shop", "run", "web", "--template", "busybox", "--host", "host2", "--ram", "128M", "--cpus",
		"0.1", "--publish", "8080:80")
	own, shop := fmt.Sprint(web.ID), fmt.Sprint(web.ID+3)
	ownAddress, shopAddress := address(web), address(k.show(shop))
	for _, id := range []string{own, shop} {
		k.inside(id, "mkdir -p /tmp/www && echo hello >/tmp/www/index.html && httpd -p 80 -h /tmp/www")
	}
	host1, host2 := k.lab.Address("host1"), k.lab.Address("host2")

	// open returns those of the "address port" pairs that accept a connection from a container or machine.
	open := func(from string, targets ...string) string {
		script := ""
		for _, to := range targets {
			script += fmt.Sprintf("(busybox nc -w 1 %[1]s -e true 2>/dev/null && echo '%[1]s') & ", to)
		}
		if from == lab.Outside || strings.HasPrefix(from, "host") {
			out, _ := k.on(from, script+"wait")
			return strings.TrimSpace(out)
		}
		return strings.TrimSpace(k.inside(from, script+"wait"))
	}
	reaches := func(from string, targets ...string) {
		t.Helper()
		for _, to := range targets {
			k.waitFor(from+" reaches "+to, recoveryTimeout, func() error {
				if open(from, to) == "" {
					return errors.New("no connection")
				}
				return nil
			})
		}
	}
	blocked := func(from string, targets ...string) {
		t.Helper()
		if found := open(from, targets...); found != "" {
			t.Errorf("%s reaches %s", from, found)
		}
	}
	resolves := func(from, name, want string) {
		t.Helper()
		k.waitFor(from+" resolves "+name, recoveryTimeout, func() error {
			if got := k.inside(from, "nslookup "+name+" 2>&1 || true"); !strings.Contains(got, want) {
				return fmt.Errorf("the answer is %s", got)
			}
			return nil
		})
	}
	agents := []string{host1 + " 7443", host2 + " 7443", host1 + " 7946", host2 + " 7946"}
	blocked(shop, append(agents, ownAddress+" 80")...)
	blocked("nat", append(agents, shopAddress+" 80")...)
	reaches("nat", ownAddress+" 80", host2+" 8080")
	reaches("host1", "127.0.0.1 8080")
	resolves(shop, "web.vz", shopAddress)
	resolves(shop, "nat.vz", "NXDOMAIN")
	resolves("closed", "web.vz", ownAddress)
	if out, _ := k.on(lab.Outside, "busybox nslookup web.vz "+host1); !strings.Contains(out, "REFUSED") {
		t.Errorf("the DNS server answers another machine: %s", out)
	}

	k.vz("set", shop, "--firewall", "deny else")
	k.vz("firewall", "allow", shop, "tcp/80", "--peer", k.lab.Address(lab.Outside)+"/32")
	k.migrate(shop, "host1")
	k.migrate("closed", "host2")
	reaches(lab.Outside, host1+" 8080", host2+" 8080")
	blocked(own, host1+" 8080", host2+" 8080")
	blocked(shop, ownAddress+" 80")
	resolves("closed", "web.vz", ownAddress)

	k.vz("settings", "set", "--project-links", "shop:default", "--container-api-access")
	reaches(shop, ownAddress+" 80", host1+" 7443", host2+" 7443")
}
