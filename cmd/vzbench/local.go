package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab"
)

// Goals of the single-host cases: ratios to plain runc, unless marked as ms.
const (
	goalLocalStart = 1.5
	goalDelete     = 1.5
	goalLocalBoot  = 2000.0 // ms
	goalSet        = 20.0   // ms
	goalWork       = 1.02
)

// localStart compares `vzcluster run` on the local host with `runc run` of the same spec on a prepared root. It then
// compares destroy with `runc delete --force`.
func localStart(ctx context.Context, b *bench, runs int) ([]result, error) {
	if err := b.upWith(ctx, lab.Options{Hosts: 1}); err != nil {
		return nil, err
	}
	f, err := b.newBaseline(ctx, b.roles.owner, "busybox", agentStyle)
	if err != nil {
		return nil, err
	}
	var starts, runcStarts, ends, deletes []float64
	for range runs {
		r := b.request(b.roles.owner, "busybox")
		r.Start = true
		begin := time.Now()
		c, err := b.client().Create(ctx, r)
		if err != nil {
			return nil, err
		}
		started := time.Now()
		if err := b.destroy(ctx, c); err != nil {
			return nil, err
		}
		starts, ends = append(starts, ms(started.Sub(begin))), append(ends, ms(time.Since(started)))
		d, err := f.start(ctx)
		if err != nil {
			return nil, err
		}
		gone, err := f.do(ctx, "delete")
		if err := errors.Join(err, f.stop(ctx)); err != nil {
			return nil, err
		}
		runcStarts, deletes = append(runcStarts, d.ms()), append(deletes, gone.ms())
		b.logf("local-start: ours %.0f and %.0f ms, baseline %.0f and %.0f ms", last(starts), last(ends), last(runcStarts), last(deletes))
	}
	return []result{compare("local-start", starts, runcStarts, new(goalLocalStart)), compare("local-destroy", ends, deletes, new(goalDelete))}, nil
}

// ms returns the duration of the step in milliseconds.
func (d stepResult) ms() float64 { return float64(d.End-d.Start) / 1e6 }

func last(s []float64) float64 { return s[len(s)-1] }

// localBoot measures the time from the request until systemd has finished booting, against plain runc.
func localBoot(ctx context.Context, b *bench, runs int) ([]result, error) {
	if err := b.upWith(ctx, lab.Options{Hosts: 1}); err != nil {
		return nil, err
	}
	ours, baselines, err := timeBoots(ctx, b, runs)
	if err != nil {
		return nil, err
	}
	return []result{compare("local-boot", ours, baselines, nil), absolute("local-boot-time", "ms", ours, goalLocalBoot)}, nil
}

// setLimit measures how long a new limit of a running container takes to reach the kernel.
func setLimit(ctx context.Context, b *bench, runs int) ([]result, error) {
	if err := b.upWith(ctx, lab.Options{Hosts: 1}); err != nil {
		return nil, err
	}
	if _, err := b.prepare(ctx, b.roles.owner, "busybox"); err != nil {
		return nil, err
	}
	c, err := b.create(ctx, b.roles.owner, "busybox")
	if err != nil {
		return nil, err
	}
	var took []float64
	for n := range runs {
		ram := int64(64+n%2) << 20
		begin := time.Now()
		if _, err := b.client().Set(ctx, strconv.Itoa(c.ID), api.SetRequest{"ram": ram}); err != nil {
			return nil, err
		}
		took = append(took, ms(time.Since(begin)))
	}
	return []result{absolute("set", "ms", took, goalSet)}, nil
}

// containerSelf is the path of this program inside a container.
const containerSelf = "/vzbench"

// overhead compares CPU-bound work in a vzcluster container with the same work on the host. It also compares system
// calls with those in a plain runc container that has the same seccomp filter.
func overhead(ctx context.Context, b *bench, runs int) ([]result, error) {
	if err := b.upWith(ctx, lab.Options{Hosts: 1}); err != nil {
		return nil, err
	}
	f, err := b.newBaseline(ctx, b.roles.owner, "busybox", agentStyle)
	if err != nil {
		return nil, err
	}
	r := b.request(b.roles.owner, "busybox")
	c, err := b.createAs(ctx, r)
	if err != nil {
		return nil, err
	}
	if _, err := f.start(ctx); err != nil {
		return nil, err
	}
	for _, run := range []containerRunner{b.runner(c.ID), f.run} {
		if err := copySelf(ctx, run); err != nil {
			return nil, err
		}
	}
	outside := func(ctx context.Context, o step) (stepResult, error) { return b.runStep(ctx, b.roles.owner, o) }
	cpu, baseline, err := alternate(ctx, runs, step{Verb: "hash", Count: hashes}, stepRunner(b.runner(c.ID)), outside)
	if err != nil {
		return nil, err
	}
	calls, plainCalls, err := alternate(ctx, runs, step{Verb: "syscalls", Count: systemCalls}, stepRunner(b.runner(c.ID)), stepRunner(f.run))
	if err != nil {
		return nil, err
	}
	return []result{compare("cpu-bound", cpu, baseline, new(goalWork)), compare("syscall-bound", calls, plainCalls, new(goalWork))}, nil
}

// copySelf copies this program into a container.
func copySelf(ctx context.Context, run containerRunner) error {
	self, err := os.Open("/proc/self/exe")
	if err != nil {
		return fmt.Errorf("failed to find this program: %w", err)
	}
	defer self.Close()
	_, err = run(ctx, self, "sh", "-c", `cat >"$0" && chmod 755 "$0"`, containerSelf)
	return err
}

// stepRunner returns a function that runs steps inside a container.
func stepRunner(run containerRunner) func(context.Context, step) (stepResult, error) {
	return func(ctx context.Context, o step) (d stepResult, err error) {
		in, err := json.Marshal(o)
		if err != nil {
			return d, fmt.Errorf("failed to encode a step: %w", err)
		}
		out, err := run(ctx, bytes.NewReader(in), containerSelf, stepArg)
		if err == nil {
			err = json.Unmarshal(out, &d)
		}
		if err == nil && d.Error != "" {
			err = errors.New(d.Error)
		}
		return d, err
	}
}

// alternate runs a step in both places alternately, and returns the times in ms.
func alternate(ctx context.Context, runs int, o step, ours, baseline func(context.Context, step) (stepResult, error)) (a, b []float64, err error) {
	for range runs {
		d, err := ours(ctx, o)
		if err != nil {
			return nil, nil, err
		}
		e, err := baseline(ctx, o)
		if err != nil {
			return nil, nil, err
		}
		a, b = append(a, d.ms()), append(b, e.ms())
	}
	return a, b, nil
}

// Iterations per step, about a quarter of a second each.
const (
	hashes      = 1 << 10
	systemCalls = 1 << 20
)

// hash is a CPU-bound workload.
func hash(_ context.Context, o step) error {
	block := make([]byte, 64<<10)
	for range o.Count {
		sum := sha256.Sum256(block)
		copy(block, sum[:])
	}
	return nil
}

// syscalls is a workload that only enters and leaves the kernel.
func syscalls(_ context.Context, o step) error {
	for range o.Count {
		unix.Getppid()
	}
	return nil
}

// deleteBaseline deletes the baseline container. This step is timed.
func deleteBaseline(ctx context.Context, o step) error {
	return plainRunc(ctx, o.Slot, "delete", "--force", baselineName)
}
