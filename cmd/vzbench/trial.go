package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// The load program in a container.
const (
	loadPath = "/bin/load"
	loadPort = "7000"
)

const (
	// spareMiB is the memory that a container gets beyond its data. It covers the restore of 500 processes.
	spareMiB = 3072
	// warmUp is the time under load before a migration.
	warmUp = 1500 * time.Millisecond
)

// trial is the container of a workload, with its measurements. vzcluster or plain runc runs it.
type trial struct {
	workload
	build       *build
	runc        *baseline // nil: it is a container of build
	id          int
	address     string
	host, other string
	mode        string // of the next migration
	dirty       int    // thousandths of the memory that the load program writes per second
	stamps      *series
	replies     *series // what the workload's client gets throughout all migrations; nil without a client

	moves    []cluster.MoveResult
	gaps     []float64 // ms
	commands []float64 // ms that the migrate command took
}

func (b *bench) newTrial(w workload, v *build) *trial {
	if shrink := b.options.shrink; shrink > 1 {
		w.mib /= shrink
		w.threads /= shrink
		w.count = max(1, w.count/shrink)
	}
	return &trial{
		workload: w, build: v, id: b.newID(), host: "host1", other: "host2", mode: cluster.ModeLive, dirty: 10,
	}
}

func (t *trial) String() string {
	if t.runc != nil {
		return t.name + ", runc"
	}
	return t.name + ", " + t.build.name
}

// inside runs a command in the container.
func (t *trial) inside(ctx context.Context, stdin io.Reader, args ...string) ([]byte, error) {
	if t.runc != nil {
		return t.runc.run(ctx, stdin, args...)
	}
	return t.build.in(t.id)(ctx, stdin, args...)
}

// ask sends a command to the load program in the container.
func (t *trial) ask(ctx context.Context, words ...string) error {
	return t.build.load(ctx, append([]string{"ask", t.address + ":" + loadPort}, words...)...)
}

// create starts the container on host1. Flags replace the usual limits.
func (t *trial) create(ctx context.Context, flags ...string) error {
	if t.runc != nil {
		t.address = baselineAddress
		_, err := t.runc.start(ctx)
		if err == nil && t.template != "busybox" {
			err = waitForSystemd(ctx, t.inside)
		}
		return err
	}
	if err := t.build.importTemplate(ctx, t.template); err != nil {
		return err
	}
	var c struct{ Addresses []string }
	args := []string{"run", strconv.Itoa(t.id), "--template", t.template, "--host", t.host, "--wait"}
	if len(flags) == 0 {
		ram := cmp.Or(t.ram, 2*t.mib+spareMiB)
		flags = []string{"--cpus", "0", "--pids", "0", "--ram", fmt.Sprint(ram, "M"), "--disk", "4G"}
	}
	if err := t.build.decode(ctx, &c, append(args, flags...)...); err != nil {
		return err
	}
	t.address, _, _ = strings.Cut(c.Addresses[0], "/")
	return nil
}

// startLoad starts the load program in the container. In Debian it is a service, which also starts after a failover.
func (t *trial) startLoad(ctx context.Context) error {
	script := `setsid "$0" serve "$1" "$2" </dev/null >/dev/null 2>&1 &`
	mib := max(1, t.mib)
	if t.template != "busybox" {
		script = `printf '[Service]\nExecStart=%s serve %s %s\n[Install]\nWantedBy=multi-user.target\n' "$0" "$1" "$2" \
			>/etc/systemd/system/load.service; systemctl enable -q --now load; sync`
		mib = 1
	}
	program, err := os.Open(t.build.loadProgram)
	if err != nil {
		return err
	}
	defer program.Close()
	_, err = t.inside(ctx, program, "sh", "-ec", `cat >"$0"; chmod 755 "$0"; `+script, loadPath, loadPort,
		strconv.Itoa(mib))
	if err != nil {
		return err
	}
	if err := t.build.waitForLoad(ctx, t.address+":"+loadPort); err != nil {
		return err
	}
	return t.ask(ctx, "threads", strconv.Itoa(t.threads))
}

// sendStamps makes the load program send stamps to a port of the outside machine, and returns that port.
func (t *trial) sendStamps(ctx context.Context) (string, error) {
	port := strconv.Itoa(t.id)
	return port, t.ask(ctx, "stamp", outsideAddress+":"+port)
}

// watchStamps records the container's stamps on the outside machine, until ctx is done.
func (t *trial) watchStamps(ctx context.Context) error {
	port, err := t.sendStamps(ctx)
	if err != nil {
		return err
	}
	t.stamps = t.build.records(ctx, t.build.loadProgram, "receive", port, t.address)
	return t.stamps.waitFor(ctx, "stamps of "+t.String(), 0)
}

// start creates the container, fills its memory and connects its client.
func (t *trial) start(ctx context.Context) error {
	if err := t.create(ctx); err != nil {
		return err
	}
	if err := t.startLoad(ctx); err != nil {
		return err
	}
	if _, err := t.inside(ctx, nil, "sh", "-ec", t.setup, strconv.Itoa(cmp.Or(t.mib, t.count))); err != nil {
		return err
	}
	if t.server != "" {
		if err := t.build.load(ctx, "fill", t.server, t.address+":"+t.port, strconv.Itoa(t.mib)); err != nil {
			return err
		}
	}
	if err := t.connect(ctx); err != nil {
		return err
	}
	return t.watchStamps(ctx)
}

// connect starts the workload's client, if it has one.
func (t *trial) connect(ctx context.Context) error {
	if t.client == "" {
		return nil
	}
	t.replies = t.build.records(ctx, "sh", "-c", t.client, t.build.loadProgram, t.address, strconv.Itoa(t.count))
	return t.replies.waitFor(ctx, "the client of "+t.String(), 0)
}

// measure puts the container under load and migrates it once.
func (t *trial) measure(ctx context.Context) error {
	if t.runc != nil && t.replies != nil && t.replies.ended() { // plain runc can break a connection
		if err := t.connect(ctx); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithCancel(ctx) // ends the requests
	defer cancel()
	if err := t.ask(ctx, "dirty", strconv.Itoa(t.dirty)); err != nil {
		return err
	}
	progress := t.stamps
	switch {
	case t.server != "":
		progress = t.build.records(ctx, t.build.loadProgram, "request", t.server, t.address+":"+t.port,
			strconv.Itoa(t.mib))
	case t.replies != nil && t.runc == nil:
		progress = t.replies
	}
	if err := progress.waitFor(ctx, "the load", time.Now().Add(warmUp).UnixNano()); err != nil {
		return err
	}
	gap, err := observeDowntime(ctx, t.stamps, t.migrate)
	if err != nil {
		return fmt.Errorf("%s: %w", t, err)
	}
	if err := progress.waitFor(ctx, "the load after the migration", time.Now().UnixNano()); err != nil {
		return err
	}
	t.gaps = append(t.gaps, gap)
	logf("%s: downtime %.0f ms", t, gap)
	return t.ask(ctx, "dirty", "0")
}

// migrate migrates the container to its other host. It returns the downtime that the agent reports, in ms.
func (t *trial) migrate(ctx context.Context) (reported float64, err error) {
	if t.runc != nil {
		return 0, t.runc.migrate(ctx)
	}
	var move cluster.MoveResult
	begin := time.Now()
	if err := t.build.decode(ctx, &move, "migrate", strconv.Itoa(t.id), t.other, "--mode", t.mode); err != nil {
		return 0, err
	}
	if move.Restarted {
		return 0, fmt.Errorf("container %d was restarted instead of migrated live", t.id)
	}
	t.commands = append(t.commands, ms(time.Since(begin)))
	t.moves = append(t.moves, move)
	t.host, t.other = t.other, t.host
	return move.DowntimeMS, nil
}

// observeDowntime returns the longest gap between stamps during a migration, in ms. It fails if that contradicts the
// downtime that migrate reports. The gap is usually a little longer, because the container needs time to send again.
// It can be a little shorter, because a freeze is not instant.
func observeDowntime(
	ctx context.Context, stamps *series, migrate func(context.Context) (float64, error),
) (float64, error) {
	from := time.Now().UnixNano()
	reported, err := migrate(ctx)
	if err != nil {
		return 0, err
	}
	to := time.Now().UnixNano()
	if err := stamps.waitFor(ctx, "stamps after the migration", to); err != nil {
		return 0, err
	}
	gap, err := longestGap(stamps.times(), from, to)
	if err == nil && ms(gap) < reported/2 {
		err = fmt.Errorf("the stamps paused for %.0f ms, but the agent reports a downtime of %.0f ms; "+
			"another sender may have filled the gap", ms(gap), reported)
	}
	return ms(gap), err
}

// migrateInTurns starts the containers, and migrates each of them once per round.
func migrateInTurns(ctx context.Context, rounds int, trials ...*trial) error {
	for _, t := range trials {
		if err := t.start(ctx); err != nil {
			return err
		}
	}
	return alternate(trials, rounds, func(t *trial) error { return t.measure(ctx) })
}

// reported returns one figure of each migration.
func (t *trial) reported(figure func(cluster.MoveResult) float64) (all []float64) {
	for _, move := range t.moves {
		all = append(all, figure(move))
	}
	return all
}

// details reports the agent's own figures: the downtime against its first prediction, which no earlier migration has
// informed, and the time of each phase.
func (t *trial) details() []result {
	downtimes := t.reported(func(m cluster.MoveResult) float64 { return m.DowntimeMS })
	predicted := []float64{t.moves[0].PredictedMS}
	var phases figures
	for _, move := range t.moves {
		for _, p := range move.WithoutSteps().Phases {
			phases.add("  "+p.Name, "ms", p.MS)
		}
	}
	results := []result{
		compare(t.name+"-first-over-predicted", downtimes[:1], predicted),
		compare(t.name+"-reported-over-predicted", downtimes, predicted),
	}
	for _, p := range phases {
		results = append(results, absolute(p.name, p.unit, p.samples...))
	}
	return results
}
