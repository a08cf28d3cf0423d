package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// startFileCounter starts a counter in /run/n, which a boot clears. It returns a function that reads the counter.
func (k *kit) startFileCounter(name string) func() int {
	k.t.Helper()
	k.inside(name,
		"setsid sh -c 'i=0; while :; do i=$((i+1)); echo $i > /run/n.new; mv /run/n.new /run/n; usleep 5000; "+
			"done' </dev/null >/dev/null 2>&1 &")
	read := func() int {
		n, _ := strconv.Atoi(k.inside(name, "cat /run/n 2>/dev/null || echo 0"))
		return n
	}
	k.waitFor("it counts", recoveryTimeout, func() error {
		if read() == 0 {
			return fmt.Errorf("not yet")
		}
		return nil
	})
	return read
}

// checkCounterContinues checks that the counter continues from its earlier value instead of starting over.
func (k *kit) checkCounterContinues(what string, read func() int, earlier int) {
	k.t.Helper()
	k.waitFor(what, recoveryTimeout, func() error {
		if n := read(); n <= earlier {
			return fmt.Errorf("the counter was at %d and is at %d", earlier, n)
		}
		return nil
	})
}

// TestEverydayCommands runs the common commands on one container, one after the other.
func TestEverydayCommands(t *testing.T) {
	k := sharedLab(t)
	c := k.run("year", "busybox")
	read := k.startFileCounter("year")

	// Suspend, and resume on another host.
	earlier := read()
	if now := vzJSON[api.Container](k, "suspend", "year"); now.State != cluster.Suspended || len(k.copies(c.ID)) != 0 {
		t.Fatalf("suspended it is %s and runs on %v", now.State, k.copies(c.ID))
	}
	k.mustFail(7, []string{"is suspended", "stop --force"}, "stop", "year")
	if r := k.migrate("year"); r.Mode != cluster.ModeOffline {
		t.Errorf("the container was migrated %+v", r)
	}
	if now := k.show("year"); now.State != cluster.Suspended || now.Host == c.Host {
		t.Fatalf("after the migration it is %s on %s", now.State, now.Host)
	}
	k.vz("resume", "year")
	k.checkCounterContinues("after a suspension", read, earlier)

	// Snapshots.
	k.inside("year", "echo one > /root/file")
	k.vz("snapshot", "create", "year", "disk")
	k.vz("snapshot", "create", "year", "all", "--memory", "--description", "with everything")
	kept := read()
	k.migrate("year") // live, with its snapshots
	k.inside("year", "echo two > /root/file; rm -r /etc/init.d 2>/dev/null || true")
	k.vz("snapshot", "switch", "-y", "year", "disk")
	if got := k.inside("year", "cat /root/file; cat /run/n 2>/dev/null || echo booted"); got != "one\nbooted" {
		t.Errorf("at the snapshot of the disk it has %q", got)
	}
	k.vz("snapshot", "switch", "-y", "year", "all")
	k.checkCounterContinues("at the snapshot of everything", read, kept-1)
	if n := read(); n > kept+20000 {
		t.Errorf("it was kept at %d and is at %d", kept, n)
	}

	// A clone of a running container has its own identity.
	two := vzJSON[api.Container](k, "clone", "year", "year2", "--start")
	k.destroyAfter("year2")
	if two.State != cluster.Running || two.ID == c.ID {
		t.Errorf("the clone is %+v", two)
	}
	if a, b := k.inside("year", "cat /etc/machine-id /root/file"), k.inside("year2",
		"cat /etc/machine-id /root/file"); a == b || !strings.HasSuffix(b, "one") {
		t.Errorf("the two have %q and %q", a, b)
	}
	if got := k.inside("year2", "hostname"); got != "year2" {
		t.Errorf("the clone calls itself %q", got)
	}

	k.vz("rename", "year2", "spare")
	k.destroyAfter("spare")
	k.vz("set", "spare", "--description", "a spare one")
	k.vz("label", "spare", "tier=none")
	if now := k.show("spare"); now.Text != "a spare one" || now.Labels["tier"] != "none" || now.ID != two.ID {
		t.Errorf("got %+v", now)
	}

	// The trash.
	k.vz("destroy", "-y", "-f", "spare")
	k.mustFail(3, []string{"spare"}, "show", "spare")
	if out := k.vz("trash", "ls"); !strings.Contains(out, "spare") {
		t.Errorf("the trash has %q", out)
	}
	k.vz("trash", "restore", "spare")
	k.vz("start", "spare")
	if got := k.inside("spare", "cat /root/file"); got != "one" {
		t.Errorf("back from the trash it has %q", got)
	}

	// Reinstall, keeping one directory.
	k.inside("spare", "mkdir -p /srv/site; echo site > /srv/site/index")
	k.vz("reinstall", "-y", "spare", "--keep", "/srv/site")
	if got := k.inside("spare", "cat /srv/site/index; cat /root/file 2>/dev/null || echo gone"); got != "site\ngone" {
		t.Errorf("reinstalled it has %q", got)
	}
	for _, name := range []string{"disk", "all"} {
		k.vz("snapshot", "rm", "year", name)
	}

	k.checkFileCommands("year")

	// Reboot and power-off from inside, also after a restart of the agent.
	rebooted := func() {
		t.Helper()
		k.inside("year", "echo 1 > /run/n")
		k.try("exec", "year", "reboot")
		k.waitFor("it has rebooted", recoveryTimeout, func() error {
			if r := k.try("exec", "year", "--", "sh", "-c",
				"cat /run/n 2>/dev/null || echo booted"); r.stdout != "booted\n" {
				return fmt.Errorf("%v", r)
			}
			return nil
		})
	}
	off := func() {
		t.Helper()
		k.waitFor("it is off", recoveryTimeout, func() error {
			k.try("exec", "year", "poweroff") // repeated, because an init that has just started may ignore it
			if now := k.show("year"); now.State != cluster.Stopped || now.Desired != cluster.WantStopped {
				return fmt.Errorf("the state is %s, the requested state is %s (%s)", now.State, now.Desired, now.Detail)
			}
			return nil
		})
	}
	rebooted()
	k.killAgent(k.show("year").Host)
	rebooted()
	if now := k.show("year"); now.Restarted != 0 {
		t.Errorf("a reboot counts as a fault: %d", now.Restarted)
	}
	off()
	k.vz("start", "year")
	k.killAgent(k.show("year").Host)
	off()
	k.vz("label", "year", "tier=year")
	k.vz("start", "--wait", "-l", "tier=year")
	if r := k.try("exec", "-l", "tier=year", "--", "sh", "-c", "hostname; exit 3"); r.code != 3 ||
		r.stdout != "year: year\n" {
		t.Errorf("by its label: %v", r)
	}
	if now := k.show("year"); len(now.Snapshots) != 0 {
		t.Errorf("it still has %+v", now.Snapshots)
	}
}

// checkFileCommands copies files into a running container and out of a stopped one, through every host. It also tests
// the settings that change files in the container.
func (k *kit) checkFileCommands(name string) {
	t := k.t
	t.Helper()
	dir := t.TempDir()
	site := filepath.Join(dir, "site")
	if err := errors.Join(os.Mkdir(site, 0o755),
		os.WriteFile(filepath.Join(site, "index"), []byte("hello"), 0o640)); err != nil {
		t.Fatal(err)
	}
	k.inside(name, "mkdir -p /srv/real; ln -sfn /srv/real /srv/way; ln -sfn /../../../../etc /srv/out")
	for _, host := range k.lab.Hosts() {
		if r := k.at(host, nil, "cp", site, name+":/srv/way/"+host); r.code != 0 {
			t.Fatal(r)
		}
	}
	if got := k.inside(name, "cd /srv/real; cat */index; stat -c %u:%a host2/index"); got != "hellohellohello0:640" {
		t.Errorf("copied is %q", got)
	}
	k.vz("set", name, "--password", "root:secret", "--ssh-key", "root:"+k.publicKey(dir))
	if got := k.inside(name,
		"grep -c '^root:.6.' /etc/shadow /etc/passwd; stat -c %u:%a /root/.ssh/authorized_keys"); !strings.Contains(got,
		":1") || !strings.HasSuffix(got, "0:600") {
		t.Errorf("inside are %q", got)
	}
	if out := k.vz("top", name, "--once", "-d", "50ms"); !strings.Contains(out, "init") {
		t.Errorf("its processes are %q", out)
	}
	usual := k.inside(name, "cat /etc/resolv.conf")
	k.vz("set", name, "--nameserver", "10.0.0.53", "--searchdomain", "example.org")
	if got := k.inside(name, "cat /etc/resolv.conf; stat -c %u:%a /etc/resolv.conf"); !strings.Contains(got,
		"search example.org\nnameserver 10.0.0.53\n0:644") {
		t.Errorf("its resolver asks %q", got)
	}
	if k.vz("set", name, "--nameserver", "default", "--searchdomain",
		"default"); k.inside(name, "cat /etc/resolv.conf") != usual {
		t.Errorf("resolv.conf was not restored to %q", usual)
	}
	k.vz("stop", name)
	for _, host := range k.lab.Hosts() {
		out := filepath.Join(dir, host)
		if r := k.at(host, nil, "cp", name+":/srv/real/host2", out); r.code != 0 {
			t.Fatal(r)
		}
		if b, err := os.ReadFile(filepath.Join(out, "index")); err != nil || string(b) != "hello" {
			t.Errorf("from %s it is %q: %v", host, b, err)
		}
	}
	if r := k.try("cp", site, name+":/srv/out/site"); r.code != 0 {
		t.Error(r)
	}
	k.vz("start", name)
	if got := k.inside(name, "cat /etc/site/index"); got != "hello" {
		t.Errorf("the file copied through a link that points outside the root has %q", got)
	}
}

func (k *kit) publicKey(dir string) string {
	name := filepath.Join(dir, "key.pub")
	const key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIJ2bLQYkPMSd1TnPLEfzD9TNBEH6PK2ni4t2xZq0vBPo me\n"
	if err := os.WriteFile(name, []byte(key), 0o600); err != nil {
		k.t.Fatal(err)
	}
	return name
}
