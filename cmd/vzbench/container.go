package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
)

// templateRAM maps a template to the RAM limit of its containers, in bytes.
var templateRAM = map[string]int64{"busybox": 64 << 20, "debian-12": 512 << 20, "nginx": 512 << 20, "postgres": 2 << 30}

// debianPackages lists the packages that a template adds to Debian 12. The end-to-end tests use the same lists, so the
// builds are cached.
var debianPackages = map[string][]string{
	"nginx":    {"redis-server", "nginx"},
	"postgres": {"cron", "nginx", "postgresql", "python3", "redis-server"},
	"servers":  {"apache2", "libapache2-mod-php", "php-curl", "php-mysql", "postgresql"},
	"native":   {"fio", "postgresql", "iperf3", "nginx", "wrk", "sqlite3", "redis-server", "git"},
}

// newID returns a CTID that this run has not used yet.
func (b *bench) newID() int {
	b.nextID++
	return b.nextID
}

func (b *bench) request(host, template string) api.CreateRequest {
	return api.CreateRequest{
		ID: b.newID(), Spec: cluster.Spec{Template: template, Limits: cluster.Limits{RAM: templateRAM[template]}},
		Host: host,
	}
}

// create creates and starts a container on a host, and waits until it is running.
func (b *bench) create(ctx context.Context, host, template string) (api.Container, error) {
	return b.createAs(ctx, b.request(host, template))
}

func (b *bench) createAs(ctx context.Context, r api.CreateRequest) (api.Container, error) {
	if _, err := b.client().Create(ctx, r); err != nil {
		return api.Container{}, err
	}
	c, err := b.client().Action(ctx, strconv.Itoa(r.ID), "start", api.ActionRequest{Wait: api.Duration(copyTimeout)})
	if err == nil && c.State != cluster.Running {
		err = fmt.Errorf("container %d is %s after its start: %s", c.ID, c.State, c.Detail)
	}
	return c, err
}

func (b *bench) destroy(ctx context.Context, c api.Container) error {
	_, err := b.client().Action(ctx, strconv.Itoa(c.ID), "destroy", api.ActionRequest{Force: true, Now: true})
	return err
}

// runIn runs a command in a vzcluster container and returns its standard output.
func (b *bench) runIn(ctx context.Context, id int, stdin io.Reader, args ...string) ([]byte, error) {
	var out, errs bytes.Buffer
	code, err := b.client().Exec(ctx, strconv.Itoa(id), api.Exec{Args: args},
		client.Streams{Stdin: stdin, Stdout: &out, Stderr: &errs})
	return out.Bytes(), commandError(args, code, err, errs.String())
}

// commandError returns an error if a command could not run or had a nonzero exit code.
func commandError(args []string, code int, err error, stderr string) error {
	if err == nil && code != 0 {
		err = fmt.Errorf("exit code %d: %s", code, strings.TrimSpace(stderr))
	}
	if err != nil {
		return fmt.Errorf("%s in the container: %w", args[0], err)
	}
	return nil
}

// migrate migrates a vzcluster container and waits for the result.
func (b *bench) migrate(ctx context.Context, id int, to, mode string) (*cluster.MoveResult, error) {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	op, err := b.client().Migrate(ctx, strconv.Itoa(id), api.MigrateRequest{To: to, Mode: mode})
	for err == nil && !op.Final() {
		op, err = b.client().Operation(ctx, op.ID, 10*time.Second)
	}
	switch {
	case err != nil:
		return nil, err
	case op.Status != cluster.OpDone:
		return nil, fmt.Errorf("the migration of %d to %s is %s: %s", id, to, op.Status, op.Error)
	case op.Result == nil:
		return nil, errors.New("the migration has no result")
	case op.Result.Restarted:
		return nil, fmt.Errorf("container %d was restarted instead of migrated live", id)
	}
	b.migrations[id] = append(b.migrations[id], op.Result)
	return op.Result, nil
}

// containerRunner runs a command in a vzcluster or baseline container.
type containerRunner func(ctx context.Context, stdin io.Reader, args ...string) ([]byte, error)

// waitForSystemd waits until systemd in a container has finished booting.
func waitForSystemd(ctx context.Context, run containerRunner) error {
	state := ""
	err := waitUntil(ctx, "systemd to finish booting", 100*time.Millisecond, func() (bool, error) {
		out, err := run(ctx, nil, "systemctl", "is-system-running")
		state = strings.TrimSpace(string(out))
		return err == nil && state == "running", ctx.Err()
	})
	if err != nil {
		return fmt.Errorf("%w (its state is %q)", err, state)
	}
	return nil
}
