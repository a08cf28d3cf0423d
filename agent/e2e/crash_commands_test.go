package e2e

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/sys/fault"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// Names of the objects that the commands act on.
const (
	victim    = "victim" // a container, and also a template
	copied    = "copied" // a clone
	localRole = "host"   // the role of the host that receives the commands and has the objects
)

// commandCase is a command during which the agent, or a program that it runs, is killed at every step.
type commandCase struct {
	args []string
	from cluster.ContainerState // state of the victim before; empty: it does not exist
	to   cluster.ContainerState // state of the victim afterwards
	// checkResult checks what the command has created. If it is set, a retry may report that the result already exists.
	checkResult  func(c *crashLab) error
	note         string                 // content of /root/note afterwards; empty: unchanged
	afterFailure cluster.ContainerState // another state that is allowed after the command has failed; empty: none
}

func (v commandCase) String() string { return strings.Join(v.args, " ") }

func commandCases() []commandCase {
	return []commandCase{
		{
			args: []string{"create", victim, "--template", "busybox", "--ram", "64M", "--disk", "24M", "--cpus", "0.1"},
			to:   cluster.Stopped, checkResult: (*crashLab).checkNothing,
		},
		{args: []string{"start", victim}, from: cluster.Stopped, to: cluster.Running},
		{args: []string{"stop", victim}, from: cluster.Running, to: cluster.Stopped},
		{
			args: []string{"exec", victim, "--", "sh", "-c", "echo later > /root/note"}, from: cluster.Running,
			to: cluster.Running, note: "later",
		},
		{args: []string{"suspend", victim}, from: cluster.Running, to: cluster.Suspended},
		{args: []string{"resume", victim}, from: cluster.Suspended, to: cluster.Running},
		{args: []string{"sleep", victim}, from: cluster.Running, to: cluster.Sleeping},
		{args: []string{"start", victim, "--timeout=1m"}, from: cluster.Sleeping, to: cluster.Running},
		{
			args: []string{"snapshot", "create", victim, "new", "--memory"}, from: cluster.Running, to: cluster.Running,
			checkResult: (*crashLab).checkSnapshot,
		},
		{
			args: []string{"snapshot", "switch", "-y", victim, "before"}, from: cluster.Running, to: cluster.Running,
			note: "before",
		},
		{
			args: []string{"snapshot", "switch", "-y", victim, "memory"}, from: cluster.Running, to: cluster.Running,
			note: "before",
		},
		{
			args: []string{"clone", victim, copied}, from: cluster.Running, to: cluster.Running,
			checkResult: (*crashLab).checkClone,
		},
		{args: []string{"reinstall", "-y", victim, "--keep", "/root/note"}, from: cluster.Running, to: cluster.Running},
		{args: []string{"destroy", "-y", "-f", victim}, from: cluster.Running, checkResult: (*crashLab).checkInTrash},
		{
			args: []string{"destroy", "-y", "-f", "--now", victim}, from: cluster.Running,
			checkResult: (*crashLab).checkNothing,
		},
		{args: []string{"template", "import", victim, "-"}, checkResult: (*crashLab).checkTemplate},
	}
}

func (c *crashLab) checkNothing() error { return nil }

func (c *crashLab) checkInTrash() error {
	ctx, cancel := context.WithTimeout(c.t.Context(), requestTimeout)
	defer cancel()
	all, err := c.clients[c.entryHost()].Trash(ctx)
	if err == nil && (len(all) != 1 || all[0].State != cluster.Stopped || c.readNote(all[0].ID) != "now") {
		err = fmt.Errorf("in the trash there are %v", all)
	}
	return err
}

func (c *crashLab) checkSnapshot() error {
	if ct, err := c.victim(); err != nil || ct.Snapshot("new") == nil {
		return fmt.Errorf("the snapshot is missing: %w", err)
	}
	return nil
}

func (c *crashLab) checkClone() error {
	ct, err := c.clients[c.entryHost()].Container(c.t.Context(), copied)
	if err == nil && c.readNote(ct.ID) != "now" {
		err = fmt.Errorf("the clone has %q", c.readNote(ct.ID))
	}
	return err
}

func (c *crashLab) checkTemplate() error {
	if r := c.try("template", "show", victim); r.code != 0 {
		return fmt.Errorf("%v", r)
	}
	return nil
}

// victim returns the container as its agent knows it.
func (c *crashLab) victim() (*api.Container, error) {
	ctx, cancel := context.WithTimeout(c.t.Context(), requestTimeout)
	defer cancel()
	ct, err := c.clients[c.entryHost()].Container(ctx, victim)
	return &ct, err
}

// readNote reads /root/note in a container's layer, in any state of the container. It reads an unmounted image with
// debugfs.
func (c *crashLab) readNote(id int) string { return c.readNoteOn(c.entryHost(), id) }

func (c *crashLab) readNoteOn(host string, id int) string {
	layer := c.hostPath(host, fmt.Sprintf("/var/lib/vzcluster/containers/%d/layer", id))
	b, err := os.ReadFile(layer + "/upper/root/note")
	if errors.Is(err, fs.ErrNotExist) {
		b, _ = exec.Command("debugfs", "-R", "cat /upper/root/note", layer+".img").Output()
	}
	if err != nil && len(b) == 0 {
		return err.Error()
	}
	return strings.TrimSpace(string(b))
}

// prepare creates what a command needs.
func (c *crashLab) prepare(v commandCase) {
	c.t.Helper()
	c.removeObjects("before " + v.String()) // a failed case may have left objects
	if v.from == "" {
		return
	}
	c.vz("run", victim, "--template", "busybox", "--ram", "64M", "--disk", "24M", "--cpus", "0.1")
	c.inside(victim, "echo before > /root/note")
	if slices.Contains(v.args, "switch") {
		name := v.args[len(v.args)-1]
		c.vz("snapshot", "create", victim, name, fmt.Sprint("--memory=", name == "memory"))
	}
	c.inside(victim, fmt.Sprintf("echo now > /root/note; head -c %d /dev/urandom > %s; sync", bigSize, bigFile))
	switch v.from {
	case cluster.Stopped:
		c.vz("stop", victim)
	case cluster.Suspended:
		c.vz("suspend", victim)
	case cluster.Sleeping:
		c.vz("sleep", victim)
	}
}

// cleanUp removes the command's objects, and checks that only the lab's own container is left.
func (c *crashLab) cleanUp(what string) {
	c.t.Helper()
	c.removeObjects(what)
	c.waitForOutcome(what, stableTime)
}

// removeObjects removes the command's objects.
func (c *crashLab) removeObjects(what string) {
	c.t.Helper()
	for _, args := range [][]string{
		{"destroy", "-y", "-f", "--now", victim},
		{"destroy", "-y", "-f", "--now", copied},
		{"trash", "empty", "-y"},
		{"template", "rm", victim},
	} {
		if r := c.try(args...); r.code != 0 && r.code != 3 {
			c.t.Errorf("%s: %s: %v", what, strings.Join(args, " "), r)
		}
	}
}

// runCommand runs a command.
func (c *crashLab) runCommand(v commandCase) result {
	c.t.Helper()
	var in io.Reader
	if v.args[len(v.args)-1] == "-" {
		in = bytes.NewReader(c.uniqueArchive())
	}
	return c.at(c.entryHost(), in, v.args...)
}

// uniqueArchive returns a template archive with a new digest.
func (c *crashLab) uniqueArchive() []byte {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	content := time.Now().String()
	err := w.WriteHeader(&tar.Header{Name: "note", Mode: 0o644, Size: int64(len(content))})
	if err == nil {
		_, err = io.WriteString(w, content)
	}
	if err = errors.Join(err, w.Flush()); err != nil {
		c.t.Fatal(err)
	}
	return append(b.Bytes(), busyboxTar(c.t)...)
}

// steps runs a command without faults and traces its failpoints. For the first passages of each, it returns the
// possible faults: a kill of the agent, or of the program that runs there.
func (c *crashLab) steps(v commandCase) (all []injection) {
	c.t.Helper()
	c.prepare(v)
	trace := filepath.Join(c.lab.FaultDir(c.entryHost()), fault.Trace)
	if err := os.WriteFile(trace, nil, 0o600); err != nil {
		c.t.Fatal(err)
	}
	if r := c.runCommand(v); r.code != 0 {
		c.t.Fatalf("%s: %v", v, r)
	}
	b, err := os.ReadFile(trace)
	if err != nil {
		c.t.Fatal(err)
	}
	c.disarm()
	c.waitFor(v.String()+" without faults", recoveryTimeout, func() error { return c.checkDone(v) })
	c.cleanUp(v.String())
	count := map[string]int{}
	for _, p := range strings.Fields(string(b)) {
		if count[p]++; count[p] > maxPassages {
			continue
		}
		h := injection{role: localRole, point: p, passage: count[p], action: fault.Kill}
		all = append(all, h)
		if strings.HasPrefix(p, "criu.") {
			h.action = fault.Child
			all = append(all, h)
		}
		if strings.HasPrefix(p, "runc.") && strings.HasSuffix(p, "ing") { // runc starts next; see killRunc
			h.action = fault.Hold
			all = append(all, h)
		}
	}
	return all
}

// runcEstimate is runc's run time until it has been measured.
const runcEstimate = 50 * time.Millisecond

// awaitHold waits until a host is held at a failpoint or the command has finished.
func (c *crashLab) awaitHold(hostOf roles, h injection, ended <-chan result) {
	c.t.Helper()
	c.waitFor(h.String(), recoveryTimeout, func() error {
		if !c.reached(hostOf, h) && len(ended) == 0 {
			return errors.New("it is not reached")
		}
		return nil
	})
}

// killRunc kills the runc that starts at a failpoint, after it has done a fraction of its work.
func (c *crashLab) killRunc(h injection, part float64, ended <-chan result) (killed int) {
	c.t.Helper()
	hostOf := roles{localRole: c.entryHost()}
	c.awaitHold(hostOf, h, ended)
	s := timedKill{programRun: programRun{program: "runc", startsAt: h, name: h.point}, fraction: part}
	c.runTime[s.name] = cmp.Or(c.runTime[s.name], runcEstimate)
	c.release(hostOf, h)
	return c.killAt(c.entryHost(), s)
}

// interrupt injects a fault at one step of a command, and retries the command after the recovery.
func (c *crashLab) interrupt(v commandCase, h injection, part float64) {
	c.t.Helper()
	what, hostOf := fmt.Sprintf("%s: %s", v, h), roles{localRole: c.entryHost()}
	began := time.Now()
	c.prepare(v)
	c.arm(hostOf, h)
	defer c.disarm()
	ended := make(chan result, 1)
	go func() { ended <- c.runCommand(v) }()
	reached := false
	if h.action == fault.Hold {
		what = fmt.Sprintf("%s: runc killed after %s at %.0f %% of its work", v, h.point, 100*part)
		reached, v.afterFailure = c.killRunc(h, part, ended) > 0, cluster.Failed
	}
	first := <-ended
	reached = reached || c.reached(hostOf, h)
	c.disarm()
	if output := strings.Split(strings.TrimSpace(first.stderr),
		"\n"); first.code != 0 && !strings.HasPrefix(output[len(output)-1], "vzcluster: ") {
		c.t.Errorf("%s: the command failed without an error message: %v", what, first)
	}
	again := c.retry(v, what)
	c.t.Logf("%s: reached %t, stderr %q, stderr of the retry %q, %.1f s", what, reached, first.stderr, again.stderr,
		time.Since(began).Seconds())
}

// retry runs a command again, whether or not it has failed, checks the result and cleans up.
func (c *crashLab) retry(v commandCase, what string) (again result) {
	c.t.Helper()
	c.waitFor(what+": a consistent state", recoveryTimeout, func() error { return c.checkConsistent(v) })
	again = c.runCommand(v)
	if there := v.checkResult != nil &&
		(strings.Contains(again.stderr, "taken") || strings.Contains(again.stderr, "not found") ||
			strings.Contains(again.stderr, "there is no") || strings.Contains(again.stderr, "already")); again.code !=
		0 && !there {
		c.t.Errorf("%s: retry: %v", what, again)
	}
	c.waitFor(what+": done", recoveryTimeout, func() error { return c.checkDone(v) })
	c.cleanUp(what)
	return again
}

// checkConsistent checks the state after an interrupted command: the victim is either unchanged or in the requested
// state.
func (c *crashLab) checkConsistent(v commandCase) error {
	ctx, cancel := context.WithTimeout(c.t.Context(), requestTimeout)
	defer cancel()
	st, err := c.clients[c.entryHost()].Status(ctx)
	if err != nil {
		return err
	}
	if !st.Quorum || len(st.Operations) > 0 {
		return fmt.Errorf("quorum %t, operations %v", st.Quorum, st.Operations)
	}
	for _, ct := range st.Containers {
		if ct.Name == victim && ct.State != v.from && ct.State != v.to && ct.State != v.afterFailure ||
			ct.Name == copied && ct.State != cluster.Stopped {
			return fmt.Errorf("%s is %s: %s", ct.Name, ct.State, ct.Detail)
		}
		if err := c.checkNoLeftovers(ct); err != nil {
			return err
		}
		if ct.Name == victim && v.from != "" && c.readNote(ct.ID) != "now" && c.readNote(ct.ID) != v.note {
			return fmt.Errorf("the file has %q", c.readNote(ct.ID))
		}
	}
	if left, _ := filepath.Glob(c.hostPath(c.entryHost(), "/var/lib/vzcluster/templates/.*")); len(left) > 0 {
		return fmt.Errorf("left over: %v", left)
	}
	return c.checkReservations()
}

// checkNoLeftovers returns an error if a container has incomplete files, or has runtime resources although it is not
// running.
func (c *crashLab) checkNoLeftovers(ct api.Container) error {
	dir := c.hostPath(ct.Host, fmt.Sprintf("/var/lib/vzcluster/containers/%d", ct.ID))
	var left []string
	for _, pattern := range []string{"next*.img", "*.img.new", "*/*.new", "*/*/*.new", "*/*.switch", "../.removed-*"} {
		found, _ := filepath.Glob(filepath.Join(dir, pattern))
		left = append(left, found...)
	}
	if ct.State != cluster.Running {
		if _, err := os.Lstat(c.hostPath(ct.Host, fmt.Sprintf("/run/vzcluster/runc/%d", ct.ID))); err == nil {
			left = append(left, "runc's record")
		}
		left = append(left, c.cgroups(ct.Host, ct.ID)...)
		left = append(left, c.mounts(ct.Host, fmt.Sprintf("/containers/%d/", ct.ID))...)
		if _, err := os.Lstat(c.hostPath(ct.Host, fmt.Sprintf("/sys/class/net/vz%d", ct.ID))); err == nil {
			left = append(left, "its network interface")
		}
	}
	if n := len(c.initPIDs(ct.Host, ct.ID)); (n == 1) != (ct.State == cluster.Running) {
		left = append(left, fmt.Sprint(n, " copies"))
	}
	if len(left) > 0 {
		return fmt.Errorf("%s is %s and has %v", ct.Name, ct.State, left)
	}
	return nil
}

// checkDone checks that a command has had its effect.
func (c *crashLab) checkDone(v commandCase) error {
	if err := c.checkConsistent(v); err != nil {
		return err
	}
	ct, err := c.victim()
	var e *api.Error
	if missing := errors.As(err, &e) && e.Code == api.CodeNotFound; missing && v.to == "" {
		err = nil
	} else if err == nil && ct.State != v.to {
		err = fmt.Errorf("the state is %s", ct.State)
	} else if err == nil && v.note != "" && c.readNote(ct.ID) != v.note {
		err = fmt.Errorf("the file has %q", c.readNote(ct.ID))
	}
	if err == nil && v.checkResult != nil {
		err = v.checkResult(c)
	}
	return err
}

// TestCommandsAreInterrupted kills the agent, runc or CRIU at each step of the commands for containers and templates.
// Another container must not notice. An ordinary run tests one step of each command for as long as there is time,
// starting with a command that depends on the seed. A long run tests all steps.
func TestCommandsAreInterrupted(t *testing.T) {
	requireLab(t)
	seed, only := testenv.Seed(t), testenv.Only(t)
	random := rand.New(rand.NewPCG(seed, 0))
	all := slices.DeleteFunc(commandCases(), func(v commandCase) bool { return !only.MatchString(v.String()) })
	if len(all) == 0 {
		t.Skipf("no command matches %s", only)
	}
	if !testenv.Long() {
		first := int((seed - 1) % uint64(len(all)))
		interruptCommands(t, slices.Concat(all[first:], all[:first]),
			sampling{random, 1, time.Now().Add(sampleTime / 5), true})
		return
	}
	end := time.Now().Add(testenv.Duration(t, time.Hour))
	interruptCommands(t, all, sampling{random, everyStep, end, false})
}

// everyStep is a sample that is larger than the number of steps of any command.
const everyStep = 1000

// sampling selects the steps that are tested.
type sampling struct {
	random   *rand.Rand
	maxSteps int // steps per command
	until    time.Time
	programs bool // prefer a step that kills a program other than the agent, and inject no disruptions
}

// storageFirst is a sort key that puts the failpoints of the storage first.
func storageFirst(h injection) int {
	if strings.HasPrefix(h.point, "roots.") {
		return 0
	}
	return 1
}

// interruptCommands interrupts each command at the sampled steps.
func interruptCommands(t *testing.T, all []commandCase, s sampling) {
	t.Helper()
	c := newCrashLab(t, "verbs", 1)
	for i, v := range all {
		if i > 0 && time.Now().After(s.until) {
			c.t.Logf("there was no time for %s", v)
			continue
		}
		var points []injection
		c.subtest(func() { points = c.steps(v) })
		c.t.Logf("%s: %d steps", v, len(points))
		s.random.Shuffle(len(points), func(i, j int) { points[i], points[j] = points[j], points[i] })
		slices.SortStableFunc(points, func(a, b injection) int { return cmp.Compare(storageFirst(a), storageFirst(b)) })
		if i := slices.IndexFunc(points,
			func(h injection) bool { return h.action != fault.Kill }); s.programs && i > 0 {
			points[0], points[i] = points[i], points[0]
		}
		for n, h := range points[:min(s.maxSteps, len(points))] {
			if n > 0 && time.Now().After(s.until) {
				c.t.Logf("%s: there was time for %d steps", v, n)
				break
			}
			c.subtest(func() { c.interrupt(v, h, s.random.Float64()) })
			// The cluster state cannot change meanwhile.
			held := strings.HasPrefix(h.point, "raft.") && !strings.HasPrefix(h.point, "raft.asked")
			if !s.programs && n%4 == 0 && !held && v.args[0] != "template" {
				c.subtest(func() { c.disrupt(v, h, templateRemoved()) })
			}
		}
	}
}
