package vzctl

import (
	"context"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// actionTimeout limits the wait for a start, stop, suspend, resume or destroy.
const actionTimeout = 2 * time.Minute

// startOptions returns the options of start and restart. The skip options do nothing, because a start runs no fsck and
// no remount.
func (t *tool) startOptions(wait *bool) []option {
	var skip bool
	force := t.ignored("force", "enable a disabled container with `vzctl set <ctid> --disabled no`", false)
	return []option{flag("wait", wait), force, flag("skip-fsck", &skip), flag("skip-remount", &skip)}
}

func (t *tool) start(ctx context.Context, ct string, args []string) error {
	var wait bool
	if err := noArgs(parse(args, t.startOptions(&wait))); err != nil {
		return err
	}
	c, err := t.find(ctx, ct)
	if err != nil {
		return err
	}
	return t.startContainer(ctx, c, wait)
}

func (t *tool) startContainer(ctx context.Context, c api.Container, wait bool) error {
	if running(c) {
		return fail(codeRunning, "Container is already running")
	}
	if c.Disabled {
		return fail(codeDisabled, "Container start disabled")
	}
	if c.State == cluster.Suspended {
		return t.resumeContainer(ctx, c)
	}
	t.printf("Starting container...")
	after, err := t.cl.Action(ctx, id(c), "start", api.ActionRequest{Wait: api.Duration(actionTimeout)})
	if err != nil {
		return classifyStartError(err, wait)
	}
	t.printf("Container is mounted")
	if ips := addressesOf(after); len(ips) > 0 {
		t.printf("Adding IP address(es): %s", strings.Join(ips, " "))
	}
	t.printf("Setting CPU units: %d", after.Limits.CPUUnits)
	if !wait {
		t.printf("Container start in progress...")
		return nil
	}
	if err := t.WaitBooted(ctx, t.cl, id(c), actionTimeout); err != nil {
		return classifyStartError(err, wait)
	}
	t.printf("Container started successfully")
	return nil
}

// classifyStartError is like classify, but a timeout with --wait has its own exit code.
func classifyStartError(err error, wait bool) error {
	if wait && api.CodeOf(err) == api.CodeTimeout {
		return classify(err, codeWait)
	}
	return classify(err, codeSystem)
}

func (t *tool) stop(ctx context.Context, ct string, args []string) error {
	var fast bool
	mounted := t.ignored("skip-umount", "a stopped container is always unmounted; mount it with `vzctl mount`", false)
	if err := noArgs(parse(args, []option{flag("fast", &fast), mounted})); err != nil {
		return err
	}
	c, err := t.find(ctx, ct)
	if err != nil {
		return err
	}
	if !up(c) {
		t.warn("Unable to stop: container is not running")
		return nil
	}
	return t.stopContainer(ctx, c, fast)
}

func (t *tool) stopContainer(ctx context.Context, c api.Container, fast bool) error {
	if fast {
		t.printf("Killing container ...")
	} else {
		t.printf("Stopping container ...")
	}
	request := api.ActionRequest{Wait: api.Duration(actionTimeout), Force: fast, Keep: c.Remove}
	_, err := t.cl.Action(ctx, id(c), "stop", request)
	switch {
	case api.CodeOf(err) == api.CodeTimeout && err != nil:
		return fail(codeStop, "Unable to stop container: operation timed out")
	case err != nil:
		return classify(err, codeStop)
	}
	t.printf("Container was stopped")
	t.printf("Container is unmounted")
	return nil
}

func (t *tool) restart(ctx context.Context, ct string, args []string) error {
	var wait, fast bool
	if err := noArgs(parse(args, append(t.startOptions(&wait), flag("fast", &fast)))); err != nil {
		return err
	}
	c, err := t.find(ctx, ct)
	if err != nil {
		return err
	}
	return t.restartContainer(ctx, c, wait, fast)
}

func (t *tool) restartContainer(ctx context.Context, c api.Container, wait, fast bool) error {
	t.printf("Restarting container")
	if up(c) {
		if err := t.stopContainer(ctx, c, fast); err != nil {
			return err
		}
		c.State = cluster.Stopped
	}
	return t.startContainer(ctx, c, wait)
}

func (t *tool) destroy(ctx context.Context, ct string, args []string) error {
	if err := noArgs(parse(args, nil)); err != nil {
		return err
	}
	c, err := t.find(ctx, ct)
	if err != nil {
		return err
	}
	if up(c) {
		t.printf("Container is currently running. Stop it first.")
		return &failure{code: codeRunning}
	}
	t.printf("Destroying container private area: %s on %s", id(c), c.Host)
	if _, err := t.cl.Action(ctx, id(c), "destroy",
		api.ActionRequest{Wait: api.Duration(actionTimeout), Now: true}); err != nil {
		return classify(err, codeDestroy)
	}
	t.printf("Container private area was destroyed")
	return nil
}

// status accepts any CTID, even one that does not exist.
func (t *tool) status(ctx context.Context, ct string, args []string) error {
	if err := noArgs(parse(args, nil)); err != nil {
		return err
	}
	c, err := t.find(ctx, ct)
	if exitCode(err, 0) == codeNoConfig {
		t.printf("CTID %s deleted unmounted down", ct)
		return nil
	}
	if err != nil {
		return err
	}
	mounted := "unmounted"
	state := "down"
	if up(c) {
		mounted = "mounted"
		state = "running"
	}
	line := "CTID " + id(c) + " exist " + mounted + " " + state
	switch c.State {
	case cluster.Suspended:
		line += " suspended"
	case cluster.Unknown:
		line += " (its host is down)"
	}
	t.printf("%s", line)
	return nil
}

// quota implements the quota commands, which do nothing.
func (t *tool) quota(ctx context.Context, ct string, _ []string) error {
	if _, err := t.find(ctx, ct); err != nil {
		return err
	}
	t.printf("Disk quota is not enabled, skipping operation")
	return nil
}

// ploop rejects the commands that work on ploop images.
func (t *tool) ploop(ctx context.Context, ct string, _ []string) error {
	if _, err := t.find(ctx, ct); err != nil {
		return err
	}
	return fail(codePloop,
		"ploop is not supported: "+
			"a container is a private layer on top of its template, and needs no converting or compacting")
}

// running reports whether a container is running. up also includes containers that are starting or stopping.
func running(c api.Container) bool {
	return c.State == cluster.Running || c.State == cluster.Migrating || c.State == cluster.Sleeping
}

func up(c api.Container) bool {
	return running(c) || c.State == cluster.Starting || c.State == cluster.Stopping
}
