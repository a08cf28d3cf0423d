package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/sys/fault"
)

// partition separates the hosts of a migration. Each pair names two roles that cannot reach each other.
type partition struct {
	name  string
	pairs [][2]string
	flap  bool // the partition comes and goes
}

// partitions lists all partitions. The role "quorum" stands for the voters, which are neither source nor target.
func partitions() []partition {
	return []partition{
		{name: "source|target", pairs: [][2]string{{"source", "target"}}},
		{name: "source|quorum", pairs: [][2]string{{"source", "quorum"}}},
		{name: "target|quorum", pairs: [][2]string{{"target", "quorum"}}},
		{name: "source and target|quorum", pairs: [][2]string{{"source", "quorum"}, {"target", "quorum"}}},
		{name: "source|all", pairs: [][2]string{{"source", "target"}, {"source", "quorum"}}},
		{name: "target|all", pairs: [][2]string{{"source", "target"}, {"target", "quorum"}}},
		{name: "source|target, flapping", pairs: [][2]string{{"source", "target"}}, flap: true},
		{name: "source|quorum, flapping", pairs: [][2]string{{"source", "quorum"}}, flap: true},
		{name: "target|quorum, flapping", pairs: [][2]string{{"target", "quorum"}}, flap: true},
	}
}

// stages returns one failpoint in each stage of a migration.
func stages() []injection {
	var all []injection
	for _, role := range []string{"source", "target"} {
		for _, p := range []string{
			"source.hello", "source.prepare", "source.frozen", "source.images", "source.assert", "source.resumed",
			"source.finish",
			"target.copy", "target.restore", "target.held", "target.commit", "target.committed", "target.resuming",
			"target.reported",
		} {
			if strings.HasPrefix(p, role) {
				all = append(all, injection{role, p, 1, fault.Hold})
			}
		}
	}
	return all
}

// newPartitionLab creates a lab with three voters and two more hosts, between which the container migrates.
func newPartitionLab(t *testing.T, name string) *crashLab {
	t.Helper()
	c := newCrashLab(t, name, 5)
	st := c.status()
	for _, h := range st.Hosts {
		if !h.Voter {
			c.hosts = append(c.hosts, h.Name)
		}
	}
	if len(c.hosts) != 2 {
		t.Fatalf("the hosts that do not vote are %v", c.hosts)
	}
	if ct := c.show(c.name); !slices.Contains(c.hosts, ct.Host) {
		c.migrate(c.name, c.hosts[0])
	}
	return c
}

// partitionCase is a partition at one stage.
type partitionCase struct {
	at  injection
	how partition
}

func (p partitionCase) String() string { return fmt.Sprintf("%s cut at %s", p.how.name, p.at.point) }

// TestPartitionsAtEachStage partitions the hosts of a migration at each stage, for longer than any timeout. Two copies
// must never run. Afterwards the cluster must recover without a restart of the container.
func TestPartitionsAtEachStage(t *testing.T) {
	var all []partitionCase
	for _, at := range stages() {
		for _, how := range partitions() {
			all = append(all, partitionCase{at, how})
		}
	}
	campaign[partitionCase]{
		name: "part", sample: 1, lab: newPartitionLab,
		runCase: func(c *crashLab, what partitionCase) string {
			return c.runPartitionCase(what.String(), cluster.ModeLive, what.at, what.how)
		},
	}.run(t, all)
}

// partitionTime is longer than the keepalive and request timeouts of the agents.
const partitionTime = 8 * time.Second

func (c *crashLab) runPartitionCase(name, mode string, at injection, how partition) string {
	c.t.Helper()
	hostOf := c.assignRoles()
	c.detector.reset()
	defer c.disarm()
	defer c.healAll()
	c.arm(hostOf, at)
	op := make(chan string, 1)
	go func() { op <- c.startMigration(hostOf, mode) }()
	if !c.awaitPoint(hostOf, crashCase{scenario: scenario{name: name}, injection: at}, op) {
		c.release(hostOf, at)
		return c.waitForOutcome(name, stableTime) + ", not reached"
	}
	const flaps = 4
	for n := range 2 * flaps {
		switch {
		case n == 0 || how.flap && n%2 == 0:
			c.partition(hostOf, how)
		case how.flap:
			c.healAll()
		}
		if n == 0 {
			c.release(hostOf, at)
		}
		for end := time.Now().Add(partitionTime / (2 * flaps)); time.Now().Before(end); <-time.After(20 *
			time.Millisecond) {
			if n := c.runningCopies(); n > 1 {
				c.t.Fatalf("%s: %d copies run", name, n)
			}
		}
	}
	c.healAll()
	outcome := c.waitForOutcome(name, stableTime)
	if outcome != "continued" {
		c.t.Fatalf("%s: no host failed, but the outcome is: %s", name, outcome)
	}
	return outcome
}

// runningCopies returns 2 if the heartbeats prove that two copies ran, and 1 otherwise.
func (c *crashLab) runningCopies() int {
	if len(c.detector.violations()) > 0 {
		return 2
	}
	return 1
}

// partition makes the hosts drop each other's packets.
func (c *crashLab) partition(hostOf roles, how partition) {
	c.t.Helper()
	for _, p := range how.pairs {
		for _, a := range c.hostsWithRole(hostOf, p[0]) {
			for _, b := range c.hostsWithRole(hostOf, p[1]) {
				c.drop(a, b)
				c.drop(b, a)
			}
		}
	}
}

func (c *crashLab) hostsWithRole(hostOf roles, role string) []string {
	if role != "quorum" {
		return []string{hostOf[role]}
	}
	var voters []string
	for _, h := range c.lab.Hosts() {
		if !slices.Contains(c.hosts, h) {
			voters = append(voters, h)
		}
	}
	return voters
}

const dropScript = `nft add table inet crash
nft add chain inet crash in '{ type filter hook input priority 0; }'
nft add rule inet crash in ip saddr %s drop`

// drop makes a host drop the packets of another host. It does not affect containers.
func (k *kit) drop(at, from string) {
	k.t.Helper()
	if out, code := k.on(at, fmt.Sprintf(dropScript, k.lab.Address(from))); code != 0 {
		k.t.Fatalf("partition %s from %s: %s", at, from, out)
	}
}

func (k *kit) healAll() {
	k.t.Helper()
	for _, h := range k.lab.Hosts() {
		if out, code := k.on(h,
			"nft list table inet crash >/dev/null 2>&1 || exit 0; nft delete table inet crash"); code != 0 {
			k.t.Fatalf("heal the partition of %s: %s", h, out)
		}
	}
}
