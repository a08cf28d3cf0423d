package e2e

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/sys/fault"
)

// crashLab is a lab whose agents have failpoints, with one container that migrates repeatedly.
type crashLab struct {
	*kit
	id        int
	name      string
	addr      string
	hosts     []string // hosts that the container migrates between; empty: all
	client    *counter
	detector  *duplicateDetector
	clients   map[string]*client.Client
	restarted int                      // restart count after the last case
	runTime   map[string]time.Duration // estimated run time of each program; see killProgram
}

// requestInterval is the time between two requests of the client. The client checks values, not latency.
const requestInterval = 5 * time.Millisecond

func newCrashLab(t *testing.T, name string, hosts int) *crashLab {
	t.Helper()
	return newCrashLabOf(t, name, hosts, "busybox")
}

// newCrashLabOf is like newCrashLab, with a container of the given template.
func newCrashLabOf(t *testing.T, name string, hosts int, template string, options ...func(*lab.Options)) *crashLab {
	t.Helper()
	requireLab(t)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	o := shared.options(name+"-", hosts)
	o.Faults = true
	for _, set := range options {
		set(&o)
	}
	l, err := lab.Up(ctx, o)
	if err != nil {
		t.Fatal(err)
	}
	downAfter(t, l)
	c := &crashLab{
		kit: &kit{t: t, lab: l}, name: "wounded", clients: map[string]*client.Client{},
		runTime: map[string]time.Duration{},
	}
	c.logAgentsOnFailure()
	for _, h := range l.Hosts() {
		if c.clients[h], err = client.New(l.Endpoint(h), nil); err != nil {
			t.Fatal(err)
		}
	}
	if o.SharedStorage {
		c.vz("project", "set", "default", "--storage", lab.SharedPool)
	}
	c.vz("volume", "create", "answers", "--size", "16M")
	ct := c.run(c.name, template, "--volume", "answers:/srv", "--disk", "100M")
	c.id, c.addr = ct.ID, address(ct)+":"+port
	// So that damage to the volume shows, as well as damage to the layer.
	c.inside(c.name, "ln -s /srv/counter /var/log/counter")
	c.serve(ct, "witness :"+port+" /var/log")
	if template == debian { // start the server again after a restart from disk
		c.inside(c.name,
			`printf '[Service]\nExecStart=/bin/traffic witness :`+port+
				` /var/log\n[Install]\nWantedBy=multi-user.target\n' > /etc/systemd/system/traffic.service; `+
				`systemctl enable -q traffic`)
	} else {
		c.inside(c.name,
			`printf '#!/bin/sh\n/bin/traffic witness :`+port+` /var/log </dev/null >/dev/null 2>&1 &\n' > /etc/rc`)
	}
	c.client = c.startCount(c.addr, requestInterval)
	t.Cleanup(func() { c.client.abandon() })
	c.client.waitForProgress()
	c.detector = c.detectDuplicates(c.id)
	return c
}

// subtest runs one case as a subtest, so that the next cases run even if it fails.
func (c *crashLab) subtest(do func()) {
	outer := c.kit
	outer.t.Run("", func(t *testing.T) {
		c.kit = &kit{t: t, lab: outer.lab, entry: outer.entry}
		c.client.k = c.kit
		c.logAgentsOnFailure()
		do()
	})
	c.kit, c.client.k = outer, outer
}

// requestTimeout limits one request to an agent in a crash test.
const requestTimeout = 4 * time.Second

// container returns the container from the first agent that answers.
func (c *crashLab) container() (ct api.Container, err error) {
	for _, h := range c.lab.Hosts() {
		ctx, cancel := context.WithTimeout(c.t.Context(), requestTimeout)
		ct, err = c.clients[h].Container(ctx, c.name)
		cancel()
		if err == nil {
			return ct, nil
		}
	}
	return ct, err
}

// injection is a fault that is injected into one host at one failpoint.
type injection struct {
	role    string // source, target or leader
	point   string
	passage int
	action  fault.Action
}

func (h injection) String() string {
	at := h.point
	if h.passage > 1 {
		at += fmt.Sprintf("#%d", h.passage)
	}
	return fmt.Sprintf("%s %s %s", h.role, at, h.action)
}

// roles maps each role in a migration to its host.
type roles map[string]string

func (c *crashLab) assignRoles() roles {
	c.t.Helper()
	var ct api.Container
	c.waitFor("an agent returns the container", recoveryTimeout,
		func() (err error) { ct, err = c.container(); return err })
	hosts := c.hosts
	if len(hosts) == 0 {
		hosts = c.lab.Hosts()
	}
	to := slices.IndexFunc(hosts, func(h string) bool { return h != ct.Host })
	c.restarted = ct.Restarted
	return roles{"source": ct.Host, "target": hosts[to], "leader": c.agreedLeader()}
}

// agreedLeader waits for a leader that all agents agree on.
func (c *crashLab) agreedLeader() (name string) {
	c.t.Helper()
	c.waitFor("all agents agree on a leader", recoveryTimeout, func() error {
		name = ""
		for _, h := range c.lab.Hosts() {
			ctx, cancel := context.WithTimeout(c.t.Context(), requestTimeout)
			st, err := c.clients[h].Status(ctx)
			cancel()
			if err != nil {
				return err
			}
			if !st.Quorum || st.Leader == "" || name != "" && st.Leader != name {
				return fmt.Errorf("%s sees %q, another %q", h, st.Leader, name)
			}
			name = st.Leader
		}
		return nil
	})
	return name
}

func (c *crashLab) failpointFile(hostOf roles, h injection) string {
	return filepath.Join(c.lab.FaultDir(hostOf[h.role]), h.point)
}

func (c *crashLab) arm(hostOf roles, h injection) {
	c.t.Helper()
	if err := os.WriteFile(c.failpointFile(hostOf, h), fmt.Appendf(nil, "%s %d", h.action, max(1, h.passage)),
		0o600); err != nil {
		c.t.Fatal(err)
	}
}

// reached reports whether a fault was injected or, for fault.Hold, whether the host is waiting at the failpoint.
func (c *crashLab) reached(hostOf roles, h injection) bool {
	_, err := os.Stat(c.failpointFile(hostOf, h) + fault.Reached)
	return err == nil
}

// release lets a host pass a failpoint, whether or not it is already waiting there.
func (c *crashLab) release(hostOf roles, h injection) {
	c.t.Helper()
	for _, f := range []string{c.failpointFile(hostOf, h), c.failpointFile(hostOf, h) + fault.Reached} {
		if err := os.Remove(f); err != nil && !errors.Is(err, fs.ErrNotExist) {
			c.t.Fatal(err)
		}
	}
}

func (c *crashLab) disarm() {
	for _, h := range c.lab.Hosts() {
		files, _ := filepath.Glob(filepath.Join(c.lab.FaultDir(h), "*"))
		for _, f := range files {
			if err := os.Remove(f); err != nil {
				c.t.Fatal(err)
			}
		}
	}
}

// startMigration starts a migration and returns its operation. It returns "" if the request failed, as it may after a
// fault in the leader.
func (c *crashLab) startMigration(hostOf roles, mode string) string {
	asked := c.clients[c.otherHost(hostOf["source"], hostOf["target"])]
	ctx, cancel := context.WithTimeout(c.t.Context(), 10*time.Second)
	defer cancel()
	op, err := asked.Migrate(ctx, c.name, api.MigrateRequest{To: hostOf["target"], Mode: mode})
	if err != nil {
		return ""
	}
	return op.ID
}

// operationDone reports whether an agent knows that an operation has finished.
func (c *crashLab) operationDone(hostOf roles, op string) bool {
	if op == "" {
		return true
	}
	ctx, cancel := context.WithTimeout(c.t.Context(), requestTimeout)
	defer cancel()
	o, err := c.clients[c.otherHost(hostOf["source"], hostOf["target"])].Operation(ctx, op, 0)
	return err == nil && o.Final()
}

// waitForOutcome waits until exactly one copy runs and nothing is left over. It returns whether the container
// continued, lost its connection or was restarted.
func (c *crashLab) waitForOutcome(what string, stable time.Duration) (outcome string) {
	c.t.Helper()
	var since time.Time // healthy since then
	var from int64
	var ct api.Container
	c.waitFor(what+": exactly one copy", recoveryTimeout, func() (err error) {
		ct, err = c.checkSettled()
		return err
	})
	// After a downtime the client's TCP backs off, so its next retransmission may take as long again.
	c.waitFor(what+": the copy makes progress", 3*recoveryTimeout, func() (err error) {
		if ct, err = c.checkSettled(); err != nil {
			since = time.Time{}
			return err
		}
		if since.IsZero() {
			since, from = time.Now(), c.client.latest().Last
		}
		switch now := c.client.latest().Last; {
		case ct.Restarted > c.restarted || c.client.broken():
			return nil
		case time.Since(since) < stable || now <= from:
			return fmt.Errorf("healthy for %s; the counter went from %d to %d", time.Since(since), from, now)
		}
		return nil
	})
	if ct.Restarted == c.restarted && !c.client.broken() {
		return "continued"
	}
	return c.reconnect(what, ct)
}

// reconnect opens a new connection after the old one was lost. No value may repeat, and only the reply that was in
// flight may be missing.
func (c *crashLab) reconnect(what string, ct api.Container) string {
	c.t.Helper()
	c.client.abandon()
	last := c.client.latest().Last
	// After a restart the server needs a moment to listen.
	c.waitFor(what+": a new connection", recoveryTimeout, func() error {
		if c.client.broken() {
			c.client = c.startCount(c.addr, requestInterval)
		}
		if c.client.latest().Sent == 0 {
			return errors.New("no answer yet")
		}
		return nil
	})
	first := c.client.latest().First
	if first != last+1 && first != last+2 {
		c.t.Errorf("%s: the last answer was %d, the first of the next connection %d", what, last, first)
	}
	if ct.Restarted > c.restarted {
		return "restarted"
	}
	return "connection lost"
}

// checkSettled returns an error unless the container and all hosts are in a clean state.
func (c *crashLab) checkSettled() (api.Container, error) {
	ct, err := c.container()
	if err != nil {
		return ct, err
	}
	if wrong := c.detector.violations(); len(wrong) > 0 {
		c.t.Fatalf("two copies have run: %s\n%s", strings.Join(wrong, "; "), c.evidence())
	}
	if ct.State != cluster.Running || ct.Operation != "" {
		return ct, fmt.Errorf("the state is %s, operation %q", ct.State, ct.Operation)
	}
	if copies := c.copies(c.id); len(copies) != 1 || copies[0] != ct.Host {
		return ct, fmt.Errorf("the container belongs to %s and runs on %v", ct.Host, copies)
	}
	if host, generation := c.detector.latest(); host != ct.Host || generation != ct.Generation {
		return ct, fmt.Errorf("the container belongs to %s with generation %d, but its last heartbeat is from %s "+
			"with generation %d", ct.Host, ct.Generation, host, generation)
	}
	for _, h := range c.lab.Hosts() {
		if c.hostInitPID(h) == 0 {
			return ct, fmt.Errorf("%s is off", h)
		}
		left := c.leftovers(h, c.id)
		if h == ct.Host {
			left = c.leftMigrations(h)
		}
		if len(left) > 0 {
			return ct, fmt.Errorf("%s, owned by %s, has left on %s: %s", c.name, ct.Host, h, strings.Join(left, ", "))
		}
	}
	if left := (&faultSubject{kit: c.kit}).strayCRIUs(); len(left) > 0 {
		return ct, fmt.Errorf("CRIU or a half-restored process still runs: %v", left)
	}
	return ct, c.checkAgentViews()
}

// evidence returns the freezer states and the end of CRIU's logs, before the next agent removes them.
func (c *crashLab) evidence() string {
	var all strings.Builder
	for _, h := range c.lab.Hosts() {
		files, _ := filepath.Glob(c.hostPath(h, "/var/lib/vzcluster/migrations/*/*.log"))
		for _, dir := range c.cgroups(h, c.id) {
			files = append(files, filepath.Join(dir, "freezer.state"), filepath.Join(dir, "cgroup.freeze"))
		}
		for _, f := range files {
			if b, err := os.ReadFile(f); err == nil {
				fmt.Fprintf(&all, "%s %s: %s\n", h, f, bytes.TrimSpace(b[max(0, len(b)-2000):]))
			}
		}
	}
	return all.String()
}

// checkAgentViews checks that every agent answers, and that the reservations it sees match the container's needs.
func (c *crashLab) checkAgentViews() error {
	for _, asked := range c.lab.Hosts() {
		ctx, cancel := context.WithTimeout(c.t.Context(), requestTimeout)
		st, err := c.clients[asked].Status(ctx)
		cancel()
		if err != nil {
			return err
		}
		if !st.Quorum || len(st.Containers) != 1 || len(st.Operations) != 0 {
			return fmt.Errorf("%s sees quorum %t, %d containers, %d operations", asked, st.Quorum, len(st.Containers),
				len(st.Operations))
		}
		ct := st.Containers[0]
		for _, h := range st.Hosts {
			want := cluster.Resources{}
			if h.Name == ct.Host {
				want = want.Add(ct.Need())
				want.Pools = "" // the API reports them with each storage pool
			}
			if h.Reserved != want {
				return fmt.Errorf("%s sees %v reserved on %s, and the container needs %v on %s", asked, h.Reserved,
					h.Name, ct.Need(), ct.Host)
			}
		}
	}
	return nil
}
