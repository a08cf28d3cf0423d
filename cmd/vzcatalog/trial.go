package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

const (
	// programDir is the copy of a program's directory in its container. Its client gets a copy of it after the set-up.
	programDir = "/srv/catalog"

	// exitUnavailable is the exit code of a fetch.sh that cannot get its program on this machine.
	exitUnavailable = 77
)

var errUnavailable = errors.New("this machine cannot get the program")

// trial is one program in its container. Between the steps, its client runs.
type trial struct {
	result
	bed       *testbed
	address   string
	host      string // where the container runs
	processes string // see mainProcesses
	client    *client
}

// span is a range of request numbers, including both ends.
type span struct{ first, last int64 }

func (t *trial) shell(ctx context.Context, script string) (string, error) {
	out, err := t.bed.shell(ctx, t.program.name, nil, script)
	return strings.TrimSpace(out), err
}

// setUp creates the container and installs the program.
func (t *trial) setUp(ctx context.Context) error {
	p := t.program
	fetched, err := fetch(ctx, p)
	if err != nil {
		return err
	}
	c, err := t.bed.create(ctx, p.name, t.bed.hosts[0], p.Flags...)
	if err != nil {
		return err
	}
	t.host = c.Host
	t.address, _, _ = strings.Cut(c.Addresses[0], "/")
	packages := t.bed.packages
	if p.Unstable {
		packages = t.bed.unstable
	}
	if err := packages.install(ctx, p.name, p.Packages); err != nil {
		return err
	}
	if fetched != "" {
		if err := t.bed.send(ctx, fetched, []string{"."}, p.name, "/opt/"+p.name); err != nil {
			return err
		}
	}
	if err := t.configure(ctx); err != nil {
		return err
	}
	printVersion := cmp.Or(p.Version, "dpkg-query -W -f '${source:Upstream-Version}' "+p.Packages[0])
	if t.version, err = t.shell(ctx, printVersion); err != nil {
		return err
	}
	archive, err := t.bed.shell(ctx, p.name, nil, "tar -cC "+programDir+" .")
	if err != nil {
		return err
	}
	unpack := fmt.Sprintf("mkdir %[1]s/%[2]s; tar -xC %[1]s/%[2]s", clientDir, p.name)
	if _, err := t.bed.shell(ctx, clientContainer, strings.NewReader(archive), unpack); err != nil {
		return err
	}
	describe := fmt.Sprintf("python3 %s %s/%s", harnessPath, clientDir, p.name)
	stores, err := t.bed.shell(ctx, clientContainer, nil, describe)
	if err != nil {
		return fmt.Errorf("failed to load client.py: %w", err)
	}
	return p.checkClient(strings.TrimSpace(stores) == "true")
}

// configure runs setup.sh, and starts a stack.
func (t *trial) configure(ctx context.Context) error {
	p := t.program
	if err := t.bed.send(ctx, cmp.Or(p.base, &p).dir, []string{"."}, p.name, programDir); err != nil {
		return err
	}
	_, err := t.shell(ctx, "cd "+programDir+"; ADDRESS="+t.address+" sh -eu setup.sh")
	if err != nil || p.base == nil {
		return err
	}
	return t.startStack(ctx)
}

// fetch runs the fetch.sh of a program that Debian lacks, and returns the directory that it filled. Without that
// script, it returns "".
func fetch(ctx context.Context, p program) (string, error) {
	script := filepath.Join(p.dir, "fetch.sh")
	if _, err := os.Stat(script); errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	dir := filepath.Join(cacheDir, p.name)
	cmd := exec.CommandContext(ctx, "sh", "-eu", script, dir)
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() == exitUnavailable {
		return "", fmt.Errorf("%w: %s", errUnavailable, out)
	}
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", script, err, out)
	}
	return dir, nil
}

// waitForBoot connects the client as soon as the program has started, and checks which requests it holds.
func (t *trial) waitForBoot(ctx context.Context, want span) error {
	err := t.bed.waitFor(ctx, func() (err error) {
		t.client, err = startClient(ctx, t.bed, t.program, t.address)
		return err
	})
	if err != nil {
		return err
	}
	if err := t.checkStored(want); err != nil {
		return err
	}
	if err := t.client.progress(); err != nil {
		return err
	}
	t.processes, err = t.mainProcesses(ctx)
	return err
}

// begin connects the first client, and records what the program's sandbox lacks.
func (t *trial) begin(ctx context.Context) error {
	if err := t.waitForBoot(ctx, span{}); err != nil {
		return err
	}
	var c api.Container
	if err := t.bed.decode(ctx, &c, "show", t.program.name); err != nil {
		return err
	}
	t.relaxed = t.program.relaxedOptions(c.RelaxedUnits)
	return nil
}

// reconnect starts a new client, whose first attempt must succeed, and checks which requests the program holds.
func (t *trial) reconnect(ctx context.Context, want span) (err error) {
	if t.client, err = startClient(ctx, t.bed, t.program, t.address); err != nil {
		return err
	}
	return t.checkStored(want)
}

func (t *trial) checkStored(want span) error {
	got := t.client.stored
	inRange := want.first <= got && got <= want.last
	if t.program.State != noState && !inRange {
		return fmt.Errorf("the program holds the requests up to %d; expected %d to %d", got, want.first, want.last)
	}
	return nil
}

// mainProcesses identifies the main process of each of the program's units. It fails if one of these units is not
// active, or if any unit of the container has failed.
func (t *trial) mainProcesses(ctx context.Context) (string, error) {
	return t.shell(ctx, `systemctl is-system-running --wait -q || { systemctl --failed; exit 1; }
		for unit in `+strings.Join(t.program.Units, " ")+`; do
			systemctl is-active -q $unit || { systemctl status $unit; exit 1; }
			systemctl show -p Id,MainPID,InvocationID $unit
		done`+t.program.nestedProcesses())
}

// checkUndisturbed checks that the program answers, and that it has not been restarted since the container booted.
func (t *trial) checkUndisturbed(ctx context.Context) error {
	if err := t.client.progress(); err != nil {
		return err
	}
	now, err := t.mainProcesses(ctx)
	if err == nil && now != t.processes {
		return fmt.Errorf("a service was restarted: before %q, now %q", t.processes, now)
	}
	return err
}

// migrate migrates the container several times under its client.
func (t *trial) migrate(ctx context.Context) error {
	var downtimes []time.Duration
	for i := range t.bed.migrations {
		var moved cluster.MoveResult
		target := t.bed.hosts[(i+1)%2]
		if err := t.bed.decode(ctx, &moved, "migrate", t.program.name, target); err != nil {
			return err
		}
		t.host = target
		downtimes = append(downtimes, time.Duration(moved.DowntimeMS*float64(time.Millisecond)))
		if err := t.checkUndisturbed(ctx); err != nil {
			return err
		}
	}
	slices.Sort(downtimes)
	t.downtime = downtimes[len(downtimes)/2]
	return nil
}

// sleep puts the container to sleep, and wakes it with a new client.
func (t *trial) sleep(ctx context.Context) error {
	if err := t.client.stop(); err != nil {
		return err
	}
	last := t.client.last.Load()
	sleepErr := t.bed.do(ctx, "sleep", t.program.name, "--timeout", t.bed.timeout.String())
	var before api.Container
	if err := t.bed.decode(ctx, &before, "show", t.program.name); err != nil {
		return err
	}
	// The next step needs a client even if the sleep was refused.
	if err := errors.Join(sleepErr, t.reconnect(ctx, span{last, last})); err != nil {
		return err
	}
	if before.State != cluster.Sleeping {
		return fmt.Errorf("the container was %s before its client returned", before.State)
	}
	t.wake = t.client.firstAnswer
	return t.checkUndisturbed(ctx)
}

// snapshot takes a snapshot with memory under the client, and switches back to it after more requests.
func (t *trial) snapshot(ctx context.Context) error {
	name := t.program.name
	saved := span{first: t.client.last.Load()}
	if err := t.bed.do(ctx, "snapshot", "create", name, "saved", "--memory"); err != nil {
		return err
	}
	saved.last = t.client.last.Load() + 1 // the program may have stored a request that it has not answered yet
	if err := t.checkUndisturbed(ctx); err != nil {
		return err
	}
	if err := t.client.stop(); err != nil {
		return err
	}
	if err := t.bed.do(ctx, "snapshot", "switch", "-y", name, "saved"); err != nil {
		return err
	}
	if err := t.reconnect(ctx, saved); err != nil {
		return err
	}
	if err := t.checkUndisturbed(ctx); err != nil {
		return err
	}
	return t.bed.do(ctx, "snapshot", "rm", "-y", name, "saved")
}

// protect gives the container a standby while it runs on the given host. It returns a request that the standby holds.
func (t *trial) protect(ctx context.Context, host string) (int64, error) {
	name := t.program.name
	if t.host != host { // it did not migrate live, or an even number of times
		t.client.abort()
		if err := t.bed.do(ctx, "migrate", name, host, "--offline"); err != nil {
			return 0, err
		}
		t.host = host
		if err := t.waitForBoot(ctx, t.afterBoot(t.client.last.Load())); err != nil {
			return 0, err
		}
	}
	if err := t.bed.do(ctx, "set", name, "--ha", "--max-lag", "10m"); err != nil {
		return 0, err
	}
	acknowledged := t.client.last.Load()
	began := time.Now()
	err := t.bed.waitFor(ctx, func() error {
		var c api.Container
		if err := t.bed.decode(ctx, &c, "show", name); err != nil {
			return err
		}
		if !c.HA.Ready || !c.HA.SyncedAt.After(began) {
			return fmt.Errorf("the standby is not up to date: %+v", c.HA)
		}
		return nil
	})
	if err != nil {
		return 0, err
	}
	return acknowledged, t.checkUndisturbed(ctx)
}

// afterBoot returns what the program may hold after a boot from a disk that has the given request. The client must
// have ended.
func (t *trial) afterBoot(onDisk int64) span {
	if t.program.State != diskState {
		onDisk = 0
	}
	return span{onDisk, t.client.last.Load() + 1}
}

// awaitFailover waits until the program answers on another host, with the requests that its standby held.
func (t *trial) awaitFailover(ctx context.Context, onStandby int64) error {
	err := t.bed.waitFor(ctx, func() error {
		var c api.Container
		if err := t.bed.decode(ctx, &c, "show", t.program.name); err != nil {
			return err
		}
		if c.Host == t.host || c.State != cluster.Running {
			return fmt.Errorf("the container is %s on %s: %s", c.State, c.Host, c.Detail)
		}
		return nil
	})
	if err != nil {
		return err
	}
	if err := t.waitForBoot(ctx, t.afterBoot(onStandby)); err != nil {
		return err
	}
	return t.client.stop()
}
