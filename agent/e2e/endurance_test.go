package e2e

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// These scripts print lines of a name and a number.
const (
	measureGuest = `echo processes $(ls -d /proc/[0-9]* | wc -l)
		echo descriptors $(ls /proc/[0-9]*/fd/ 2>/dev/null | wc -l)
		echo mappings $(cat /proc/[0-9]*/maps 2>/dev/null | wc -l)
		echo mounts $(cat /proc/[0-9]*/mountinfo 2>/dev/null | wc -l)
		echo cgroups $(find /sys/fs/cgroup -type d | wc -l)
		echo files-in-run $(find /run /dev/shm | wc -l)
		echo network-objects $({ ip address; ip route show table all; ip rule; ip -6 rule; } | wc -l)
		echo seccomp-filters $(cat /proc/[0-9]*/status 2>/dev/null | awk '/^Seccomp_filters/ { n += $2 } END { print n }')
		echo KiB-of-init $(awk '/^RssAnon/ { print $2 }' /proc/1/status)`
	measureHost = `echo processes $(ls -d /proc/[0-9]* | wc -l)
		echo mounts $(wc -l </proc/self/mountinfo)
		echo cgroups $(find /sys/fs/cgroup/ -type d | wc -l)
		echo interfaces $(ls /sys/class/net | wc -l)
		echo files $(find /var/lib/vzcluster /run -xdev | wc -l)`
)

// TestEndurance lets one Debian with PostgreSQL migrate and sleep 200 times in a row. Every operation must succeed, and
// nothing may grow in the container or on the hosts.
func TestEndurance(t *testing.T) {
	testenv.NeedLong(t)
	const operations, warmUp = 200, 40 // multiples of four, after which the container is on host1 again
	k := ownLab(t, "endurance", 2)
	k.ensureTemplate(workloads)
	c := k.run("db", workloads, "--ram", "1G", "--host", "host1")
	k.waitForSystemd(c.Name)
	startPostgres(k, c).finish()
	sql := func(query string) string {
		return k.inside(c.Name, `cd /; runuser -u postgres -- psql -Atqc "`+query+`"`)
	}
	sql("create table rounds (n int)")
	started := sql("select pg_postmaster_start_time()")

	var early map[string]int
	for done := 0; done < operations; done += 2 {
		if done == warmUp {
			early = k.measureAll(c)
		}
		sql(fmt.Sprintf("insert into rounds values (%d); drop table account, ledger", done)) // each client creates them
		sleeper{kit: k, name: c.Name}.sleepOnce()

		client := k.client(shared.load, "postgres", address(c)+":5432", "4") // it wakes the container
		client.waitForProgress()
		k.awaitState(c.Name, cluster.Running)
		k.migrate(c.Name, "--mode", cluster.ModeLive)
		client.waitForProgress()
		client.stop()
	}

	want := fmt.Sprintf("%s|%d", started, operations/2)
	if got := sql("select pg_postmaster_start_time(), count(*) from rounds"); got != want {
		t.Errorf("the start of the server and the number of rows are %s, not %s", got, want)
	}
	late := k.measureAll(c)
	for _, name := range slices.Sorted(maps.Keys(late)) {
		t.Logf("%-28s %8d %8d", name, early[name], late[name])
		// One object for every fourth operation would exceed this for all that can be counted.
		allowed := min(20+early[name]/20, (operations-warmUp)/4)
		if strings.Contains(name, "KiB") || strings.HasSuffix(name, "mappings") {
			allowed = early[name] / 4
		}
		if late[name] > early[name]+allowed {
			t.Errorf("%s grew from %d to %d", name, early[name], late[name])
		}
	}
}

// sleepOnce waits for the last connection to close, but accepts no other failure.
func (s sleeper) sleepOnce() {
	s.t.Helper()
	s.waitFor(s.name+" falls asleep", recoveryTimeout, func() error {
		r := s.try("sleep", s.name)
		if r.code == 0 {
			return nil
		}
		if !strings.Contains(r.stderr, "cannot sleep now") {
			s.t.Fatal(r)
		}
		return fmt.Errorf("%v", r)
	})
	s.awaitState(s.name, cluster.Sleeping)
}

// measureAll counts the objects of a container, of the hosts and of their agents.
func (k *kit) measureAll(c api.Container) map[string]int {
	k.t.Helper()
	counts := map[string]int{}
	add := func(owner, text string) {
		for line := range strings.Lines(text) {
			name, number, _ := strings.Cut(strings.TrimSpace(line), " ")
			n, err := strconv.Atoi(number)
			if err != nil {
				k.t.Fatalf("%s printed %q", owner, line)
			}
			counts[owner+" "+name] = n
		}
	}
	add("guest", k.inside(c.Name, measureGuest))
	for _, host := range k.lab.Hosts() {
		text, _ := k.on(host, measureHost)
		add(host, text)
		agent, err := k.lab.AgentPID(host)
		k.must(err)
		descriptors, err := proc.Descriptors(agent)
		k.must(err)
		counts[host+" agent descriptors"] = len(descriptors)
		counts[host+" agent KiB"] = proc.Status(agent).Int("RssAnon")
	}
	return counts
}
