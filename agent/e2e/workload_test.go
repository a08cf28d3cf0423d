package e2e

import (
	"fmt"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// workloads is the name of the template with the workloads' programs.
const workloads = "workloads"

// workload is a program in a container that must not notice a migration.
type workload struct {
	name  string
	start func(k *kit, c api.Container) check
}

// check verifies that a workload continues undisturbed.
type check struct {
	progress func() // called after each migration
	finish   func() // called after the last migration; work in progress must complete
}

// allWorkloads run in one container and migrate together. Tests of single programs belong in cmd/vzcatalog.
var allWorkloads = []workload{
	{"objects", startObjects},
	{"postgres", startPostgres},
	{"download", startDownload},
	{"go", startGo},
	{"udp", startUDP},
	{"python", startPython},
	{"timers", startTimers},
	{"ssh", startSSH},
}

// TestWorkloads migrates common programs under load to another host and back. In the long form, one more migration
// happens at the end of a minute, so that timers of cron and systemd become due while the container is frozen.
func TestWorkloads(t *testing.T) {
	k := debianLab(t)
	k.buildWorkloads()
	c := k.run("workloads", workloads, "--ram", "1G", "--cpus", "2")
	k.waitForSystemd(c.Name)
	var running []check
	for _, w := range allWorkloads {
		if testenv.Only(t).MatchString(w.name) {
			running = append(running, w.start(k, c))
		}
	}
	migrate := func(args ...string) {
		r := k.migrate(c.Name, args...)
		t.Logf("%s -> %s: downtime %.0f ms, total %.0f ms, %d MiB", r.From, r.To, r.DowntimeMS, r.TotalMS, r.Bytes>>20)
		for _, w := range running {
			w.progress()
		}
	}
	there := k.otherHost(c.Host)
	migrate(there)
	migrate(c.Host)
	if testenv.Long() {
		before := k.show(c.Name).LastMove
		untilFreeze := before.TotalMS - before.DowntimeMS // roughly: the freeze is near the end of a migration
		<-time.After(
			time.Until(time.Now().Truncate(time.Minute).Add(time.Minute -
				time.Duration(untilFreeze+before.DowntimeMS/2)*time.Millisecond)),
		)
		migrate(there)
	}
	for _, w := range running {
		w.finish()
	}
	k.waitForSystemd(c.Name)
}

// buildWorkloads builds the workloads template unless the cluster has it. The first build takes minutes; then it is
// cached.
func (k *kit) buildWorkloads() {
	k.t.Helper()
	k.ensureTemplate(workloads)
}

// TestManyConnections migrates a server with many established connections, all of which must continue.
func TestManyConnections(t *testing.T) {
	k := sharedLab(t)
	c := k.run("many", "busybox")
	k.serveCounter(c)
	const n = 250
	client := k.client(shared.traffic, "count", address(c)+":"+port, "0s", fmt.Sprint(n))
	for range 2 {
		r := k.migrate(c.Name)
		t.Logf("downtime with %d connections: %.0f ms", n, r.DowntimeMS)
		from := client.latest().Last
		k.waitFor("every connection makes progress", recoveryTimeout, func() error {
			if client.broken() {
				t.Fatalf("the client exited: %s", client.errs.String())
			}
			if now := client.latest().Last; now < from+2*int64(n) {
				return fmt.Errorf("%d answers since the migration", now-from)
			}
			return nil
		})
	}
	client.stop()
}
