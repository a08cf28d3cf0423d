package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// planTimeout limits a plan of ten migrations on a busy machine.
const planTimeout = 5 * time.Minute

// fleet is a lab with systemd containers. An outside client increments a counter in the Redis of each.
type fleet struct {
	*kit
	all []service

	// sidelined is a host that stays empty and cordoned; see sideline. While it is set, a plan must offer the requested
	// role.
	sidelined string
}

type service struct {
	name       string
	client     *counter
	startTimes string // start times of init and Redis, which a restart would change
}

// newFleet creates a cluster of three hosts and a fourth host that has not joined. The test implements their power
// hooks.
func newFleet(t *testing.T, containers int, on string) *fleet {
	t.Helper()
	k := unjoinedLab(t, "plans", lab.Options{Hosts: 4, CPUs: 4, RAM: 4 << 30, Disk: 50 << 30})
	if r := k.at("host1", nil, "init"); r.code != 0 {
		t.Fatal(r)
	}
	k.join("host2")
	k.join("host3")
	f := &fleet{kit: k}
	f.serveHooks()
	for i := range containers {
		k.run(fmt.Sprintf("deb%d", i), debian, "--ram", "256M", "--cpus", fmt.Sprint(1/float64(containers)),
			"--host", on)
	}
	for i := range containers {
		f.all = append(f.all, f.startService(fmt.Sprintf("deb%d", i)))
	}
	return f
}

func (k *kit) join(host string) {
	k.t.Helper()
	if r := k.at(host, nil, "join", k.peerAddress("host1"), "--token", k.token("host1").Token); r.code != 0 {
		k.t.Fatal(r)
	}
}

// startTimesScript prints when init and Redis were started.
const startTimesScript = `systemctl show --value -p UserspaceTimestampMonotonic && systemctl show --value -p MainPID ` +
	`-p ExecMainStartTimestampMonotonic redis-server`

// startService waits until a container has booted and starts a counting client for it.
func (f *fleet) startService(name string) service {
	f.t.Helper()
	const open = `systemctl is-system-running --wait >/dev/null && redis-cli config set protected-mode no >/dev/null ` +
		`&& redis-cli config set bind '* -::*' >/dev/null && `
	var started string
	f.waitFor("systemd and redis of "+name, 2*recoveryTimeout, func() error {
		r := f.try("exec", name, "--", "sh", "-c", open+startTimesScript) // fails at once until D-Bus is up
		started = strings.TrimSpace(r.stdout)
		if r.code != 0 || len(strings.Fields(started)) != 3 {
			return errors.New(r.String())
		}
		return nil
	})
	return service{name, f.countEvery(address(f.show(name))+":6379", 50*time.Millisecond), started}
}

// checkUndamaged checks that no client has lost its connection and no container was restarted.
func (f *fleet) checkUndamaged(after string) {
	f.t.Helper()
	for _, s := range f.all {
		s.client.waitForProgress()
		if c := f.show(s.name); c.State != cluster.Running || c.Restarted != 0 || c.Operation != "" {
			f.t.Errorf("after %s %s is %s (%s), operation %q, was restarted %d times", after, s.name, c.State, c.Detail,
				c.Operation, c.Restarted)
		}
	}
}

// finish stops all clients. Each must have seen every acknowledged value exactly once.
func (f *fleet) finish() {
	f.t.Helper()
	for _, s := range f.all {
		if now := f.inside(s.name, startTimesScript); now != s.startTimes {
			f.t.Errorf("in %s init and redis were started at %q, and now %q: something was started again", s.name,
				s.startTimes, now)
		}
		s.client.stop()
	}
}

// containersPerHost returns the number of containers on each host.
func (f *fleet) containersPerHost() map[string]int {
	f.t.Helper()
	on := map[string]int{}
	for _, h := range vzJSON[[]api.Host](f.kit, "host", "ls") {
		on[h.Name] = h.Containers
	}
	return on
}

// plan reads a plan from the first agent that answers.
func (f *fleet) plan(id string) (op api.Operation, err error) {
	f.t.Helper()
	for _, h := range f.lab.Hosts() {
		r := f.at(h, nil, "plan", "show", id, "-o", "json")
		if r.code == 0 {
			return op, json.Unmarshal([]byte(r.stdout), &op)
		}
		err = errors.New(r.stderr)
	}
	return op, err
}

// Roles in a plan of the leader that is killed.
const (
	source  = "a source"
	target  = "a target"
	neither = "neither source nor target"
	spared  = "" // the leader is not killed
)

// electLeader tries to make a voter with the given role in a plan the leader. It returns the resulting leader.
func (f *fleet) electLeader(role string, steps []cluster.Move) string {
	f.t.Helper()
	from, to := map[string]bool{}, map[string]bool{}
	for _, s := range steps {
		from[s.From], to[s.To] = true, true
	}
	var fit []string
	for _, h := range f.statusOf(f.leader()).Hosts {
		is := map[string]bool{source: from[h.Name], target: to[h.Name], neither: !from[h.Name] && !to[h.Name]}[role]
		if is && h.Voter {
			fit = append(fit, h.Name)
		}
	}
	now := f.leader()
	for tries := 0; len(fit) > 0 && !slices.Contains(fit, now) && tries < 20; tries++ {
		now = f.depose(now)
	}
	if !slices.Contains(fit, now) {
		report := f.t.Logf
		if f.sidelined != "" {
			report = f.t.Errorf
		}
		report("found no leader that is %s; %s leads, and the plan is %+v", role, now, steps)
	}
	return now
}

// depose keeps the leader's agent down until another host leads, and returns that host.
func (f *fleet) depose(leader string) (next string) {
	f.t.Helper()
	if err := f.lab.Kill(f.t.Context(), leader, true); err != nil {
		f.t.Fatal(err)
	}
	f.waitFor("another host leads", 2*recoveryTimeout, func() error {
		if next = f.leader(); next == leader {
			return fmt.Errorf("the state is %s still", next)
		}
		return nil
	})
	if err := errors.Join(f.lab.Start(f.t.Context(), leader), f.lab.WaitReady(f.t.Context(), leader)); err != nil {
		f.t.Fatal(err)
	}
	f.waitForMembers(f.awakeHosts()) // otherwise a plan ignores the containers of that host
	return next
}

// kill kills an agent with SIGKILL and waits until the next one answers.
func (f *fleet) kill(host string) {
	f.t.Helper()
	if err := f.lab.Kill(f.t.Context(), host, false); err != nil {
		f.t.Fatal(err)
	}
	if err := f.lab.WaitReady(f.t.Context(), host); err != nil {
		f.t.Fatal(err)
	}
}

// runPlanAndKillLeader creates and approves a plan. It kills the leader's agent when one migration has finished and
// another is running. It returns the finished plan.
func (f *fleet) runPlanAndKillLeader(role string, args ...string) api.Operation {
	f.t.Helper()
	what := strings.Join(args, " ")
	f.waitForMembers(f.awakeHosts())
	if role == spared {
		return f.checkDone(what, vzJSON[api.Operation](f.kit, append(args, "-y")...))
	}
	if role == neither && f.sidelined == "" {
		defer f.cordonLeader(args)()
	}
	width := "2"
	if plan := vzJSON[api.Operation](f.kit, append(args, "--dry-run")...); len(plan.Steps) < 4 {
		width = "1" // two concurrent migrations finish together, which leaves no moment for the kill
	}
	op := vzJSON[api.Operation](f.kit, append(args, "--save", "--parallel", width)...)
	if len(op.Steps) < 2 {
		f.t.Fatalf("%s has %d migrations, want at least 2: %s; containers per host: %v", what, len(op.Steps), op.Why,
			f.containersPerHost())
	}
	leader := f.electLeader(role, op.Steps)
	f.leader()
	f.vz("plan", "approve", op.ID)
	f.waitFor(what+" is half done", planTimeout, func() (err error) {
		ended, running := 0, 0
		if op, err = f.plan(op.ID); err != nil {
			return err
		}
		for _, s := range op.Steps {
			if s.Status == cluster.StepDone {
				ended++
			} else if s.Status == cluster.StepRunning {
				running++
			}
		}
		if op.Final() {
			f.t.Fatalf("%s has ended before its leader was killed: %s, %s, %+v", what, op.Status, op.Error, op.Steps)
		}
		if ended == 0 || running == 0 {
			return fmt.Errorf("%d migrations are done, %d are running", ended, running)
		}
		return nil
	})
	killed := time.Now()
	f.kill(leader)
	f.waitFor(what+" has ended", planTimeout, func() (err error) {
		if op, err = f.plan(op.ID); err == nil && !op.Final() {
			err = fmt.Errorf("the state is %s: %s", op.Status, op.Error)
		}
		return err
	})
	f.t.Logf("%s: %d migrations; %s led and was killed, %s leads %.1f s later", what, len(op.Steps), leader, f.leader(),
		time.Since(killed).Seconds())
	return f.checkDone(what, op)
}

// checkDone checks that a plan has migrated containers and succeeded, and returns it.
func (f *fleet) checkDone(what string, op api.Operation) api.Operation {
	f.t.Helper()
	if op.Status != cluster.OpDone || op.Error != "" || len(op.Steps) == 0 {
		f.t.Errorf("%s is %s: %s, %+v", what, op.Status, op.Error, op.Steps)
	}
	f.checkUndamaged(what)
	return op
}

// awakeHosts returns the hosts that are not parked.
func (f *fleet) awakeHosts() (names []string) {
	for _, h := range vzJSON[[]api.Host](f.kit, "host", "ls") {
		if h.State != cluster.HostParked {
			names = append(names, h.Name)
		}
	}
	return names
}

// cordonLeader keeps the leader out of the next plan.
func (f *fleet) cordonLeader(args []string) (activate func()) {
	f.t.Helper()
	leader := f.leader()
	for slices.Contains(args, leader) {
		leader = f.depose(leader)
	}
	f.vz("host", "cordon", leader)
	return func() { f.vz("host", "activate", leader) }
}

// sideline activates the host that was sidelined before, then drains and cordons host, unless host is "".
func (f *fleet) sideline(host string) {
	f.t.Helper()
	if f.sidelined != "" {
		f.vz("host", "activate", f.sidelined)
	}
	if f.sidelined = host; host != "" {
		f.waitForMembers(f.awakeHosts())
		f.vz("host", "drain", host)
	}
}

// hookScript records each request for the test, which switches the power of a lab host from outside.
const hookScript = `#!/bin/sh
echo "$1 $2" >>/etc/vzcluster/hooks/asked
[ "$1" != maintain ] || sleep 60 # the reboot ends it
`

// serveHooks installs a hook on every host and executes the hooks' requests, as a power controller would.
func (f *fleet) serveHooks() {
	f.t.Helper()
	asked := map[string]string{}
	for _, h := range f.lab.Hosts() {
		dir := filepath.Join(lab.DefaultDir, f.lab.Name(), h, "etc/hooks")
		if err := os.MkdirAll(dir, 0o755); err != nil {
			f.t.Fatal(err)
		}
		if err := testenv.WriteProgram(filepath.Join(dir, "switch"), []byte(hookScript)); err != nil {
			f.t.Fatal(err)
		}
		asked[filepath.Join(dir, "asked")] = ""
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for f.t.Context().Err() == nil {
			for file, before := range asked {
				b, _ := os.ReadFile(file)
				asked[file] = string(b)
				for line := range strings.Lines(strings.TrimPrefix(string(b), before)) {
					f.serveHook(strings.TrimSpace(line))
				}
			}
			select {
			case <-f.t.Context().Done():
			case <-time.After(20 * time.Millisecond):
			}
		}
	}()
	f.t.Cleanup(func() { <-ended })
}

func (f *fleet) serveHook(line string) {
	verb, host, _ := strings.Cut(line, " ")
	f.t.Logf("the hook was asked to %s", line)
	var err error
	if verb != "wake" {
		err = f.lab.PowerOff(f.t.Context(), host)
	}
	if verb != "park" {
		err = errors.Join(err, f.lab.Start(f.t.Context(), host))
	}
	if err != nil && f.t.Context().Err() == nil {
		f.t.Errorf("%s: %v", line, err)
	}
}

// TestPlansOutliveTheirLeaders runs every kind of plan with systemd containers under load. It kills the leader's agent
// in the middle of the drain, and in the long form also of every other plan. The next leader must finish the plan
// without any client noticing.
func TestPlansOutliveTheirLeaders(t *testing.T) {
	containers := sized(5, 10)
	f := newFleet(t, containers, "host1")
	if op := f.runPlanAndKillLeader(source, "host", "drain", "host1"); len(op.Steps) < containers ||
		f.containersPerHost()["host1"] != 0 {
		t.Errorf("the drain has made %d migrations, and left %v", len(op.Steps), f.containersPerHost())
	}
	f.vz("host", "activate", "host1")
	f.join("host4")
	f.runPlanAndKillLeader(sized(spared, source), "rebalance")
	for h, n := range f.containersPerHost() {
		if n < 1 || n > sized(2, 4) {
			t.Errorf("after the rebalancing %s has %d of %d containers", h, n, containers)
		}
	}
	f.maintain(sized(spared, neither))
	f.parkAndWake(sized(spared, target))
	f.finish()
}

// TestPlansWithEveryLeader extends TestPlansOutliveTheirLeaders. For every plan, the killed leader is once
// a source, once a target and once neither.
func TestPlansWithEveryLeader(t *testing.T) {
	testenv.NeedLong(t)
	f := newFleet(t, 10, "host1")
	f.join("host4")
	for _, role := range []string{source, target, neither} {
		// Three hosts share the ten containers, so every plan has several migrations. Without host4, the only
		// non-voter, every source and target can become the leader. Without host2, one voter takes part in no
		// migration.
		f.sideline(map[string]string{source: "host4", target: "host4", neither: "host2"}[role])
		full := f.fullest()
		f.runPlanAndKillLeader(role, "host", "drain", full)
		f.vz("host", "activate", full)
		f.runPlanAndKillLeader(role, "rebalance")
		f.maintain(role)
		f.runPlanAndKillLeader(role, "consolidate")
		f.checkNothingToDo("consolidate")
		f.runPlanAndKillLeader(role, "rebalance")
	}
	f.parkAndWake(neither)
	for i := range burst {
		f.vz("destroy", "-y", "--now", fmt.Sprintf("burst-%d", i+1))
	}
	leaving := f.fullest()
	f.runPlanAndKillLeader(source, "host", "leave", leaving)
	f.waitFor("the host that has left belongs to no cluster", planTimeout, func() error {
		if st := f.statusOf(leaving); st.Joined {
			return errors.New("it is still a member")
		}
		return nil
	})
	f.finish()
}

func (f *fleet) fullest() (name string) {
	f.t.Helper()
	most := -1
	for h, n := range f.containersPerHost() {
		if n > most {
			name, most = h, n
		}
	}
	return name
}

// checkNothingToDo checks that a plan has no migrations right after the same plan was executed.
func (f *fleet) checkNothingToDo(args ...string) {
	f.t.Helper()
	if again := vzJSON[api.Operation](f.kit, append(args, "--dry-run")...); len(again.Steps) != 0 {
		f.t.Errorf("right after %v the same plan still has steps: %+v", args, again.Steps)
	}
}

// maintain drains a host, power-cycles it through its hook, and checks that its containers return.
func (f *fleet) maintain(role string) {
	f.t.Helper()
	const host = "host3"
	before := f.containersPerHost()
	op := f.runPlanAndKillLeader(role, "maintain", host, "--hook", "switch")
	if after := f.containersPerHost(); fmt.Sprint(after) != fmt.Sprint(before) {
		f.t.Errorf("before the maintenance hosts had %v, after it %v", before, after)
	}
	if h := f.host(host); h.State != cluster.HostActive {
		f.t.Errorf("after the maintenance %s is %s", host, h.State)
	}
	if len(op.Steps) < 2*before[host] { // there are more if the kill aborted a migration
		f.t.Errorf("%d migrations drained and refilled %s with its %d containers", len(op.Steps), host, before[host])
	}
}

// consolidationTarget returns the host that a consolidation would fill, and which therefore stays powered on.
func (f *fleet) consolidationTarget() string {
	f.t.Helper()
	plan := vzJSON[api.Operation](f.kit, "consolidate", "--dry-run")
	if len(plan.Steps) == 0 {
		f.t.Fatalf("there is nothing to consolidate: %v", f.containersPerHost())
	}
	return plan.Steps[0].To
}

// burst is the number of containers that are created at once. Three hosts have capacity for five.
const burst = 7

// parkAndWake consolidates, so that a host is parked. It then creates more containers than fit, which must wake the
// host.
func (f *fleet) parkAndWake(role string) {
	f.t.Helper()
	for _, h := range f.lab.Hosts() {
		f.vz("host", "set", h, "--power", "command", "--power-hook", "switch")
	}
	f.entry = f.consolidationTarget()
	f.runPlanAndKillLeader(role, "consolidate", "--park")
	f.sideline("")
	f.checkNothingToDo("consolidate")
	var parked string
	f.waitFor("a freed host is off", planTimeout, func() error {
		for _, h := range vzJSON[[]api.Host](f.kit, "host", "ls") {
			if h.State == cluster.HostParked && !h.Alive {
				parked = h.Name
				return nil
			}
		}
		return fmt.Errorf("they are %v", vzJSON[[]api.Host](f.kit, "host", "ls"))
	})
	f.entry = f.otherHost(parked)
	f.vz("settings", "set", "--park", "--idle", "1h")
	f.ensureTemplate("busybox")
	for i := range burst {
		f.destroyAfter(fmt.Sprintf("burst-%d", i+1))
	}
	f.vz("create", "burst", "--count", fmt.Sprint(burst), "--template", "busybox", "--ram", "1536M", "--cpus", "0.1",
		"--wait-for-room")
	f.waitFor("the parked host is awake and has containers", planTimeout, func() error {
		if h := f.host(parked); h.State != cluster.HostActive || h.Containers == 0 {
			return fmt.Errorf("%s is %s with %d containers", parked, h.State, h.Containers)
		}
		return nil
	})
	f.checkUndamaged("the burst")
}
