package e2e

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

func TestConnectionAndOpenFilesMigrate(t *testing.T) {
	k := sharedLab(t)
	c := k.run("moves", "busybox")
	k.serveCounter(c)
	client := k.count(address(c) + ":" + port)
	for range 3 {
		k.migrate("moves")
		client.waitForProgress()
	}
	seen := client.stop()
	if seen.First != 1 {
		t.Errorf("the first value was %d", seen.First)
	}
	// The file was open all the time. It must have every value once, in order.
	if got := k.inside("moves",
		"awk '$1 != NR {print \"wrong at \" NR; exit} END {print NR}' /var/log/counter"); got != fmt.Sprint(seen.Last) {
		t.Errorf("the file holds %s values, the client saw %d", got, seen.Last)
	}
}

func TestMigrateReports(t *testing.T) {
	k := sharedLab(t)
	c := k.run("report", "busybox")
	to := k.otherHost(c.Host)
	k.mustFail(7, []string{"predicted downtime", "limit is 1ms"}, "migrate", "report", to, "--max-downtime", "1ms")
	if now := k.show("report"); now.Host != c.Host || now.State != cluster.Running || now.Operation != "" ||
		now.Restarted != 0 {
		t.Errorf("a migration that would take too long has left it %+v", now)
	}
	var fields map[string]json.RawMessage
	if err := json.Unmarshal([]byte(k.vz("migrate", "report", to, "--max-downtime", "30s", "-o", "json")),
		&fields); err != nil {
		t.Fatal(err)
	}
	for _, f := range []string{"from", "to", "mode", "downtime_ms", "total_ms", "bytes", "phases"} {
		if fields[f] == nil {
			t.Errorf("%s is missing in %v", f, fields)
		}
	}
	var phases []cluster.Phase
	if err := json.Unmarshal(fields["phases"], &phases); err != nil {
		t.Fatal(err)
	}
	for _, step := range []string{"dump: save processes", "target restore: apply processes"} {
		if !slices.ContainsFunc(phases, func(p cluster.Phase) bool { return p.Name == step && p.MS > 0 }) {
			t.Errorf("the time of %q is missing in %v", step, phases)
		}
	}
	r := k.show("report").LastMove
	if r == nil {
		t.Fatal("the container does not show its last migration")
	}
	if r.From != c.Host || r.To != to || r.Mode != "live" || r.DowntimeMS <= 0 || r.TotalMS <= r.DowntimeMS ||
		r.Bytes <= 0 || len(r.Phases) < 5 || r.MaxDowntimeMS != 30000 {
		t.Errorf("it was reported %+v", r)
	}
}

// TestForeignProcessBlocksMigration starts a process with runc itself. It is not an exec session, so it cannot migrate.
func TestForeignProcessBlocksMigration(t *testing.T) {
	k := sharedLab(t)
	c := k.run("blocked", "busybox")
	enter := fmt.Sprintf("/var/cache/vzcluster/bin/runc --root /run/vzcluster/runc exec -d %d sleep 4321 </dev/null "+
		">/dev/null 2>&1", c.ID)
	if out, code := k.on(c.Host, enter); code != 0 {
		t.Fatalf("runc: %s", out)
	}
	k.waitFor("runc has executed sleep", recoveryTimeout, func() error {
		if r := k.try("exec", "blocked", "--", "pidof", "sleep"); r.code != 0 {
			return fmt.Errorf("%v", r)
		}
		return nil
	})
	r := k.try("migrate", "blocked", "--check-only", "-o", "json")
	var v api.PreflightResult
	if err := json.Unmarshal([]byte(r.stdout), &v); err != nil || r.code != 7 {
		t.Fatalf("%v: %v", err, r)
	}
	if v.OK || len(v.Blockers) != 1 || !strings.Contains(v.Blockers[0].Process, "sleep") || v.Blockers[0].Remedy == "" {
		t.Errorf("the preflight result is %+v", v)
	}
	k.mustFail(7, []string{"sleep", "from outside"}, "migrate", "blocked")
	if now := k.show("blocked"); now.Host != c.Host || now.State != cluster.Running || now.Operation != "" {
		t.Errorf("the refused migration has left it %+v", now)
	}
	k.migrate("blocked", "--force") // kills the process
	if got := k.inside("blocked", "pidof sleep || true"); got != "" {
		t.Errorf("it has migrated with the container, as %s", got)
	}
}

func TestOfflineMigration(t *testing.T) {
	k := sharedLab(t)
	k.run("offline", "busybox")
	k.inside("offline",
		"echo kept > /root/file; mkfifo /root/pipe; ln -s file /root/link; chown 33:44 /root/file; "+
			"echo lost > /run/file; rm /etc/os-release")
	if r := k.migrate("offline", "--offline"); r.Mode != "offline" {
		t.Errorf("its mode was %s", r.Mode)
	}
	got := k.inside("offline",
		"cat /root/link; stat -c %u:%g:%F /root/file; stat -c %F /root/pipe; "+
			"ls /etc/os-release /run/file 2>/dev/null | wc -l")
	if got != "kept\n33:44:regular file\nfifo\n0" {
		t.Errorf("after the migration there is %q", got)
	}
}

func TestStoppedContainerMigrates(t *testing.T) {
	k := sharedLab(t)
	c := k.run("stopped", "busybox")
	k.inside("stopped", "echo kept > /root/file")
	k.vz("stop", "stopped")
	k.migrate("stopped")
	if n := k.copies(c.ID); len(n) != 0 {
		t.Errorf("the migration has started it on %v", n)
	}
	k.vz("start", "stopped")
	if got := k.inside("stopped", "cat /root/file"); got != "kept" {
		t.Errorf("the file has %q", got)
	}
}

func TestMigrationNeedsCapacity(t *testing.T) {
	k := sharedLab(t)
	c := k.run("large", "busybox", "--ram", "5G")
	to := k.otherHost(c.Host)
	k.run("filler", "busybox", "--ram", "5G", "--host", to)
	k.mustFail(4, []string{to, "memory"}, "migrate", "large", to)
	if now := k.show("large"); now.Host != c.Host || now.State != cluster.Running {
		t.Errorf("the state is %s on %s", now.State, now.Host)
	}
}

func TestMemoryMigrates(t *testing.T) {
	k := sharedLab(t)
	c := k.run("memory", "busybox", "--ram", "256M")
	k.serve(c, "hold :"+port+" 64")
	sum := func() string {
		out, code := k.on("outside", fmt.Sprintf("echo | timeout 10 busybox nc -w 5 %s %s", address(c), port))
		if code != 0 || !strings.HasPrefix(out, ":") {
			t.Fatalf("the checksum request returned %q", out)
		}
		return out
	}
	before := sum()
	if r := k.migrate("memory"); r.Bytes < 64<<20 {
		t.Errorf("only %d bytes were migrated", r.Bytes)
	}
	if after := sum(); after != before {
		t.Errorf("the memory had the checksum %s and has %s", before, after)
	}
}

func TestConcurrentMigrationsOfOneContainer(t *testing.T) {
	k := sharedLab(t)
	c := k.run("contested", "busybox")
	k.serveCounter(c)
	client := k.count(address(c) + ":" + port)
	ended := make(chan int, 3)
	for _, h := range k.lab.Hosts() {
		cmd := k.command(t.Context(), h, "migrate", "contested")
		go func() {
			_ = cmd.Run()
			ended <- cmd.ProcessState.ExitCode()
		}()
	}
	won := 0
	for range 3 {
		if code := <-ended; code == 0 {
			won++
		}
	}
	if won == 0 {
		t.Error("none of three concurrent migrations succeeded")
	}
	now := k.show("contested")
	if int(now.Generation-c.Generation) != won || len(k.copies(c.ID)) != 1 || now.Restarted != 0 {
		t.Errorf("%d migrations have made it %+v with copies on %v", won, now, k.copies(c.ID))
	}
	client.waitForProgress()
	client.stop()
}
