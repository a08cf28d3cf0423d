package vm

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/e2e/upgradetest"
	"github.com/vzcluster/vzcluster/agent/lab/vm"
	"github.com/vzcluster/vzcluster/migrate"
)

// packageLab has host1 with Debian 12 and host2 with Debian 13. Both have the packages of two versions in /opt/lab.
type packageLab struct {
	*kit
	current, next upgradetest.Release
}

func newPackageLab(t *testing.T) *packageLab {
	p := &packageLab{}
	p.current, p.next = upgradetest.Build(t, t.TempDir())
	depends, err := exec.Command("sh", "-c", `dpkg-deb -f "$0" Depends | sed 's/([^)]*)//g; s/,/ /g'`,
		p.current.Deb).Output()
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 4*timeout)
	defer cancel()
	l, err := vm.UpFresh(ctx, vm.FreshOptions{
		Suites: []string{"bookworm", "trixie"}, Memory: 1024 << 20, Progress: func(step string) { t.Log(step) },
		// The same packages as in agent/e2e/install, so that both use the same cached images.
		Packages: append(strings.Fields(string(depends)), "ifupdown", "isc-dhcp-client", "man-db"),
		Files:    map[string]string{p.current.Version + ".deb": p.current.Deb, p.next.Version + ".deb": p.next.Deb},
	})
	p.kit = useLab(t, l, err)
	for _, m := range l.Machines() {
		config, err := m.Config()
		if err != nil {
			t.Fatal(err)
		}
		p.on(m.Name, `set -e
			rm -f /var/lib/man-db/auto-update # indexing is slow under emulation
			mkdir -p /etc/vzcluster /run/faults /etc/systemd/system/vzcluster.service.d
			printf '%s\n' '[Service]' ExecStart= 'ExecStart=/usr/bin/vzcluster agent --fault-dir /run/faults' \
				>/etc/systemd/system/vzcluster.service.d/faults.conf
			cat >/etc/vzcluster/agent.yaml <<'END'`+"\n"+config+"END")
		p.on(m.Name, dpkg(p.current)+" >&2 && systemctl is-active vzcluster")
		t.Logf("%s has Linux %s", m.Name, p.on(m.Name, "uname -r"))
	}
	if err := l.Form(ctx, api.InitRequest{}); err != nil {
		t.Fatal(err)
	}
	return p
}

func dpkg(r upgradetest.Release) string { return "dpkg -i /opt/lab/" + r.Version + ".deb" }

func (p *packageLab) install(host string, r upgradetest.Release) {
	p.t.Helper()
	p.on(host, dpkg(r)+" >&2")
	p.waitForVersion(host, r)
}

// waitForVersion waits until the cluster knows the version of a host, which then takes part in migrations again.
func (p *packageLab) waitForVersion(host string, r upgradetest.Release) {
	p.t.Helper()
	p.waitFor(host+" reports version "+r.Version, func() error {
		out, err := p.try(nil, "host", "ls", "-o", "json")
		var hosts []api.Host
		if err == nil {
			err = json.Unmarshal([]byte(out), &hosts)
		}
		if err == nil && !slices.ContainsFunc(hosts,
			func(h api.Host) bool { return h.Name == host && h.Version == r.Version && h.Healthy }) {
			err = errors.New(out)
		}
		return err
	})
	p.waitForCluster()
}

// checkRefused expects dpkg to fail with a message, and to leave the files and the agent alone.
func (p *packageLab) checkRefused(host, command, message string) {
	p.t.Helper()
	const installed = "systemctl show -P InvocationID vzcluster; vzcluster version; dpkg-query -W " +
		"-f '${Version} ${db:Status-Status}' vzcluster"
	before := p.on(host, installed)
	out := p.on(host, "! "+command+" 2>&1")
	if after := p.on(host, installed); after != before || !strings.Contains(out, message) {
		p.t.Fatalf("%s had\n%s\nand has\n%s\nafter\n%s", host, before, after, out)
	}
}

// protect uses the setting that only the next version has.
func (p *packageLab) protect(value bool) (string, error) {
	cmd := exec.CommandContext(p.t.Context(), p.next.Binary, "set", "from12", fmt.Sprint("--protected=", value))
	cmd.Env = append(os.Environ(), "VZCLUSTER_HOST=unix://"+p.lab.Machines()[1].Socket())
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// TestPackageUpgrade upgrades the package under two clients whose connections must last. One container starts on each
// kernel, and migrates to the other one and back. No container has --ha, because an emulated agent needs longer to
// start than a lease lasts. Nothing else should run on this machine meanwhile.
func TestPackageUpgrade(t *testing.T) {
	runAlone(t)
	p := newPackageLab(t)
	p.waitForCluster()
	p.randomizeAddresses()
	clients := map[string]*counter{}
	for name, host := range map[string]string{"from12": "host1", "from13": "host2"} {
		c := p.run(name, "busybox", "--host", host)
		p.installProgram(name, shared.traffic, "serve :9000 /var/log/counter")
		clients[name] = p.count(address(c) + ":9000")
	}
	check := func(step string) {
		t.Helper()
		for name, client := range clients {
			client.waitForProgress()
			p.inside(name, "date; sleep 0.1") // new processes, and their clocks
		}
		t.Log("passed:", step)
	}

	const point = "/run/faults/" + string(migrate.FailpointSourceMarked)
	p.on("host1", "echo hold >"+point)
	var migration api.Operation
	p.waitFor("the migration begins", func() error {
		c, err := p.lab.Machines()[0].Client()
		if err == nil {
			defer c.Close()
			migration, err = c.Migrate(t.Context(), "from12", api.MigrateRequest{To: "host2"})
		}
		return err
	})
	p.on("host1", "until [ -e "+point+".reached ]; do sleep 1; done")
	p.checkRefused("host2", "VZCLUSTER_UPGRADE_TIMEOUT=2s "+dpkg(p.next), "waiting for operation "+migration.ID)
	p.on("host2", "setsid sh -c '"+dpkg(p.next)+"; echo status $?' </dev/null >/tmp/log 2>&1 &\n"+
		"until grep -qE 'waiting for|^status' /tmp/log; do sleep 1; done; ! grep ^status /tmp/log")
	p.on("host1", "rm "+point+".reached")
	p.on("host2", "until grep -q ^status /tmp/log; do sleep 1; done; cat /tmp/log >&2; grep -x 'status 0' /tmp/log")
	p.waitForVersion("host2", p.next)
	if c := vzJSON[api.Container](p.kit, "show", "from12"); c.Host != "host2" || c.Restarted != 0 {
		t.Fatalf("after the upgrade that waited for its migration: %+v\n%s", c, p.vz("events", "from12"))
	}
	check("an upgrade waits for a migration from Debian 12 to Debian 13")

	for _, name := range []string{"from12", "from13", "from13"} {
		check("a migration of " + name + " to " + p.migrate(name).To)
	}
	if out, err := p.protect(true); err == nil || !strings.Contains(out, "upgrade host1") {
		t.Errorf("the new setting in a mixed cluster: %v: %s", err, out)
	}

	p.install("host2", p.current)
	check("going back")
	p.install("host1", p.next)
	check("the upgrade of the only voter")
	for range 2 {
		check("a migration of from13 to " + p.migrate("from13").To)
	}
	p.install("host2", p.next)
	for _, value := range []bool{true, false} {
		if out, err := p.protect(value); err != nil {
			t.Errorf("the new setting after the upgrade: %v: %s", err, out)
		}
	}
	p.checkRefused("host2", "VZCLUSTER_UPGRADE_FORCE=1 "+dpkg(p.current), "already uses level")
	check("the new feature level")

	for name, client := range clients {
		last := client.finish()
		if got := p.inside(name, "wc -l </var/log/counter"); got != fmt.Sprint(last) {
			t.Errorf("the file of %s holds %s values, its client saw %d", name, got, last)
		}
	}
}
