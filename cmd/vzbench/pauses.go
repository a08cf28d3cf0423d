package main

import (
	"context"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// pauseCases returns the cases that measure the freeze of each operation that saves memory on the container's host.
func pauseCases() []benchmark {
	return []benchmark{
		{name: "pauses", set: "pauses", runs: 3, run: pauseCase{"pauses", 1536}.compare},
		{name: "pauses-4gib", set: "pauses", runs: 3, run: pauseCase{"pauses-4gib", 4096}.compare},
	}
}

// pauseCase has a container that rewrites 1 % of its memory each second, and is 512 MiB below its limit.
type pauseCase struct {
	name string
	mib  int
}

// pauseSteps are the measured commands. CT stands for the container, and POOL for the pool that it is not in.
var pauseSteps = []struct{ name, timed, after string }{
	{"snapshot", "snapshot create CT s --memory", "snapshot rm CT s -y"},
	{"clone", "clone CT copy --memory", "destroy -y -f --now copy"},
	{"pool", "migrate CT --storage POOL", "show CT"},
}

func (p pauseCase) compare(ctx context.Context, b *bench, pairs int) (results []result, _ error) {
	builds, err := b.builds(ctx, 1)
	if err != nil {
		return nil, err
	}
	var trials []*trial
	for _, v := range builds {
		t := b.newTrial(workload{name: p.name, template: "busybox", mib: p.mib, ram: p.mib + 512}, v)
		if err := startWithSecondPool(ctx, t); err != nil {
			return nil, err
		}
		trials = append(trials, t)
	}
	for _, step := range pauseSteps {
		freezes := samples{}
		commands := samples{}
		err := alternate(trials, pairs, func(t *trial) error {
			pool := []string{"second", "local"}[len(freezes[t.build.name])%2]
			names := strings.NewReplacer("CT", strconv.Itoa(t.id), "POOL", pool)
			unix.Sync()
			gap, err := observeDowntime(ctx, t.stamps, func(ctx context.Context) (float64, error) {
				took, err := t.build.timed(ctx, strings.Fields(names.Replace(step.timed))...)
				commands.add(t.build, took)
				return 0, err
			})
			if err != nil {
				return err
			}
			logf("%s, %s: frozen for %.0f ms", t, step.name, gap)
			freezes.add(t.build, gap)
			return t.build.do(ctx, strings.Fields(names.Replace(step.after))...)
		})
		if err != nil {
			return nil, err
		}
		name := p.name + "-" + step.name
		results = append(results, freezes.compare(name+"-freeze"), commands.compare(name+"-command"))
	}
	return results, nil
}

func startWithSecondPool(ctx context.Context, t *trial) error {
	const dir = "/etc/vzcluster/second" // each host of a lab has its own
	err := t.build.runAll(ctx, t.build.on("host1", "mkdir", dir), []string{"storage", "create", "second", "--dir", dir})
	if err != nil {
		return err
	}
	if err := t.start(ctx); err != nil {
		return err
	}
	return t.ask(ctx, "dirty", strconv.Itoa(t.dirty))
}
