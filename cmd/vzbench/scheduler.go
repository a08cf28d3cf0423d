package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/scheduler"
	"github.com/vzcluster/vzcluster/scheduler/simulate"
)

// onOneCore runs a case with GOMAXPROCS 1.
func onOneCore(run caseFunc) caseFunc {
	return func(ctx context.Context, b *bench, runs int) ([]result, error) {
		defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
		return run(ctx, b, runs)
	}
}

const gib = 1 << 30

// zonedHosts returns n hosts of three sizes in ten zones.
func zonedHosts(n int) []*cluster.Host {
	sizes := []cluster.Resources{
		{MilliCPU: 32_000, RAM: 128 * gib, Disk: 2000 * gib},
		{MilliCPU: 64_000, RAM: 256 * gib, Disk: 4000 * gib},
		{MilliCPU: 96_000, RAM: 384 * gib, Disk: 4000 * gib},
	}
	hosts := make([]*cluster.Host, n)
	for i := range hosts {
		hosts[i] = &cluster.Host{
			Name: fmt.Sprintf("host%d", i), State: cluster.HostActive, Capacity: sizes[i%len(sizes)],
			Labels: map[string]string{cluster.ZoneLabel: fmt.Sprintf("z%d", i%10)},
		}
	}
	return hosts
}

// randomItem returns a container of a typical service size. One in three has a rule: a zone, or at most one of its
// group per host.
func randomItem(r *rand.Rand, i int) scheduler.Item {
	cores := []int64{1, 1, 2, 2, 4, 4, 8}[r.IntN(7)]
	it := scheduler.Item{Need: cluster.Resources{
		MilliCPU: cores * 1000, RAM: cores * int64(2+r.IntN(3)) * gib, Disk: 10 * gib, Containers: 1,
	}}
	switch i % 6 {
	case 0:
		it.Rules = &cluster.Rules{Constraints: []cluster.Constraint{
			{Key: cluster.ZoneLabel, Op: cluster.OpIn, Values: []string{fmt.Sprintf("z%d", r.IntN(10))}},
		}}
	case 1:
		it.Rules = &cluster.Rules{Group: fmt.Sprintf("g%d", i/600), MaxPerHost: 1}
	}
	return it
}

// placements places 50,000 containers on 5,000 hosts, with each policy.
func placements(_ context.Context, _ *bench, runs int) (results []result, err error) {
	const containers = 50_000
	for _, policy := range []cluster.Placement{cluster.Pack, cluster.Spread} {
		var each []float64
		for seed := range uint64(runs) {
			r := rand.New(rand.NewPCG(seed, 1))
			model := scheduler.NewModel(zonedHosts(5000), cluster.Policy{Placement: policy}, seed)
			begin := time.Now()
			for n := range containers {
				i := model.Add(randomItem(r, n+1))
				host := model.Choose(i, nil)
				if host < 0 {
					return nil, fmt.Errorf("container %d of %d did not fit", n+1, containers)
				}
				model.Put(i, host)
			}
			each = append(each, float64(time.Since(begin).Microseconds())/containers)
		}
		results = append(results, absolute("placement, "+string(policy), "us", each...))
	}
	return results, nil
}

// compact consolidates 1,000 hosts that are 40% full of random containers.
func compact(_ context.Context, b *bench, runs int) ([]result, error) {
	var over, took, moved []float64
	for run := range runs {
		r := rand.New(rand.NewPCG(uint64(run), 7))
		hosts := make([]*cluster.Host, 1000)
		var all []simulate.Container
		for i := range hosts {
			hosts[i] = &cluster.Host{
				Name: fmt.Sprintf("host%d", i), State: cluster.HostActive,
				Capacity: cluster.Resources{MilliCPU: 64_000, RAM: 256 * gib, Disk: 1000 * gib},
			}
			for cpu := int64(0); cpu < 25_600; {
				cores := int64(1 + r.IntN(8))
				cpu += cores * 1000
				need := cluster.Resources{MilliCPU: cores * 1000, RAM: cores * int64(2+r.IntN(3)) * gib, Containers: 1}
				all = append(all, simulate.Container{
					Name: fmt.Sprintf("ct%d", len(all)), Need: need, Host: hosts[i].Name,
				})
			}
		}
		res, err := simulateAndVerify(hosts, all,
			simulate.Options{Plan: simulate.Consolidate, Policy: cluster.Pack, Seed: uint64(run)})
		if err != nil {
			return nil, err
		}
		moved = append(moved, migrationRatio(all, res))
		over = append(over, float64(res.HostsUsed)/float64(res.LowerBound))
		took = append(took, res.Seconds)
		logf("compact: %d hosts, lower bound %d, %d migrations, %.2f s", res.HostsUsed, res.LowerBound, res.Moves,
			res.Seconds)
	}
	return []result{
		absolute("hosts over the bound", "x", over...), absolute("planning time", "s", took...),
		absolute("migrations per container on freed hosts", "x", moved...),
	}, nil
}

// simulateAndVerify runs a simulation and verifies every step of its result.
func simulateAndVerify(hosts []*cluster.Host, all []simulate.Container, o simulate.Options) (*simulate.Result, error) {
	res, err := simulate.Run(hosts, all, o)
	if err == nil {
		err = simulate.Verify(hosts, all, o, res)
	}
	return res, err
}

// migrationRatio returns the number of migrations divided by the number of containers on the hosts that were freed.
func migrationRatio(all []simulate.Container, res *simulate.Result) float64 {
	used := map[string]bool{}
	onFreed := 0
	for _, p := range res.Placement {
		used[p.Host] = true
	}
	for _, c := range all {
		if c.Host != "" && !used[c.Host] {
			onFreed++
		}
	}
	return float64(res.Moves) / float64(max(onFreed, 1))
}

// simulateTrace runs simulations on a public trace, each starting from the placement of the previous one. It also
// returns the migrationRatio of the last one.
func (b *bench) simulateTrace(
	name string, o simulate.Options, then ...simulate.Options,
) (rs []*simulate.Result, over float64, err error) {
	if b.options.traces == "" {
		return nil, 0, errors.New("this case needs -traces: " +
			"a directory with openb-hosts.csv, openb-containers.csv, dlrm-hosts.csv and dlrm-containers.csv")
	}
	hostsFile, err := os.Open(filepath.Join(b.options.traces, name+"-hosts.csv"))
	if err != nil {
		return nil, 0, err
	}
	defer hostsFile.Close()
	hosts, err := simulate.ReadHosts(hostsFile.Name(), hostsFile)
	if err != nil {
		return nil, 0, err
	}
	containersFile, err := os.Open(filepath.Join(b.options.traces, name+"-containers.csv"))
	if err != nil {
		return nil, 0, err
	}
	defer containersFile.Close()
	all, err := simulate.ReadContainers(containersFile.Name(), containersFile)
	if err != nil {
		return nil, 0, err
	}
	for _, o := range append([]simulate.Options{o}, then...) {
		res, err := simulateAndVerify(hosts, all, o)
		if err != nil {
			return nil, 0, err
		}
		rs = append(rs, res)
		over = migrationRatio(all, res)
		for i, p := range res.Placement {
			all[i].Host = p.Host
		}
	}
	return rs, over, nil
}

// openb counts the hosts in use after placing the trace in order, and again after consolidating.
func openb(_ context.Context, b *bench, runs int) ([]result, error) {
	var placed, fewer, moved []float64
	for seed := range runs {
		o := simulate.Options{Plan: simulate.Place, Policy: cluster.Pack, Seed: uint64(seed)}
		again := o
		again.Plan = simulate.Consolidate
		rs, over, err := b.simulateTrace("openb", o, again)
		if err != nil {
			return nil, err
		}
		res := rs[0]
		after := rs[1]
		placed = append(placed, float64(res.HostsUsed+res.Unplaced))
		fewer = append(fewer,
			float64(after.HostsUsed))
		moved = append(moved, over)
		logf("openb, seed %d: %d hosts, %d after %d migrations (lower bound %d)", seed, res.HostsUsed,
			after.HostsUsed, after.Moves, res.LowerBound)
	}
	return []result{
		absolute("openb, placed", "hosts", placed...),
		absolute("openb, consolidated", "hosts", fewer...),
		absolute("migrations per container on freed hosts", "x", moved...),
	}, nil
}

// dlrm replays the trace without and with migrations, and reports host-seconds over the lower bound.
func dlrm(_ context.Context, b *bench, runs int) ([]result, error) {
	var without, with []float64
	for seed := range runs {
		for _, c := range []struct {
			moves float64
			to    *[]float64
		}{{0, &without}, {1.0 / 3, &with}} {
			rs, _, err := b.simulateTrace("dlrm",
				simulate.Options{
					Plan: simulate.Replay, Policy: cluster.Pack, Seed: uint64(seed), MovesPerArrival: c.moves,
				})
			if err != nil {
				return nil, err
			}
			*c.to = append(*c.to, float64(rs[0].HostSeconds)/float64(rs[0].LowerBound))
			logf("dlrm, seed %d, %.2f migrations per arrival: %.4f", seed, c.moves, (*c.to)[seed])
		}
	}
	return []result{
		absolute("dlrm, without migrations", "x", without...),
		absolute("dlrm, a migration per three arrivals", "x", with...),
	}, nil
}

// durable commits stopped containers through three voters with fsync, in batches.
func durable(ctx context.Context, b *bench, runs int) ([]result, error) {
	if err := b.up(ctx, lab.Options{}); err != nil {
		return nil, err
	}
	if err := b.ours.importTemplate(ctx, "busybox"); err != nil {
		return nil, err
	}
	const batch = 1000
	var each []float64
	for run := range runs {
		var r api.CreateManyRequest
		for i := range batch {
			r.Containers = append(r.Containers, api.CreateRequest{Spec: cluster.Spec{
				Name: fmt.Sprintf("batch%d-%d", run, i), Template: "busybox", Addresses: []string{"none"},
				Limits: cluster.Limits{RAM: cluster.MinRAM, CPUUnits: 1024},
			}})
		}
		begin := time.Now()
		if _, err := b.client().CreateMany(ctx, r); err != nil {
			return nil, err
		}
		each = append(each, float64(time.Since(begin).Microseconds())/batch)
	}
	return []result{absolute("durable placement, batches of 1,000", "us", each...)}, nil
}
