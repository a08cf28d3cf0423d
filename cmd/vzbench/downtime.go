package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

const (
	goalDowntime      = 0.4 // ratio to the baseline
	ourPort           = "9001"
	baselinePort      = "9002"
	keyFile           = "/run/vzbench-key" // on the outside machine
	migrationInterval = time.Second        // between migrations
	stampPath         = "/usr/local/bin/vzbench-stamp"
	outsideStamp      = "/run/vzbench-stamp"
)

// subject is a container whose downtime is measured from the outside machine.
type subject struct {
	caseName string // the case
	name     string
	stamps   *series
	echo     *series
	run      containerRunner                                        // nil if the container has no systemd to wait for
	migrate  func(ctx context.Context) (*cluster.MoveResult, error) // the baseline has no result
	openEcho func() *series                                         // opens a new echo connection
	gaps     []float64                                              // ms
	echoes   []float64                                              // ms
}

// downtimeSystemd measures the downtime of a systemd container with an open SSH session. vzcluster migrates it between
// two hosts, and the baseline between two slots on one host. It also reports the gap in the SSH session.
func downtimeSystemd(ctx context.Context, b *bench, runs int) ([]result, error) {
	if err := b.up(ctx); err != nil {
		return nil, err
	}
	f, err := b.newBaseline(ctx, b.roles.leader, "debian-12", systemdStyle)
	if err != nil {
		return nil, err
	}
	if _, err := b.prepare(ctx, b.roles.endpoint, "debian-12"); err != nil {
		return nil, err
	}
	key, err := b.prepareOutside(ctx)
	if err != nil {
		return nil, err
	}
	if _, err := f.start(ctx); err != nil {
		return nil, err
	}
	migrate := func(ctx context.Context) (*cluster.MoveResult, error) {
		_, err := f.migrate(ctx)
		return nil, err
	}
	m := subject{caseName: "downtime-systemd", name: "baseline", run: f.run, migrate: migrate}
	base, err := b.observe(ctx, m, key, baselineAddress, baselinePort)
	if err != nil {
		return nil, err
	}
	ours, err := b.observeOurs(ctx, key)
	if err != nil {
		return nil, err
	}
	if err := b.measureAll(ctx, runs, ours, base); err != nil {
		return nil, err
	}
	return []result{
		compare("downtime-systemd", ours.gaps, base.gaps, new(goalDowntime)),
		compare("downtime-systemd-ssh-echo", ours.echoes, base.echoes, nil),
	}, nil
}

// observeOurs creates a vzcluster container and starts to observe it.
func (b *bench) observeOurs(ctx context.Context, key []byte) (*subject, error) {
	c, err := b.create(ctx, b.roles.owner, "debian-12")
	if err != nil {
		return nil, err
	}
	here := b.roles.owner
	there := b.roles.endpoint
	migrate := func(ctx context.Context) (*cluster.MoveResult, error) {
		r, err := b.migrate(ctx, c.ID, there, cluster.ModeLive)
		if err != nil {
			return nil, err
		}
		here, there = there, here
		b.logf("the agent reports: downtime %.0f ms, total %.0f ms;%s", r.DowntimeMS, r.TotalMS, formatPhases(r))
		return r, nil
	}
	m := subject{caseName: "downtime-systemd", name: "ours", run: b.runner(c.ID), migrate: migrate}
	return b.observe(ctx, m, key, addressOf(c), ourPort)
}

func formatPhases(r *cluster.MoveResult) string {
	var b strings.Builder
	for _, p := range r.WithoutSteps().Phases {
		fmt.Fprintf(&b, " %s %.0f", p.Name, p.MS)
	}
	return b.String()
}

// prepareOutside installs the stamp receiver and an SSH key on the outside machine, and returns the public key.
func (b *bench) prepareOutside(ctx context.Context) ([]byte, error) {
	stamp, err := b.buildProgram(ctx, "stamp")
	if err != nil {
		return nil, err
	}
	if err := b.copyProgram(ctx, lab.Outside, stamp, outsideStamp); err != nil {
		return nil, err
	}
	return b.exec(ctx, lab.Outside, nil, "sh", "-c",
		`[ -f "$0" ] || ssh-keygen -q -t ed25519 -N "" -f "$0" && cat "$0.pub"`, keyFile)
}

// observe makes a container send stamps to the outside machine, and opens an SSH session to it.
func (b *bench) observe(ctx context.Context, m subject, key []byte, address, port string) (*subject, error) {
	if err := waitForSystemd(ctx, m.run); err != nil {
		return nil, err
	}
	stamp, err := b.buildProgram(ctx, "stamp")
	if err != nil {
		return nil, err
	}
	program, err := os.Open(stamp)
	if err != nil {
		return nil, fmt.Errorf("failed to open the stamp program: %w", err)
	}
	defer program.Close()
	m.stamps = b.receive(ctx, address, port)
	_, err = m.run(ctx, program, "sh", "-c", `cat >"$0" && chmod 755 "$0"`, stampPath)
	if err != nil {
		return nil, err
	}
	_, err = m.run(ctx, strings.NewReader(string(key)), "sh", "-c",
		"umask 077; mkdir -p /root/.ssh && cat >/root/.ssh/authorized_keys")
	if err != nil {
		return nil, err
	}
	// Start it as a systemd service, because a process started through exec does not survive a migration.
	_, err = m.run(ctx, nil, "systemd-run", "--quiet", "--unit=vzbench-stamp", stampPath, "send",
		b.lab.Address(lab.Outside)+":"+port)
	if err != nil {
		return nil, err
	}
	m.openEcho = func() *series { return b.ssh(ctx, address) }
	m.echo = m.openEcho()
	now := time.Now().UnixNano()
	if err := m.stamps.waitFor(ctx, "stamps of "+m.name, now); err != nil {
		return &m, err
	}
	return &m, m.echo.waitFor(ctx, "the ssh session to "+m.name, now)
}

// measure migrates the container once and records its downtime. If the echo connection of the baseline breaks, measure
// reopens it and does not count its gap.
func (m *subject) measure(ctx context.Context, b *bench) error {
	if err := wait.Sleep(ctx, migrationInterval); err != nil {
		return err
	}
	from := time.Now().UnixNano()
	move, err := m.migrate(ctx)
	if err != nil {
		return err
	}
	to := time.Now().UnixNano()
	if err := m.stamps.waitFor(ctx, "stamps after the migration", to); err != nil {
		return err
	}
	gap, err := m.stamps.gap(from, to)
	if err == nil && move != nil {
		err = checkDowntime(gap, move)
	}
	if err != nil {
		return err
	}
	m.gaps = append(m.gaps, ms(gap))
	echo := "broken"
	if err := m.echo.waitFor(ctx, "the echo after the migration", to); err == nil {
		gap, err := m.echo.gap(from, to)
		if err != nil {
			return err
		}
		m.echoes = append(m.echoes, ms(gap))
		echo = fmt.Sprintf("%.0f ms", ms(gap))
	} else if move != nil {
		return fmt.Errorf("a connection did not survive the migration: %w", err)
	} else if err := m.reopen(ctx); err != nil {
		return err
	}
	b.logf("%s, %s: downtime %.0f ms, echo %s", m.caseName, m.name, ms(gap), echo)
	if m.run == nil {
		return nil
	}
	return waitForSystemd(ctx, m.run)
}

// checkDowntime fails if the gap that was observed from outside and the agent's downtime contradict each other. The gap
// is usually a little longer, because the container needs time to send again. It can be a little shorter, because a
// freeze is not instant.
func checkDowntime(observed time.Duration, move *cluster.MoveResult) error {
	if gap := ms(observed); gap < move.DowntimeMS/2 {
		return fmt.Errorf("the stamps paused for %.0f ms, but the agent reports a downtime of %.0f ms; "+
			"another sender may have filled the gap", gap, move.DowntimeMS)
	}
	return nil
}

// reopen replaces a broken echo connection. It retries, because the baseline's network comes back late.
func (m *subject) reopen(ctx context.Context) error {
	return waitUntil(ctx, "a new echo connection", 100*time.Millisecond, func() (bool, error) {
		m.echo = m.openEcho()
		return m.echo.waitFor(ctx, "an echo", time.Now().UnixNano()) == nil, ctx.Err()
	})
}

// runner returns a function that runs commands in a vzcluster container.
func (b *bench) runner(id int) containerRunner {
	return func(ctx context.Context, stdin io.Reader, args ...string) ([]byte, error) {
		return b.runIn(ctx, id, stdin, args...)
	}
}
