package main

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
)

const (
	// rbdLog, on each host, gets the time in µs and the arguments of every run of rbd.
	rbdLog   = "/run/lab/rbd.log"
	traceRBD = `sed -i '1a echo "${EPOCHREALTIME/[.,]/} $*" >>` + rbdLog + `' /run/lab/bin/rbd`
	// defaultTiming undoes what the lab of an older build has tuned.
	defaultTiming = `export CEPH_CONF=/run/lab/ceph/ceph.conf
		ceph tell mon.a config set paxos_propose_interval 1
		ceph tell mon.a config set mgr_tick_period 2
		ceph tell mgr.a config set mgr_tick_period 2`
	// noteBoot makes /run/booted the first step of a boot, and then starts the load program.
	noteBoot = `sed -i '1a touch /run/booted' /etc/rc
		echo "setsid $0 serve $1 1 </dev/null >/dev/null 2>&1 &" >>/etc/rc; sync`
)

// cephTrial is a BusyBox container with the load program, in the Ceph of its build's lab.
type cephTrial struct{ *trial }

// newCephTrial starts the container. Flags are for `run`.
func (b *bench) newCephTrial(ctx context.Context, v *build, flags ...string) (cephTrial, error) {
	t := cephTrial{b.newTrial(workload{name: "ceph", template: "busybox"}, v)}
	if err := v.warm(ctx, t.template, "host1", "host2", "host3"); err != nil {
		return t, err
	}
	flags = append(flags, "--cpus", "0", "--ram", "128M", "--disk", "4G", "--storage", lab.CephPool)
	if err := t.create(ctx, flags...); err != nil {
		return t, err
	}
	return t, t.startLoad(ctx)
}

// write stores 1 MB per second in the container until ctx is done, and returns the confirmations after a second.
func (t cephTrial) write(ctx context.Context) (*series, error) {
	acks := t.build.records(ctx, t.build.loadProgram, "write", t.address+":"+loadPort)
	return acks, acks.waitFor(ctx, "the writer", time.Now().Add(time.Second).UnixNano())
}

// checkWrites fails unless the container has every byte of the confirmed blocks of `load write`.
func (t cephTrial) checkWrites(ctx context.Context, confirmed int) error {
	size := confirmed * loadBlock
	got, err := t.inside(ctx, nil, "head", "-c", strconv.Itoa(size), "/data/stream")
	if err != nil {
		return err
	}
	if len(got) < size {
		return fmt.Errorf("%s: only %d of %d confirmed bytes are stored", t, len(got), size)
	}
	seed := [32]byte(got)
	want := make([]byte, size-len(seed))
	_, _ = rand.NewChaCha8(seed).Read(want) // never fails
	if !bytes.Equal(got[len(seed):], want) {
		return fmt.Errorf("%s: the %d confirmed blocks have other contents", t, confirmed)
	}
	return nil
}

// cephWriter compares the migrations of a container that stores 1 MB per second with those of an idle one.
func cephWriter(ctx context.Context, b *bench, runs int) ([]result, error) {
	o := largeHosts(3)
	o.Ceph = true
	if err := b.up(ctx, o); err != nil {
		return nil, err
	}
	idle, err := b.newCephTrial(ctx, b.ours)
	if err != nil {
		return nil, err
	}
	writer, err := b.newCephTrial(ctx, b.ours)
	if err != nil {
		return nil, err
	}
	var waits []float64
	err = alternate([]cephTrial{idle, writer}, runs, func(t cephTrial) error {
		if t == idle {
			_, err := t.migrate(ctx)
			return err
		}
		wait, err := t.migrateWhileWriting(ctx)
		waits = append(waits, ms(wait))
		return err
	})
	if err != nil {
		return nil, err
	}
	logf("idle: %.0f ms; under the writer: %.0f ms", idle.commands, writer.commands)
	results := []result{
		compare("ceph-writer-over-idle", writer.commands, idle.commands),
		absolute("ceph-writer-longest-wait", "ms", waits...),
	}
	return append(results, writer.details()...), nil
}

// migrateWhileWriting returns the longest time between two confirmed writes of one migration.
func (t cephTrial) migrateWhileWriting(ctx context.Context) (time.Duration, error) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	acks, err := t.write(ctx)
	if err != nil {
		return 0, err
	}
	from := time.Now().UnixNano()
	if _, err := t.migrate(ctx); err != nil {
		return 0, err
	}
	to := time.Now().UnixNano()
	if err := acks.waitFor(ctx, "a write after the migration", to); err != nil {
		return 0, err
	}
	confirmed := acks.times()
	if err := t.checkWrites(ctx, len(confirmed)); err != nil {
		return 0, err
	}
	return longestGap(confirmed, from, to)
}

// cephFailover measures failovers on Ceph, from the first run of rbd on the standby's host until the boot.
type cephFailover struct {
	name string
	more bool // the container also has a volume and a snapshot
}

func (f cephFailover) compare(ctx context.Context, b *bench, runs int) ([]result, error) {
	builds, err := b.builds(ctx, 3, "--ceph")
	if err != nil {
		return nil, err
	}
	var trials []cephTrial
	for _, v := range builds {
		t, err := f.prepare(ctx, b, v)
		if err != nil {
			return nil, err
		}
		trials = append(trials, t)
	}
	times, programs := samples{}, samples{}
	err = alternate(trials, runs, func(t cephTrial) error {
		losesPower := len(times[t.build.name])%2 == 0
		took, count, err := t.failOver(ctx, losesPower)
		if err != nil {
			return err
		}
		times.add(t.build, ms(took))
		programs.add(t.build, float64(count))
		logf("%s: booted after %.1f s and %d runs of rbd", t, took.Seconds(), count)
		return nil
	})
	return []result{times.compare(f.name), programs.compare(f.name + "-programs").withUnit("runs")}, err
}

func (f cephFailover) prepare(ctx context.Context, b *bench, v *build) (t cephTrial, err error) {
	if _, err := v.exec(ctx, lab.Outside, "sh", "-ec", defaultTiming); err != nil {
		return t, err
	}
	for _, host := range []string{"host1", "host2", "host3"} {
		if _, err := v.exec(ctx, host, "sh", "-ec", traceRBD); err != nil {
			return t, err
		}
	}
	flags := []string{"--ha"}
	if f.more {
		if err := v.do(ctx, "volume", "create", "data", "--size", "1G", "--storage", lab.CephPool); err != nil {
			return t, err
		}
		flags = append(flags, "--volume", "data:/data")
	}
	if t, err = b.newCephTrial(ctx, v, flags...); err != nil {
		return t, err
	}
	if _, err := t.inside(ctx, nil, "sh", "-ec", noteBoot, loadPath, loadPort); err != nil || !f.more {
		return t, err
	}
	return t, v.do(ctx, "snapshot", "create", strconv.Itoa(t.id), "old")
}

// placement is what every build says about the hosts of a container.
type placement struct {
	Host  string
	State cluster.ContainerState
	HA    struct {
		Standby string
		Ready   bool
	}
}

func (t cephTrial) waitFor(ctx context.Context, what string, met func(placement) bool) (p placement, err error) {
	err = waitWithin(ctx, copyTimeout, what, time.Second, func() (bool, error) {
		p = placement{}
		return t.build.decode(ctx, &p, "show", strconv.Itoa(t.id)) == nil && met(p), nil
	})
	return p, err
}

// failOver cuts the power of the owner during writes, or only kills its agent. The old copy then confirms writes until
// its lease expires. failOver fails if a confirmed write is lost, and starts the host again.
func (t cephTrial) failOver(ctx context.Context, losesPower bool) (took time.Duration, programs int, _ error) {
	v := t.build
	old, err := t.waitFor(ctx, "a standby", func(p placement) bool { return p.HA.Ready })
	if err != nil {
		return 0, 0, err
	}
	v.via = old.HA.Standby
	writing, stop := context.WithCancel(ctx)
	defer stop()
	acks, err := t.write(writing)
	if err != nil {
		return 0, 0, err
	}
	powerOff := []string{"lab", "poweroff", "--name", v.labName(), old.Host}
	fault := []string{"lab", "kill", "--stay", "--name", v.labName(), old.Host}
	if losesPower {
		fault = powerOff
	}
	began := time.Now()
	if err := v.do(ctx, fault...); err != nil {
		return 0, 0, err
	}
	hasMoved := func(p placement) bool { return p.Host == v.via && p.State == cluster.Running }
	if _, err := t.waitFor(ctx, "the failover", hasMoved); err != nil {
		return 0, 0, err
	}
	if err := v.waitForLoad(ctx, t.address+":"+loadPort); err != nil {
		return 0, 0, err
	}
	if err := t.checkWrites(ctx, len(acks.times())); err != nil {
		return 0, 0, err
	}
	if took, programs, err = t.timeToBoot(ctx, began); err != nil {
		return 0, 0, err
	}
	if !losesPower {
		if err := v.do(ctx, powerOff...); err != nil {
			return 0, 0, err
		}
	}
	return took, programs, v.do(ctx, "lab", "start", "--name", v.labName(), old.Host)
}

// timeToBoot returns the time from the first run of rbd after a fault until the boot, and the number of those runs.
func (t cephTrial) timeToBoot(ctx context.Context, fault time.Time) (took time.Duration, programs int, _ error) {
	out, err := t.inside(ctx, nil, "stat", "-c", "%y", "/run/booted")
	if err != nil {
		return 0, 0, err
	}
	boot, err := time.Parse("2006-01-02 15:04:05 -0700\n", string(out))
	if err != nil {
		return 0, 0, err
	}
	log, err := t.build.exec(ctx, t.build.via, "cat", rbdLog)
	if err != nil {
		return 0, 0, err
	}
	for line := range strings.Lines(string(log)) {
		var micros int64
		var user, command, argument string
		if _, err := fmt.Sscanf(line, "%d --id %s %s %s", &micros, &user, &command, &argument); err != nil {
			return 0, 0, fmt.Errorf("%s has the line %q: %w", rbdLog, line, err)
		}
		at := time.UnixMicro(micros)
		isOther := command == "ls" || argument == "serve" // the periodic check, and a step of the lab's rbd
		if at.After(fault) && at.Before(boot) && !isOther {
			took = max(took, boot.Sub(at))
			programs++
			logf("%.2f s before the boot: rbd %s %s", boot.Sub(at).Seconds(), command, argument)
		}
	}
	if programs == 0 {
		return 0, 0, fmt.Errorf("%s has not run rbd before the boot", t.build.via)
	}
	return took, programs, nil
}
