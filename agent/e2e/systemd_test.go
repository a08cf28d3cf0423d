package e2e

import (
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// runDebian creates a container with systemd and waits until it has booted.
func (k *kit) runDebian(name string, flags ...string) api.Container {
	k.t.Helper()
	c := k.run(name, debian, append([]string{"--ram", "256M", "--cpus", "1"}, flags...)...) // 0.1 CPUs slow the boot
	k.waitForSystemd(name)
	return c
}

// waitForSystemd waits until systemd has finished booting, and checks that no unit has failed.
func (k *kit) waitForSystemd(name string) {
	k.t.Helper()
	k.waitFor("systemd of "+name, 2*recoveryTimeout, func() error {
		r := k.try("exec", name, "--", "systemctl", "is-system-running", "--wait") // fails at once until D-Bus is up
		switch strings.TrimSpace(r.stdout) {
		case "running":
			return nil
		case "degraded":
			k.t.Fatalf("units of %s have failed: %s", name,
				k.try("exec", name, "--", "systemctl", "--failed", "--no-legend").stdout)
		}
		return errors.New(r.String())
	})
}

func TestSystemd(t *testing.T) {
	k := debianLab(t)
	a, b := k.runDebian("deb-a"), k.runDebian("deb-b")
	if failed := k.inside("deb-a", "systemctl --failed --no-legend"); failed != "" {
		t.Errorf("failed units: %s", failed)
	}
	if got := k.inside("deb-a", "cat /proc/1/comm"); got != "systemd" {
		t.Errorf("PID 1 is %s", got)
	}
	if got := k.inside("deb-a", "hostname"); got != "deb-a" {
		t.Errorf("its name is %s", got)
	}
	for what, script := range map[string]string{
		"machine-id": "cat /etc/machine-id", "ssh host key": "cat /etc/ssh/ssh_host_ed25519_key.pub | cut -d' ' -f1,2",
	} {
		x, y := k.inside("deb-a", script), k.inside("deb-b", script)
		if x == "" || x == y {
			t.Errorf("both have the %s %q", what, x)
		}
		if again := k.inside("deb-a", script); again != x {
			t.Errorf("the %s has changed", what)
		}
	}
	k.checkAdminTools("deb-a")
	k.vz("set", "deb-a", "--timezone", "Asia/Tokyo")
	if got := k.inside("deb-a", "date +%Z"); got != "JST" {
		t.Errorf("its time zone is %s", got)
	}
	if got := k.inside("deb-a", "getent hosts deb-b"); !strings.HasPrefix(got, address(b)+" ") {
		t.Errorf("deb-a resolves deb-b as %q, not %s", got, address(b))
	}
	if got, want := k.inside("deb-a", "cat /proc/self/uid_map"), fmt.Sprint(a.UIDBase); !strings.Contains(got, want) {
		t.Errorf("its user namespace is %q, not from %s on", got, want)
	}
	if a.UIDBase == b.UIDBase {
		t.Errorf("both have the user ids from %d on", a.UIDBase)
	}
	k.inside("deb-a", "systemd-run -q --unit apart -p Type=forking unshare -m "+
		"sh -c 'cd /run; touch f g; mount --bind f g; rm f; setsid -f sleep 1000'")
	if r := k.try("migrate", "deb-a", "--check-only"); r.code != 7 || !strings.Contains(r.stdout, "apart.service") {
		t.Errorf("the preflight does not name the unit with a mount of a deleted file: %s", r)
	}
	k.inside("deb-a", "systemctl stop apart")
	t.Run("boot log", func(t *testing.T) {
		k.inside("deb-a", "echo secret | systemd-cat; ! systemd-run -q --wait -u marker false")
		if log := k.waitForLog("deb-a", "marker.service: Failed"); strings.Contains(log, "secret") {
			t.Errorf("a viewer can read the output of services: %q", log)
		}
		k.inside("deb-a", "journalctl -b -u marker | grep status=1")
	})
	t.Run("identity and journal survive a restart", func(t *testing.T) {
		id := k.inside("deb-b", "cat /etc/machine-id")
		if out := k.vz("show", "deb-b"); !strings.Contains(out, "redis-server.service: without PrivateUsers") {
			t.Errorf("show does not name the relaxed unit:\n%s", out)
		}
		k.vz("set", "deb-b", "--feature", "full-sandboxes")
		k.vz("restart", "deb-b")
		k.waitForSystemd("deb-b")
		if got := k.inside("deb-b", "cat /etc/machine-id"); got != id {
			t.Errorf("its machine-id was %s and is %s", id, got)
		}
		k.inside("deb-b", "journalctl -b -1 | grep 'Startup finished'")
		if r := k.try("migrate", "deb-b", "--check-only"); r.code != 7 || !strings.Contains(r.stdout, "redis-server") {
			t.Errorf("the unit needs no relaxing: %s", r)
		}
	})
}

// The main use case: a real service under systemd migrates repeatedly while a client is connected.
func TestRedisMigratesWithClientConnected(t *testing.T) {
	k := debianLab(t)
	c := k.runDebian("redis")
	k.inside("redis", "redis-cli config set protected-mode no && redis-cli config set bind '* -::*'")
	k.checkProcShowsLimits("redis")
	client := k.count(address(c) + ":6379")
	pid := k.inside("redis", "systemctl show -p MainPID redis-server")
	// A network setting that the container makes itself.
	k.inside("redis", "sysctl -qw net.ipv4.tcp_keepalive_time=77")
	k.inside("redis", "systemd-run -q sh -c 'exec sleep infinity </proc/stat'") // monitoring tools keep this file open
	// With job control, so the foreground job has its own process group.
	shell := k.startSession("host1", "redis", true, "bash")
	shell.write(`sleep 1000 & perl -e '$| = 1; for (1 .. 1e9) { print "n $_\n"; select undef, undef, undef, 0.01 }'` +
		"\n")
	k.waitForLines(shell)
	checkSandboxes := k.startSandboxes("redis")
	booted := k.bootTime("redis")
	bootID := k.inside("redis", "cat /dev/.boot_id")
	for range sized(2, 4) {
		r := k.migrate("redis")
		client.waitForProgress()
		k.waitForLines(shell)
		k.waitForSystemd("redis")
		k.checkProcShowsLimits("redis")
		t.Logf("%s -> %s: downtime %.0f ms, total %.0f ms", r.From, r.To, r.DowntimeMS, r.TotalMS)
	}
	checkSandboxes()
	k.interruptAndResize(shell)
	shell.write("kill %1; wait %1; exit $?\n")
	shell.waitForExit(128 + int(syscall.SIGTERM))
	if got := k.inside("redis", "sysctl -n net.ipv4.tcp_keepalive_time"); got != "77" {
		t.Errorf("the container's sysctl is now %s", got)
	}
	if got := k.inside("redis", "cat /proc/sys/kernel/random/boot_id"); got != bootID {
		t.Errorf("its boot ID was %s and is %s", bootID, got)
	}
	if now := k.bootTime("redis"); now < booted || now > booted+10 { // the downtime does not count as uptime
		t.Errorf("a monitor sees a reboot: it was booted at %d, and then at %d", booted, now)
	}
	host := k.show("redis").Host
	k.on(host, "kill -9 $(cat /run/vzcluster/figures.pid)")
	k.waitFor("the virtual /proc files are back", recoveryTimeout, func() error {
		if r := k.try("exec", "redis", "--", "cat", "/proc/meminfo"); r.code != 0 {
			return errors.New(r.stderr)
		}
		return nil
	})
	k.checkProcShowsLimits("redis")
	seen := client.stop()
	if got := k.inside("redis", "redis-cli get counter"); got != fmt.Sprint(seen.Last) {
		t.Errorf("redis has counted to %s, its client to %d", got, seen.Last)
	}
	if got := k.inside("redis", "systemctl show -p MainPID redis-server"); got != pid {
		t.Errorf("redis was %s and is %s: it was restarted", pid, got)
	}
	k.inside("redis", "systemctl restart nginx && systemctl is-active nginx")
	if out, code := k.on("outside", "timeout 10 busybox wget -q -O - http://"+address(c)+"/"); code != 0 ||
		!strings.Contains(out, "nginx") {
		t.Errorf("nginx answers %q", out)
	}
	began := time.Now()
	k.vz("stop", "redis")
	if took := time.Since(began); took > 15*time.Second {
		t.Errorf("it took %s to stop", took)
	}
	if got := k.show("redis"); got.State != cluster.Stopped {
		t.Errorf("the state is %s", got.State)
	}
	k.vz("start", "redis")
	k.waitForSystemd("redis")
}

// checkProcShowsLimits checks that /proc shows the container's own limits.
func (k *kit) checkProcShowsLimits(name string) {
	k.t.Helper()
	if got := k.inside(name,
		"free -m | awk '/^Mem/ {print $2}'; nproc; top -b -n 1 | grep -c 'MiB Mem :    256.0'"); got != "256\n1\n1" {
		k.t.Errorf("free, nproc and top say %q", got)
	}
	// A service is killed before systemd from its start, and so is a command.
	if got := k.inside(name, "cat /proc/1/oom_score_adj /proc/self/oom_score_adj; "+
		"systemctl show -P DefaultOOMScoreAdjust"); !strings.HasSuffix(got, "\n99\n99") {
		k.t.Errorf("init, a command and a service have the OOM scores %q", got)
	}
	// procps 4.0.2 can report 130 years for a process that is younger than one clock tick: see
	// findings/procps-age-wraps-after-boot.sh. The shell measures its own age, because a busy host may delay ps.
	var age, waited int
	got := k.inside(name, `began=$(date +%s); sh -c 'sleep 0.02; ps -o etimes= -p $$'; echo $(($(date +%s) - began))`)
	if _, err := fmt.Sscan(got, &age, &waited); err != nil || age > waited+1 {
		k.t.Errorf("the age of a new process, by ps and by the clock, is %q seconds", got)
	}
}

// bootTime returns a container's boot time in Unix seconds. It checks that /proc/uptime and /proc/stat agree, because
// monitoring tools use both to detect reboots.
func (k *kit) bootTime(name string) int64 {
	k.t.Helper()
	var up, began, now int64
	if _, err := fmt.Sscan(k.inside(name,
		"echo $(cut -d. -f1 /proc/uptime) $(awk '/^btime/ {print $2}' /proc/stat) $(date +%s)"), &up, &began,
		&now); err != nil {
		k.t.Fatal(err)
	}
	if other := now - up; other < began-1 || other > began+2 {
		k.t.Errorf("the boot time is %d by /proc/uptime and %d by /proc/stat", other, began)
	}
	return began
}

// TestNewerSystemdSurvivesMigration covers what newer programs rely on. Since version 254, systemd polls for memory
// pressure; it must not spin on that after a migration. Since version 257, it identifies processes by numbers that a
// migration changes, as the journal does for services. MariaDB has AIO writes in flight at the freeze, and must keep
// writing.
func TestNewerSystemdSurvivesMigration(t *testing.T) {
	k := debianLab(t)
	c := k.run("newer", debian13, "--ram", "512M", "--cpus", "0")
	k.waitForSystemd(c.Name)
	k.checkAdminTools(c.Name)
	k.inside(c.Name,
		"mariadb -e 'create database shop; create table shop.sold (n int) engine=innodb; "+
			"insert into shop.sold values (0)'")
	k.inside(c.Name, "systemd-run -q -u ticker sh -c 'while sleep 0.1; do echo tick; done'")
	k.inside(c.Name, "systemd-run -q -u dynamic -p Type=exec -p DynamicUser=yes sleep infinity")
	checkSandboxes := k.startSandboxes(c.Name)
	const managerStack = "cut -d ' ' -f 28 /proc/1/stat" // a re-execution moves it
	stack := k.inside(c.Name, managerStack)
	k.inside(c.Name,
		"mariadb -e 'create table shop.log (n serial, t text) engine=innodb; "+
			"set global innodb_max_dirty_pages_pct = 0.001' && "+
			`systemd-run -q -u writer sh -c "yes 'replace into log select seq, repeat(rand(), 200) from `+
			`seq_1_to_500;' | `+
			`mariadb shop"`)
	const written = `mariadb -N -e "select variable_value from information_schema.global_status where variable_name ` +
		`= 'innodb_pages_written'"`
	if got := k.inside(c.Name, "grep -c '/.aio' /proc/$(pidof mariadbd)/maps || true"); got == "0" {
		t.Error("MariaDB does not use Linux AIO")
	}
	for i := range sized(2, 10) {
		if got := k.inside(c.Name,
			"mariadb -N -e 'update shop.sold set n = n + 1; select n from shop.sold'"); got != fmt.Sprint(i+1) {
			t.Errorf("after %d migrations the database has the value %s", i, got)
		}
		k.migrate(c.Name)
		k.inside(c.Name, "systemctl is-active dynamic && ! flock -n /run/systemd/dynamic-uid/[0-9]* true")
		from := k.inside(c.Name, written)
		k.inside(c.Name,
			"timeout 60 sh -s <<'END'\nuntil [ $("+written+") -gt $(("+from+" + 500)) ]; do sleep 0.1; done\nEND")
		// finishes only if systemd recognizes logind's process
		k.inside(c.Name, "timeout 60 systemctl reload systemd-logind")
		k.inside(c.Name, "systemctl restart systemd-journald")
		if got := k.inside(c.Name, "timeout 60 journalctl -f -n 0 -o cat -u ticker | head -n 1"); got != "tick" {
			t.Errorf("the restarted journal received %q from the service", got)
		}
	}
	checkSandboxes()
	if k.inside(c.Name, managerStack) != stack {
		t.Error("systemd has re-executed itself")
	}
}
