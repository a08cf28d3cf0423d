package e2e

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// startScript runs a Python program as a service and waits until it has created /run/NAME.ready.
func (k *kit) startScript(container, name, program string) {
	k.t.Helper()
	script := fmt.Sprintf(
		"cat > /root/%[1]s.py; rm -f /run/%[1]s.ready; systemd-run -q -u %[1]s python3 /root/%[1]s.py", name,
	)
	if r := k.at(k.entryHost(), strings.NewReader(program), "exec", container, "--", "sh", "-c", script); r.code != 0 {
		k.t.Fatal(r)
	}
	k.waitFor(name+" is ready", recoveryTimeout, func() error {
		if k.try("exec", container, "--", "test", "-e", "/run/"+name+".ready").code != 0 {
			return errors.New(k.inside(container, "journalctl -n 5 -u "+name))
		}
		return nil
	})
}

// Hosts of this lab share a kernel, so a migration cannot keep device numbers.
func TestAnOpenSQLiteDatabaseIsRefused(t *testing.T) {
	k := debianLab(t)
	k.buildWorkloads()
	k.vz("volume", "create", "sqlite")
	c := k.run("sqlite", workloads, "--ram", "512M", "--cpus", "2", "--volume", "sqlite:/data", "--wait")
	k.startScript(c.Name, "db", `
import sqlite3, time
kept = []
for path, mode in ("/srv/wal", "wal"), ("/data/journal", "delete"), ("/dev/shm/off", "off"):
    kept.append(sqlite3.connect(path, isolation_level=None))
    kept[-1].executescript(f"pragma journal_mode={mode}; create table t(x); insert into t values(1)")
kept.append(sqlite3.connect("/srv/unused"))
kept.append(open("/srv/dovecot.list.index.log", "a"))
open("/run/db.ready", "w").close()
time.sleep(999)
`)
	locks := func() string { return k.inside(c.Name, "grep -h ^lock: /proc/$(pgrep -f ^[^\\ ]*python3)/fdinfo/*") }
	before := locks()
	r := k.try("migrate", c.Name, "--check-only")
	for _, path := range []string{"/srv/wal", "/data/journal", "/dev/shm/off", "/srv/unused"} {
		if r.code != 7 || !strings.Contains(r.stdout, "SQLite database "+path+" ") {
			t.Errorf("the preflight does not name %s: %v", path, r)
		}
	}
	if !strings.Contains(r.stdout, "Dovecot index /srv/dovecot.list.index.log ") {
		t.Errorf("the preflight does not name the index of Dovecot: %v", r)
	}
	for _, args := range [][]string{
		{"migrate", c.Name},
		{"migrate", c.Name, "--force"},
		{"migrate", c.Name, "--mode", cluster.ModePostCopy},
	} {
		k.mustFail(7, []string{"SQLite database /", "python3"}, args...)
	}
	if after := locks(); after != before {
		t.Errorf("the locks were\n%s\nand are\n%s", before, after)
	}
	k.waitFor("MOVABLE names the database", recoveryTimeout, func() error {
		if ct := k.show(c.Name); !strings.Contains(ct.Immovable(), "SQLite") {
			return fmt.Errorf("the output is %q", ct.Immovable())
		}
		return nil
	})
	for _, step := range vzJSON[api.Operation](k, "host", "drain", c.Host, "--offline", "--dry-run").Steps {
		if step.Container == c.ID && (step.Mode == "" || cluster.IsLiveMode(step.Mode)) {
			t.Errorf("drain --offline plans %+v", step)
		}
	}
	if moved := vzJSON[cluster.MoveResult](k, "migrate", c.Name, "--mode", "auto"); moved.Mode != cluster.ModeNearLive {
		t.Errorf("--mode auto chose %s", moved.Mode)
	}
	count := `python3 -c 'import sqlite3; ` +
		`print(sqlite3.connect("/srv/wal").execute("select count(*) from t").fetchone()[0])'`
	if rows := k.inside(c.Name, count); rows != "1" {
		t.Errorf("the database has %s rows", rows)
	}
	k.vz("destroy", "-y", "-f", "--now", c.Name)
	k.vz("volume", "rm", "-y", "sqlite")
}
