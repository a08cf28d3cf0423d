package e2e

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

const (
	soakName = "soak"
	soakDir  = "/srv/soak"

	// soakPackages are reinstalled in turn. The running servers have their libraries mapped.
	soakPackages = "libc6 libssl3 zlib1g libsqlite3-0 libpcre2-8-0 libsystemd0"

	// verifyScript fails if dpkg --verify finds anything but the documentation that templates leave out.
	verifyScript = `#!/bin/sh
found=$(dpkg --verify "$@" 2>&1 | grep -Ev '^missing +/usr/share/(doc|info|locale|man)/')
[ -z "$found" ] || { echo "$found" >&2; exit 1; }
`

	exitRefused = 7
)

// TestSoak migrates and suspends a Debian container again and again while packages are reinstalled, users log in,
// servers fork and databases commit.
func TestSoak(t *testing.T) {
	testenv.NeedLong(t)
	duration := testenv.Duration(t, 20*time.Minute)
	s := newSoak(t)
	defer s.logState() // before the cleanups end the clients
	random := seededRandom(t)
	migrations, suspends := tally{name: "migrations"}, tally{name: "suspends"}
	for end := time.Now().Add(duration); time.Now().Before(end) && !t.Failed(); {
		for range 1 + random.IntN(3) {
			// The hosts of this lab share a kernel, so a migration cannot keep the device number that SQLite relies on.
			s.setSQLiteOpen(false)
			sleepRandomly(random)
			migrations.count(t, s.try("migrate", soakName, s.randomTarget(random), "--mode", cluster.ModeLive))
			s.setSQLiteOpen(true)
			s.checkProgress()
		}
		sleepRandomly(random)
		if suspends.count(t, s.try("suspend", soakName)) {
			s.vz("resume", soakName)
		}
		s.checkProgress()
	}
	s.finish()
	migrations.checkRates(t)
	suspends.checkRates(t)
}

// sleepRandomly lets the next operation hit the workloads at a random point of their work.
func sleepRandomly(random *rand.Rand) { time.Sleep(time.Duration(random.Int64N(int64(time.Second)))) }

// tally counts the outcomes of one kind of operation.
type tally struct {
	name                       string
	succeeded, refused, failed int
}

// count records a result and reports whether the operation succeeded.
func (y *tally) count(t *testing.T, r result) bool {
	t.Helper()
	switch r.code {
	case 0:
		y.succeeded++
		t.Logf("%s: %s", y.name, strings.Join(strings.Fields(r.stdout), " "))
		return true
	case exitRefused:
		y.refused++
	default:
		y.failed++
	}
	t.Logf("%s: %v", y.name, r)
	return false
}

// checkRates fails the test if too few operations succeeded. A refusal or a failure that leaves the container undamaged
// loses no data, but a soak that consists of them proves nothing.
func (y *tally) checkRates(t *testing.T) {
	t.Helper()
	t.Logf("%s: %d succeeded, %d were refused, %d failed", y.name, y.succeeded, y.refused, y.failed)
	if all := y.succeeded + y.refused + y.failed; 4*y.succeeded < 3*all || 10*y.failed > all {
		t.Errorf("%s: at least 75%% must succeed, and at most 10%% may fail", y.name)
	}
}

// soak is the container under test with its workloads.
type soak struct {
	*kit
	container api.Container
	workloads []check
}

func newSoak(t *testing.T) *soak {
	t.Helper()
	s := &soak{kit: ownLab(t, soakName, 3)}
	s.vz("template", "build", soakName, "--suite", debian, "--include",
		"cron,dbus-user-session,libpam-systemd,nginx,postgresql,python3")
	s.container = s.run(soakName, soakName, "--ram", "2G", "--cpus", "2")
	s.waitForSystemd(soakName)
	defer s.logState()

	// The container has no access to a mirror, so it rebuilds the package files from what is installed.
	s.copyProgram(s.container, "testdata/repack.sh", "/root/repack.sh")
	s.inside(soakName, "mkdir -m 1777 "+soakDir+" && cd "+soakDir+" && /root/repack.sh "+soakPackages)
	s.inside(soakName, "cd "+soakDir+" && cat > verify <<'END'\n"+verifyScript+"END\nchmod +x verify && ./verify")
	s.copyProgram(s.container, "testdata/soak.py", soakDir+"/soak.py")

	const rows = `python3 -c 'import sqlite3, sys
db = sqlite3.connect(sys.argv[1])
assert db.execute("pragma integrity_check").fetchall() == [("ok",)]
for (n,) in db.execute("select n from t order by rowid"): print(n)' `
	s.workloads = []check{
		startPostgres(s.kit, s.container),
		s.startLogins(),
		s.startWorkload("forks", "9201", "300ms", "cat forks.log"),
		s.startWorkload("reloads", "9202", "500ms", "cat reloads.log"),
		s.startWorkload("sqlite-wal", "9204", "10ms", rows+"sqlite-wal.db && cat sqlite-wal.log"),
		s.startWorkload("sqlite-delete", "9205", "10ms", rows+"sqlite-delete.db && cat sqlite-delete.log"),
		s.startWorkload("packages", "9203", "200ms", "cat packages.log"), // last: it interrupts calls of systemctl
	}
	return s
}

// logState shows the container's processes, connections and journal if the test has failed.
func (s *soak) logState() {
	if !s.t.Failed() {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), recoveryTimeout)
	defer cancel()
	const script = `ps -eo pid,etimes,stat,wchan:20,args --forest --cols 150; ss -tno; systemctl list-jobs
		systemctl --failed --no-legend; journalctl -n 40 -u 'soak-*'; journalctl -n 20 -p warning; journalctl -n 20`
	out, err := s.command(ctx, s.entryHost(), "exec", soakName, "--", "sh", "-c", script).CombinedOutput()
	s.t.Logf("the container's state (%v):\n%s", err, out)
}

// startWorkload runs a workload of testdata/soak.py with a client outside. The script list prints the numbers of the
// writes that are stored.
func (s *soak) startWorkload(name, port, interval, list string) check {
	s.t.Helper()
	const start = "touch %[1]s/%[2]s.log && systemd-run -q -u soak-%[2]s python3 %[1]s/soak.py %[2]s %[3]s %[4]s"
	s.inside(soakName, fmt.Sprintf(start, soakDir, name, port, soakPackages))
	s.waitForPort(s.container, port)
	client := s.client(shared.traffic, "count", address(s.container)+":"+port, interval)
	return check{progress: client.waitForProgress, finish: func() {
		var acknowledged []string
		for n := range client.stop().Last {
			acknowledged = append(acknowledged, fmt.Sprint(n+1))
		}
		s.checkStored(name, acknowledged, list)
	}}
}

// checkStored checks that the script list prints every acknowledged write exactly once.
func (s *soak) checkStored(name string, acknowledged []string, list string) {
	s.t.Helper()
	stored := map[string]int{}
	for n := range strings.FieldsSeq(s.inside(soakName, "cd "+soakDir+" && "+list)) {
		stored[n]++
	}
	wrong := slices.DeleteFunc(slices.Clone(acknowledged), func(n string) bool { return stored[n] == 1 })
	if len(wrong) > 0 {
		s.t.Errorf("%s: %d acknowledged writes are missing or duplicated; the first is %s", name, len(wrong), wrong[0])
	}
	s.t.Logf("%s: %d writes were acknowledged", name, len(acknowledged))
}

// startLogins has two users log in over ssh again and again. Each session writes its number to a file.
// A login may fail to connect while the container is frozen or suspended.
func (s *soak) startLogins() check {
	s.t.Helper()
	key := filepath.Join(shared.dir, "soak.key")
	if out, err := exec.Command("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key).CombinedOutput(); err != nil {
		s.t.Fatalf("ssh-keygen: %v: %s", err, out)
	}
	// Both users' systemd instances live through all operations. With cgroup v1, a login that follows the stop of an
	// instance can wait for minutes, also in a container that was never migrated or suspended.
	users := []string{"lingering", "visiting"}
	for _, user := range users {
		s.inside(soakName, "useradd -m "+user)
		s.vz("set", soakName, "--ssh-key", user+":"+key+".pub")
	}
	s.inside(soakName, `loginctl enable-linger lingering && install -m 666 /dev/null `+soakDir+`/logins.log &&
		mkdir -p /etc/systemd/logind.conf.d && printf '[Login]\nUserStopDelaySec=infinity\n' > /etc/systemd/logind.conf.d/soak.conf &&
		systemctl restart systemd-logind && systemctl start user@$(id -u lingering)`)

	var (
		mu           sync.Mutex
		acknowledged []string
		broken       []string // logins that connected and then failed
		last         string   // the output of the last failed login
		running      sync.WaitGroup
	)
	ctx, stop := context.WithCancel(s.t.Context())
	running.Go(func() {
		for n := 1; ctx.Err() == nil; n++ {
			var out strings.Builder
			user, script := users[n%len(users)], fmt.Sprintf("echo %d >> %s/logins.log", n, soakDir)
			// Only this user can rely on systemd: pam_systemd fails while an installation of libc6 re-executes PID 1.
			if user == "lingering" {
				script = "XDG_RUNTIME_DIR=/run/user/$(id -u) systemd-run -q --user --wait sh -c '" + script + "'"
			}
			code, err := s.lab.Exec(s.t.Context(), lab.Outside, []string{
				"timeout", "120", "ssh", "-n", "-i", key, "-o", "BatchMode=yes", "-o", "StrictHostKeyChecking=no",
				"-o", "UserKnownHostsFile=/dev/null", "-o", "LogLevel=ERROR", "-o", "ConnectTimeout=10",
				user + "@" + address(s.container), "echo connected; " + script,
			}, nil, &out, &out)
			mu.Lock()
			if err == nil && code == 0 {
				acknowledged = append(acknowledged, fmt.Sprint(n))
			} else if last = fmt.Sprintf("login %d: exit code %d, %v: %s", n, code, err,
				&out); strings.HasPrefix(out.String(), "connected") {
				broken = append(broken, last)
			}
			mu.Unlock()
			time.Sleep(300 * time.Millisecond)
		}
	})
	s.t.Cleanup(func() { stop(); running.Wait() })

	seen := 0
	return check{progress: func() {
		s.waitFor("another login succeeds", 2*recoveryTimeout, func() error {
			mu.Lock()
			defer mu.Unlock()
			if len(acknowledged) == seen {
				return fmt.Errorf("the last failure was %q", last)
			}
			seen = len(acknowledged)
			return nil
		})
	}, finish: func() {
		stop()
		running.Wait()
		if len(broken) > 0 {
			s.t.Errorf("%d sessions failed after they had started; the first: %s", len(broken), broken[0])
		}
		s.checkStored("logins", acknowledged, "cat logins.log")
	}}
}

// setSQLiteOpen has the SQLite workloads open or close their databases, and waits until they have.
func (s *soak) setSQLiteOpen(open bool) {
	s.t.Helper()
	request, want := "touch close-sqlite", "0"
	if open {
		request, want = "rm -f close-sqlite", "2"
	}
	s.waitFor(want+" SQLite databases are open", recoveryTimeout, func() error {
		if got := s.inside(soakName, "cd "+soakDir+" && "+request+" && find . -name '*.open' | wc -l"); got != want {
			return fmt.Errorf("%s are", got)
		}
		return nil
	})
}

func (s *soak) randomTarget(random *rand.Rand) string {
	source := s.show(soakName).Host
	targets := slices.DeleteFunc(slices.Clone(s.lab.Hosts()), func(h string) bool { return h == source })
	return targets[random.IntN(len(targets))]
}

// checkProgress checks that the container was not restarted and that the workloads continue.
func (s *soak) checkProgress() {
	s.t.Helper()
	if c := s.show(soakName); c.State != cluster.Running || c.Restarted != 0 {
		s.t.Fatalf("the container is %s and was restarted %d times: %s", c.State, c.Restarted, c.Detail)
	}
	for _, w := range s.workloads {
		w.progress()
	}
}

// finish stops the workloads and checks what they have stored. Then it checks all packages, before and after a reboot.
func (s *soak) finish() {
	s.t.Helper()
	for _, w := range s.workloads {
		w.finish()
	}
	const verify = soakDir + `/verify && test -z "$(dpkg --audit)"`
	s.inside(soakName, verify)
	s.waitForSystemd(soakName)
	s.vz("restart", soakName)
	s.waitForSystemd(soakName)
	s.inside(soakName, verify)
}
