package e2e

import (
	"fmt"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab"
)

// check returns the check for a workload that one client uses continuously.
func (c *counter) check() check {
	return check{progress: c.waitForProgress, finish: func() { c.stop() }}
}

// startObjects starts a workload that holds one kernel object of every kind.
func startObjects(k *kit, c api.Container) check {
	k.startObjectsServer(c)
	ask := func() {
		k.t.Helper()
		out, code := k.on(lab.Outside, "timeout 30 busybox wget -q -O - http://"+address(c)+":9100/check")
		if code != 0 || !strings.Contains(out, "OK zombie child") {
			k.t.Fatalf("the object check returned %q; log: %s", out,
				k.inside(c.Name, "journalctl -u objects --no-pager | tail -20"))
		}
		for line := range strings.Lines(out) {
			if !strings.HasPrefix(line, "OK ") {
				k.t.Errorf("after a migration: %s", line)
			}
		}
	}
	ask()
	return check{ask, ask}
}

// startObjectsServer starts the object server unless it is running. Several workloads use it.
func (k *kit) startObjectsServer(c api.Container) {
	k.t.Helper()
	if k.inside(c.Name, "systemctl is-active objects || true") == "active" {
		return
	}
	k.copyProgram(c, shared.objects, "/usr/local/bin/objects")
	k.inside(c.Name,
		"mkdir /var/lib/objects && systemd-run --unit=objects -p WorkingDirectory=/var/lib/objects "+
			"/usr/local/bin/objects serve :9100")
	k.waitForPort(c, "9100")
}

func startGo(k *kit, c api.Container) check {
	k.startObjectsServer(c)
	return k.client(shared.load, "count", "http://"+address(c)+":9100/count").check()
}

func startUDP(k *kit, c api.Container) check {
	k.startObjectsServer(c)
	return k.client(shared.load, "udp", address(c)+":9100").check()
}

func startPostgres(k *kit, c api.Container) check {
	k.inside(c.Name, `cd /etc/postgresql/*/main && echo "listen_addresses = '*'" > conf.d/workload.conf &&
		echo 'host all all 0.0.0.0/0 trust' >> pg_hba.conf && systemctl restart postgresql@15-main`)
	k.waitForPort(c, "5432")
	client := k.client(shared.load, "postgres", address(c)+":5432", "4")
	return check{client.waitForProgress, func() {
		k.t.Logf("PostgreSQL has committed %d transactions", client.stop().Last)
		if log := k.inside(c.Name,
			"grep -hE 'PANIC|FATAL|ERROR|interrupted' /var/log/postgresql/*.log || true"); log != "" {
			k.t.Errorf("PostgreSQL complains: %s", log)
		}
	}}
}

// startDownload starts a long download of a large file.
func startDownload(k *kit, c api.Container) check {
	sum := k.inside(c.Name, "cd /var/www/html && head -c 64M /dev/urandom > large && sha256sum large | cut -d' ' -f1")
	return k.client(shared.load, "download", "http://"+address(c)+"/large", sum).check()
}

func startPython(k *kit, c api.Container) check {
	k.copyProgram(c, "testdata/threads.py", "/usr/local/bin/threads.py")
	k.inside(c.Name, "systemd-run --unit=threads python3 /usr/local/bin/threads.py 9200")
	k.waitForPort(c, "9200")
	client := k.countEvery(address(c)+":9200", 5*time.Millisecond)
	ticks := func() string { return k.inside(c.Name, "cat /run/threads.ticks") }
	return check{func() {
		client.waitForProgress()
		before := ticks()
		k.waitFor("its interval timer ticks", recoveryTimeout, func() error {
			if now := ticks(); now == before {
				return fmt.Errorf("at %s", now)
			}
			return nil
		})
	}, func() { client.stop() }}
}
