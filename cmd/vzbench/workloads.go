package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
)

// Goals of all cases of the downtime set.
const (
	goalLostThroughput = 30.0 // percent, in the second after the resume
	goalMemoryUse      = 1.1  // on the target, over that on the source
	goalPrediction     = 2.0  // factor between the first prediction and the median downtime
)

// workload is a container that our build and another one migrate alternately. It always runs the load program, which
// sends the stamps.
type workload struct {
	name     string
	template string
	mib      int    // of data
	server   string // what holds the data, as a kind of `load request`; empty: the load program, without requests
	port     string // of the server
	setup    string // shell script; $0 is mib
	threads  int

	stampPort string // on the outside machine; empty: ourPort
}

// spareMiB is the memory that a container gets beyond its data. It covers the restore of 500 processes.
const spareMiB = 3072

// The Debian cases share one template, because building it takes longer than their migrations.
const (
	setUpSystemd  = `systemctl stop 'postgresql*' cron`
	setUpRedis    = `systemctl stop 'postgresql*' cron nginx; redis-cli config set save '' protected-mode no bind '*'`
	setUpPostgres = `systemctl stop nginx redis-server cron; cd /etc/postgresql/*/main
		printf "%s\n" "shared_buffers = $0MB" "listen_addresses = '*'" "synchronous_commit = off" "ssl = off" >>postgresql.conf
		printf '%s all all %s trust\n' local '' host all >pg_hba.conf; systemctl restart 'postgresql@*'`
	setUpProcesses = `for i in $(seq 500); do setsid sleep 99999 </dev/null >/dev/null 2>&1 & done`
)

// workloadCases returns the cases of the downtime set.
func workloadCases() (cases []benchmark) {
	for _, w := range []workload{
		{name: "16mib", template: "busybox", mib: 16},
		{name: "systemd", template: "postgres", setup: setUpSystemd},
		{name: "1gib", template: "busybox", mib: 1024, server: "memory", port: loadPort},
		{name: "4gib", template: "busybox", mib: 4096, server: "memory", port: loadPort},
		{name: "redis", template: "postgres", mib: 1024, server: "redis", port: "6379", setup: setUpRedis},
		{name: "postgres", template: "postgres", mib: 1024, server: "postgres", port: "5432", setup: setUpPostgres},
		{name: "processes", template: "busybox", setup: setUpProcesses},
		{name: "threads", template: "busybox", threads: 2000},
	} {
		cases = append(cases, benchmark{name: w.name, set: downtimeSet, runs: 10, run: w.compare})
	}
	return cases
}

// compare migrates one container of each build back and forth. Which build goes first alternates. A container is under
// load only during its own turn.
func (w workload) compare(ctx context.Context, b *bench, pairs int) ([]result, error) {
	builds, err := b.builds(ctx, 2)
	if err != nil {
		return nil, err
	}
	w.mib = w.mib / max(1, b.options.shrink)
	w.threads = w.threads / max(1, b.options.shrink)
	var trials []*trial
	for _, v := range builds {
		t := newTrial(w, v)
		if err := t.start(ctx, b); err != nil {
			return nil, err
		}
		trials = append(trials, t)
	}
	if err := migrateInTurns(ctx, b, pairs, trials); err != nil {
		return nil, err
	}
	ours, base := oursAndBaseline(trials)
	var reported []float64
	for _, m := range ours.moves {
		reported = append(reported, m.DowntimeMS)
	}
	predicted := ours.moves[0].PredictedMS
	actual := median(reported)
	results := []result{
		compare(w.name+"-downtime", ours.gaps, base.gaps, nil),
		compare(w.name+"-total", ours.totals, base.totals, nil),
		absolute(w.name+"-memory-use", "x", ours.memory, goalMemoryUse).withBaseline(base.memory),
		absolute(w.name+"-prediction-error", "x", []float64{max(predicted/actual, actual/predicted)}, goalPrediction),
	}
	if w.server != "" {
		results = append(results,
			absolute(w.name+"-lost-throughput", "%", ours.lost, goalLostThroughput).withBaseline(base.lost))
	}
	return results, nil
}

// migrateInTurns migrates each container once per round. The order is reversed after each round. It records the
// phases of the first container.
func migrateInTurns(ctx context.Context, b *bench, rounds int, trials []*trial) error {
	order := slices.Clone(trials)
	for range rounds {
		for _, t := range order {
			if err := t.measure(ctx, b); err != nil {
				return err
			}
		}
		slices.Reverse(order)
	}
	b.migrations[trials[0].id] = trials[0].moves
	return nil
}

// oursAndBaseline takes one trial for each build. Without a baseline, base has no measurements.
func oursAndBaseline(trials []*trial) (ours, base *trial) {
	if len(trials) == 1 {
		return trials[0], new(trial)
	}
	return trials[0], trials[1]
}

// trial is a workload's container in the lab of one build, with its measurements.
type trial struct {
	workload
	build       *build
	id          int
	address     string
	host, other string
	ram         int // MiB
	stamps      *series
	client      *series // the replies that a client gets throughout all migrations; may be nil

	moves        []*cluster.MoveResult
	gaps, totals []float64 // ms
	commands     []float64 // ms that the migrate command took
	memory       []float64 // use on the target over use on the source
	lost         []float64 // percent of the throughput
}

func newTrial(w workload, v *build) *trial {
	return &trial{workload: w, build: v, host: "host1", other: "host2", ram: 2*w.mib + spareMiB}
}

func (t *trial) inside(ctx context.Context, stdin io.Reader, args ...string) ([]byte, error) {
	return t.build.run(ctx, stdin, append([]string{"exec", strconv.Itoa(t.id), "--"}, args...)...)
}

// load runs the load program on the outside machine.
func (t *trial) load(ctx context.Context, args ...string) error {
	_, err := t.build.run(ctx, nil, t.build.on(lab.Outside, append([]string{outsideLoad}, args...)...)...)
	return err
}

func (t *trial) ask(ctx context.Context, words ...string) error {
	return t.load(ctx, append([]string{"ask", t.address + ":" + loadPort}, words...)...)
}

// start creates the container and fills its memory.
func (t *trial) start(ctx context.Context, b *bench) error {
	if err := t.build.importTemplate(ctx, t.template); err != nil {
		return err
	}
	var c struct {
		ID        int
		Addresses []string
	}
	err := t.build.decode(ctx, &c, "run", "--template", t.template, "--host", t.host, "--wait", "--cpus", "0",
		"--pids", "0",
		"--ram", fmt.Sprint(t.ram, "M"), "--disk", "4G")
	if err != nil {
		return err
	}
	t.id = c.ID
	t.address, _, _ = strings.Cut(c.Addresses[0], "/")
	if err := t.startLoad(ctx, b); err != nil {
		return err
	}
	if _, err := t.inside(ctx, nil, "sh", "-ec", t.setup, strconv.Itoa(t.mib)); err != nil {
		return err
	}
	if t.server != "" {
		if err := t.load(ctx, "fill", t.server, t.address+":"+t.port, strconv.Itoa(t.mib)); err != nil {
			return err
		}
	}
	port := cmp.Or(t.stampPort, ourPort)
	t.stamps = t.build.records(ctx, outsideStamp, "receive", port, t.address)
	if err := t.ask(ctx, "stamp", outsideAddress+":"+port); err != nil {
		return err
	}
	return t.stamps.waitFor(ctx, "stamps of "+t.build.name, time.Now().UnixNano())
}

func (t *trial) startLoad(ctx context.Context, b *bench) error {
	program, err := b.buildProgram(ctx, "load")
	if err != nil {
		return err
	}
	if err := t.build.install(ctx, program, loadPath, "exec", strconv.Itoa(t.id), "--"); err != nil {
		return err
	}
	script := `setsid "$0" "$@" </dev/null >/dev/null 2>&1 &`
	mib := max(1, t.mib)
	if t.template != "busybox" {
		script = `systemd-run --quiet "$0" "$@"`
		mib = 1
	}
	if _, err := t.inside(ctx, nil, "sh", "-c", script, loadPath, "serve", loadPort, strconv.Itoa(mib)); err != nil {
		return err
	}
	return waitWithin(ctx, copyTimeout, "the load program to answer", 100*time.Millisecond, func() (bool, error) {
		return t.ask(ctx, "threads", strconv.Itoa(t.threads)) == nil, ctx.Err()
	})
}

// measure puts the container under load and migrates it once.
func (t *trial) measure(ctx context.Context, b *bench) error {
	ctx, cancel := context.WithCancel(ctx) // ends the requests
	defer cancel()
	if err := t.ask(ctx, "dirty", dirtyLarge); err != nil {
		return err
	}
	progress := cmp.Or(t.client, t.stamps)
	if t.server != "" {
		progress = t.build.records(ctx, outsideLoad, "request", t.server, t.address+":"+t.port, strconv.Itoa(t.mib))
	}
	if err := progress.waitFor(ctx, "the load", time.Now().Add(migrationInterval*3/2).UnixNano()); err != nil {
		return err
	}
	from := time.Now().UnixNano()
	before, err := t.memoryUse(ctx)
	if err != nil {
		return err
	}
	var move cluster.MoveResult
	began := time.Now().UnixNano()
	if err := t.build.decode(ctx, &move, "migrate", strconv.Itoa(t.id), t.other); err != nil {
		return err
	}
	if move.Restarted {
		return fmt.Errorf("%s: container %d was restarted instead of migrated live", t.build.name, t.id)
	}
	t.host, t.other = t.other, t.host
	ended := time.Now().UnixNano()
	if err := t.stamps.waitFor(ctx, "stamps after the migration", ended); err != nil {
		return err
	}
	gap, resumed := longestGapAndEnd(t.stamps.times(), began, ended)
	if err := checkDowntime(gap, &move); err != nil {
		return fmt.Errorf("%s: %w", t.build.name, err)
	}
	if err := progress.waitFor(ctx, "the load after the migration", resumed+int64(time.Second)); err != nil {
		return err
	}
	after, err := t.memoryUse(ctx)
	if err != nil {
		return err
	}
	kept := inSecond(progress.times(), resumed) / max(1, inSecond(progress.times(), from-int64(time.Second)))
	throughput := ""
	if t.server != "" {
		throughput = fmt.Sprintf(", throughput %.2fx", kept)
	}
	t.moves = append(t.moves, &move)
	t.gaps = append(t.gaps, ms(gap))
	t.totals = append(t.totals, move.TotalMS)
	t.commands = append(t.commands, ms(time.Duration(ended-began)))
	t.memory = append(t.memory, after/before)
	t.lost = append(t.lost, 100*(1-kept))
	b.logf("%s, %s: downtime %.0f ms (reported %.0f, predicted %.0f), total %.0f ms, sent %d MiB, memory %.0f -> "+
		"%.0f MiB%s;%s",
		t.name, t.build.name, ms(gap), move.DowntimeMS, move.PredictedMS, move.TotalMS, move.Bytes>>20, before/(1<<20),
		after/(1<<20),
		throughput, formatPhases(&move))
	return t.ask(ctx, "dirty", "0")
}

// inSecond counts the times in the second that starts at from. All times are Unix nanoseconds, in ascending order.
func inSecond(times []int64, from int64) float64 {
	first, _ := slices.BinarySearch(times, from)
	end, _ := slices.BinarySearch(times, from+int64(time.Second))
	return float64(end - first)
}

// memoryUse returns the bytes that are charged to the container, without its cache of files and the kernel's memory,
// which caches dominate.
func (t *trial) memoryUse(ctx context.Context) (float64, error) {
	out, err := t.build.run(ctx, nil, t.build.on(t.host, "sh", "-c", `cd /sys/fs/cgroup; cd memory/vz/$0 2>/dev/null || cd vz/$0
		echo use $(cat memory.current memory.usage_in_bytes 2>/dev/null)
		echo kmem $(cat memory.kmem.usage_in_bytes 2>/dev/null); cat memory.stat`, strconv.Itoa(t.id))...)
	stat := map[string]float64{}
	for line := range strings.Lines(string(out)) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		stat[key], _ = strconv.ParseFloat(value, 64)
	}
	// The first name of each pair is that of cgroup v1.
	either := func(v1, v2 string) float64 { return cmp.Or(stat[v1], stat[v2]) }
	return stat["use"] - either("kmem", "kernel") - either("total_cache", "file") + either("total_shmem", "shmem"), err
}
