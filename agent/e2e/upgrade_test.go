package e2e

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/goccy/go-yaml"

	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/e2e/upgradetest"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/migrate"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// archivePrefix is the /usr/local of a lab host. It is on the host's disk.
const archivePrefix = "/run/lab/local"

// labSystemctl stands in for systemd, which the hosts of a lab lack. An upgrade calls daemon-reload after it has
// replaced the files, so the script "replaced" meets the old agent with the new programs.
const labSystemctl = `#!/bin/sh
set -e
if [ "$1" = daemon-reload ]; then
	exec sh -e /run/lab/replaced
fi
old=$(cat /run/lab/agent.pid)
kill -TERM "$old"
while kill -0 "$old" 2>/dev/null; do sleep 0.01; done
kill -USR2 1
until vzcluster status >/dev/null 2>&1; do sleep 0.1; done
`

// upgradeLab has three hosts that were installed from the tar archive, a database with a standby, and a sleeper.
type upgradeLab struct {
	*haLab
	current, next upgradetest.Release
	sleeper       sleeper
}

func newUpgradeLab(t *testing.T) *upgradeLab {
	u := &upgradeLab{}
	u.current, u.next = upgradetest.Build(t, sharedDir(t))
	k := ownLab(t, "upgrade", 3, func(o *lab.Options) { o.Binary, o.Faults = u.current.Binary, true })
	for _, host := range k.lab.Hosts() {
		file := filepath.Join(k.home(host), "etc/agent.yaml")
		cfg, err := config.Load(file)
		cfg.Runtime.CRIU = archivePrefix + "/libexec/vzcluster/criu"
		cfg.Runtime.Runc = archivePrefix + "/libexec/vzcluster/runc"
		text, failed := yaml.Marshal(cfg)
		if err := errors.Join(err, failed, os.WriteFile(file, text, 0o644)); err != nil {
			t.Fatal(err)
		}
		k.mustRun(host, "mkdir "+archivePrefix+"; tar -x -C "+archivePrefix+" -f "+u.current.Archive)
		k.useArchive(host)
		k.mustRun(host, "systemctl restart vzcluster")
	}
	k.waitFor("all hosts are healthy", recoveryTimeout, func() error {
		for _, host := range k.lab.Hosts() {
			if h := k.host(host); !h.Healthy {
				return fmt.Errorf("%+v", h)
			}
		}
		return nil
	})
	u.sleeper = k.runSleeper("sleeper", "--host", "host1")
	u.haLab = k.runHA(workloads, "--ram", "1G", "--cpus", "2", "--host", "host1")
	return u
}

// home returns the directory that a host has at /run/lab.
func (k *kit) home(host string) string { return filepath.Dir(k.lab.Log(host)) }

// mustRun is like on, but fails the test at the first command that fails.
func (k *kit) mustRun(machine, script string) string {
	k.t.Helper()
	out, code := k.on(machine, "set -e; "+script)
	if code != 0 {
		k.t.Fatalf("on %s, %q exits with %d: %s", machine, script, code, out)
	}
	return out
}

// useArchive makes a host start its next agent from the archive. The lab undoes that at each boot.
func (k *kit) useArchive(host string) {
	k.mustRun(host, "umount -l /run/bin/vzcluster; ln -sf "+archivePrefix+"/bin/vzcluster /run/bin; "+
		"cat >/run/bin/systemctl <<'END'\n"+labSystemctl+"END\nchmod +x /run/bin/systemctl; : >/run/lab/replaced")
}

// startInstall runs 'upgrade install' in the background. The output is in the file install.log of the host's home.
func (u *upgradeLab) startInstall(host string, r upgradetest.Release, flags ...string) (wait func() result) {
	path := filepath.Join(u.home(host), "install.log")
	log, err := os.Create(path)
	u.must(err)
	ended := make(chan int, 1)
	go func() {
		defer log.Close()
		args := append([]string{"vzcluster", "upgrade", "install", r.Archive}, flags...)
		code, err := u.lab.Exec(u.t.Context(), host, args, nil, log, log)
		if err != nil {
			code = -1
		}
		ended <- code
	}()
	return func() result {
		code := <-ended
		out, _ := os.ReadFile(path)
		return result{code: code, stderr: string(out)}
	}
}

// install replaces the version of a host. A request for the sleeper arrives when the old agent has exited.
func (u *upgradeLab) install(host string, r upgradetest.Release) {
	u.t.Helper()
	u.t.Logf("installing %s on %s; leader %s, owner %s, standby %s", r.Version, host, u.leader(), u.ct.Host,
		u.ct.HA.Standby)
	if u.sleeper.sleep().Host == host {
		u.mustRun(host, "echo 'vzcluster exec sleeper -- true; until vzcluster sleep sleeper; do sleep 1; done' "+
			">/run/lab/replaced")
		defer u.mustRun(host, ": >/run/lab/replaced")
	}
	u.mustRun(lab.Outside, "ip neighbour flush to "+u.sleeper.ip)
	old, err := u.lab.AgentPID(host)
	u.must(err)
	before, wait := u.observer.reset(), u.startInstall(host, r)
	u.waitFor("the agent exits", failoverTimeout, func() error {
		if now, err := u.lab.AgentPID(host); now == old || err != nil {
			log, _ := os.ReadFile(filepath.Join(u.home(host), "install.log"))
			return errors.Join(err, errors.New(string(log)))
		}
		return nil
	})
	u.sleeper.answer("tcp", u.sleeper.ip+":7")
	u.checkInstalled(host, r, wait())
	if now := u.observer.now(); now.life != before.life || now.missing > 0 {
		u.t.Fatalf("the database was restarted or fenced: %+v, then %+v", before, now)
	}
}

func (u *upgradeLab) checkInstalled(host string, r upgradetest.Release, got result) {
	u.t.Helper()
	if got.code != 0 {
		u.t.Fatalf("the installation of %s on %s: %v", r.Version, host, got)
	}
	u.waitFor(host+" reports its version", recoveryTimeout, func() error {
		if h := u.host(host); h.Version != r.Version || !h.Healthy {
			return fmt.Errorf("%+v", h)
		}
		return nil
	})
	u.waitProtected()
	u.sleeper.checkNotBooted()
	// The procfs server of the first version still runs.
	if got := u.inside(u.ct.Name, "awk '/MemTotal/ { print $2 }' /proc/meminfo"); got != "1048576" {
		u.t.Errorf("the database sees %s KiB of memory", got)
	}
}

// holdMigration begins to migrate the database. The migration continues when finish is called, and must succeed.
func (u *upgradeLab) holdMigration(to string) (finish func()) {
	u.t.Helper()
	point := filepath.Join(u.lab.FaultDir(u.ct.Host), string(migrate.FailpointSourceMarked))
	u.must(os.WriteFile(point, []byte("hold"), 0o600))
	var out strings.Builder
	cmd := u.command(u.t.Context(), "host1", "migrate", u.ct.Name, to)
	cmd.Stdout, cmd.Stderr = &out, &out
	u.must(cmd.Start())
	u.waitFor("the migration begins", recoveryTimeout, func() error {
		_, err := os.Stat(point + ".reached")
		return err
	})
	return func() {
		u.t.Helper()
		if err := errors.Join(os.Remove(point+".reached"), cmd.Wait()); err != nil {
			u.t.Fatalf("the migration to %s: %v: %s", to, err, &out)
		}
		if u.waitProtected(); u.ct.Host != to || u.ct.Restarted != 0 {
			u.t.Fatalf("after the migration to %s: %+v", to, u.ct)
		}
	}
}

// lead makes one of some hosts the leader. A leader hands over when it is prepared for an upgrade.
func (u *upgradeLab) lead(hosts ...string) {
	u.t.Helper()
	u.waitFor(fmt.Sprint("one of ", hosts, " leads"), 2*recoveryTimeout, func() error {
		leader := u.leader()
		if slices.Contains(hosts, leader) {
			return nil
		}
		u.mustRun(leader, "vzcluster upgrade prepare; vzcluster upgrade cancel")
		return errors.New(leader + " leads")
	})
}

// newRequests are what only the next version can do.
var newRequests = [][]string{{"set", "sleeper", "--protected"}, {"host", "note", "host1", "has a new fan"}}

// tryNext runs a command of the next version against a host.
func (u *upgradeLab) tryNext(host string, args ...string) result {
	cmd := exec.CommandContext(u.t.Context(), u.next.Binary, args...)
	cmd.Env = append(os.Environ(), "VZCLUSTER_HOST="+u.lab.Endpoint(host))
	return u.result(cmd)
}

// checkRefused sends the new requests through a host, and expects errors that name exactly the hosts to upgrade.
func (u *upgradeLab) checkRefused(through string, older ...string) {
	u.t.Helper()
	slices.Sort(older)
	for _, args := range newRequests {
		r := u.tryNext(through, args...)
		u.t.Logf("%v through %s, leader %s: %s", args, through, u.leader(), strings.TrimSpace(r.stderr))
		if r.code == 0 || !strings.Contains(r.stderr, "upgrade "+strings.Join(older, ", ")+" first") {
			u.t.Errorf("%v does not name %v: %v", args, older, r)
		}
	}
}

// openSession starts an exec session in the database's container, and returns a function that checks it.
func (u *upgradeLab) openSession() (check func()) {
	cmd := u.command(u.t.Context(), "host1", "exec", u.ct.Name, "--", "cat")
	in, err := cmd.StdinPipe()
	u.must(err)
	out, err := cmd.StdoutPipe()
	u.must(errors.Join(err, cmd.Start()))
	u.t.Cleanup(func() { _ = cmd.Wait() }) // the end of the test kills it
	lines := bufio.NewReader(out)
	check = func() {
		u.t.Helper()
		_, err := io.WriteString(in, "hello\n")
		if line, failed := lines.ReadString('\n'); line != "hello\n" {
			u.t.Fatalf("the session returned %q: %v", line, errors.Join(err, failed))
		}
	}
	check()
	return check
}

// TestUpgrade upgrades one host at a time under a PostgreSQL client whose connections must last and whose requests must
// all succeed. Only the failover ends them.
func TestUpgrade(t *testing.T) {
	testenv.NeedLong(t)
	u := newUpgradeLab(t)
	database, session := startPostgres(u.kit, u.ct), u.openSession()
	standby, third := u.ct.HA.Standby, u.third()

	u.lead("host1")
	u.install("host1", u.next)
	session()
	u.lead(standby, third)
	u.checkRefused("host1", standby, third)
	u.waitForText(u.next.Version+" on host1", "status")

	t.Log("an upgrade of the target gives up, and the database migrates to the older version")
	finish := u.holdMigration(third)
	impatient := u.startInstall(third, u.next, "--timeout", "1s")
	if r := impatient(); r.code != 6 || !strings.Contains(r.stderr, "(migrate)") {
		t.Fatalf("an upgrade during a migration: %v", r)
	}
	u.mustRun(third, "vzcluster version | grep -F "+u.current.Version)
	finish()

	t.Log("an upgrade of the source waits, and the database migrates to the newer version")
	finish = u.holdMigration("host1")
	installed := u.startInstall(third, u.next)
	u.waitFor("the upgrade waits", failoverTimeout, func() error {
		if log, _ := os.ReadFile(filepath.Join(u.home(third), "install.log")); !strings.Contains(string(log), "wait") {
			return errors.New(string(log))
		}
		return nil
	})
	u.mustFail(1, []string{third + " is being upgraded"}, "migrate", "sleeper", third)
	finish()
	u.checkInstalled(third, u.next, installed())
	session()

	t.Log("the sleeper migrates in both directions, and a newer host leads")
	for _, to := range []string{standby, third} {
		u.sleeper.sleep()
		u.migrate("sleeper", to)
		u.sleeper.answer("tcp", u.sleeper.ip+":7")
	}
	u.lead("host1", third)
	u.checkRefused(third, standby)

	u.lead(standby)
	u.install(standby, u.next)
	u.install("host1", u.current)
	u.checkRefused(third, "host1")
	session()
	database.progress()
	database.finish()
	for _, host := range u.lab.Hosts() {
		if log, _ := os.ReadFile(u.lab.Log(host)); strings.Contains(string(log), "fenced a container") {
			t.Errorf("%s has fenced the database", host)
		}
	}

	t.Log("the database fails over from the older version")
	committed := u.sql("checkpoint; select count(*) from ledger")
	u.waitProtected()
	u.entry = third
	before := u.observer.now()
	u.powerOff("host1")
	u.waitForBoot(before)
	u.checkRefused(third, "host1")
	u.repair()
	u.useArchive("host1")
	u.waitProtected()
	u.waitForSystemd(u.ct.Name)
	if got := u.sql("select count(*) from ledger; drop table ledger, account"); got != committed {
		t.Errorf("the database has %s of %s rows", got, committed)
	}

	client := u.client(shared.load, "postgres", address(u.ct)+":5432", "4")
	u.install("host1", u.next)
	for _, args := range newRequests {
		if r := u.tryNext("host1", args...); r.code != 0 {
			t.Errorf("%v after the upgrade: %v", args, r)
		}
	}
	u.mustFail(1, []string{"protected"}, "destroy", "-y", "-f", "sleeper")
	if r := u.tryNext(standby, "host", "ls", "-o", "json"); !strings.Contains(r.stdout, "has a new fan") {
		t.Errorf("the note is missing: %v", r)
	}
	if r := u.startInstall("host1", u.current)(); r.code != 7 || !strings.Contains(r.stderr, "already uses level") {
		t.Errorf("going back after a new feature was used: %v", r)
	}
	client.waitForProgress()
	client.stop()
	u.sleeper.checkNotBooted()
	u.tryNext("host1", "set", "sleeper", "--protected=false") // so that the test can destroy it
}

// TestUpgradeRefusesNoRequest keeps the agent down for longer than a client waits for address resolution.
func TestUpgradeRefusesNoRequest(t *testing.T) {
	testenv.NeedLong(t)
	k := &natLab{kit: ownLab(t, "gap", 2)}
	for _, m := range append(k.lab.Hosts(), lab.Outside) {
		k.mustRun(m, "nic=$(ls /sys/class/net | grep -x vzbr0 || echo eth0); sysctl -qw "+
			"net.ipv6.conf.$nic.disable_ipv6=0; ip address add "+k.at6(m)+"/64 dev $nic nodad")
	}
	k.vz("network", "add-pool", "default", "fd77::/64")
	k.vz("network", "create", "public", "--routed", "--pool", "203.0.113.0/30")
	k.mustRun(lab.Outside, "ip route add 203.0.113.0/30 dev eth0")
	k.vz("network", "create", "inner", "--overlay", "--nat", "--pool", "10.30.0.0/24")
	sleepers := []sleeper{
		k.runSleeper("lan", "--host", "host2"), k.runSleeper("routed", "--host", "host2", "--network", "public"),
		k.runSleeper("inner", "--host", "host2", "--network", "inner", "--publish", "7007:7"),
	}
	k.run("caller", "busybox", "--host", "host2", "--network", "inner")
	addresses := []string{sleepers[1].ip + ":7", k.lab.Address("host1") + ":7007", k.lab.Address("host2") + ":7007"}
	for _, a := range k.show("lan").Addresses {
		ip, _, _ := strings.Cut(a, "/")
		k.waitForPing(ip)
		addresses = append(addresses, net.JoinHostPort(ip, "7"))
	}
	for _, s := range sleepers {
		s.sleep()
	}
	// The container looks a name up when the file appears.
	k.inside("caller", "setsid sh -c 'until [ -e /run/ask ]; do sleep 0.1; done; "+
		"echo hello | nc inner 7; echo status $?' </dev/null >/run/answer 2>&1 &")
	ask := fmt.Sprintf("runc --root /run/vzcluster/runc exec %d /bin/touch /run/ask", k.show("caller").ID)

	k.mustRun("host2", "vzcluster upgrade prepare; touch /run/lab/stay; ip neighbour flush all")
	pid, err := k.lab.AgentPID("host2")
	if err != nil || pid == 0 || syscall.Kill(pid, syscall.SIGTERM) != nil {
		t.Fatalf("failed to stop the agent %d: %v", pid, err)
	}
	k.waitFor("the agent exits", recoveryTimeout, func() error {
		if now, _ := k.lab.AgentPID("host2"); now != 0 {
			return errors.New("it runs")
		}
		return nil
	})
	k.mustRun(lab.Outside, "ip neighbour flush all")
	k.mustRun("host2", ask)
	answers := make(chan error)
	for _, address := range addresses {
		go func() {
			_, err := k.echo("tcp", address, 2*recoveryTimeout)
			answers <- err
		}()
	}
	<-time.After(4 * time.Second) // the fault: the kernel gives up address resolution after three seconds
	if err := k.lab.Start(t.Context(), "host2"); err != nil {
		t.Error(err)
	}
	for range addresses {
		if err := <-answers; err != nil {
			t.Error(err)
		}
	}
	k.waitForText("status ", "exec", "caller", "--", "cat", "/run/answer")
	if got := k.inside("caller", "cat /run/answer"); !strings.HasSuffix(got, "status 0") {
		t.Errorf("a request by name: %s", got)
	}
	for _, s := range sleepers {
		s.awaitState(s.name, cluster.Running)
		s.checkNotBooted()
	}
}
