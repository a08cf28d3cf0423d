package simulate

import (
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// workloads draw the cores and GiB of one container. The scheduler's parameters were not chosen on them.
var workloads = map[string]func(*rand.Rand) (cores, gib float64){
	"small": func(r *rand.Rand) (float64, float64) { return float64(1 + r.IntN(4)), float64(int(2) << r.IntN(4)) },
	"two kinds": func(r *rand.Rand) (float64, float64) {
		if r.IntN(2) == 0 {
			return float64(6 + r.IntN(7)), 8
		}
		return 2, float64(24 + 8*r.IntN(4))
	},
	"long tail": func(r *rand.Rand) (float64, float64) {
		size := min(1.5/math.Pow(1-r.Float64(), 0.7), 16)
		return size, size * (2 + 4*r.Float64())
	},
	"memory": func(r *rand.Rand) (float64, float64) { return 0.5, 4 + 36*r.Float64() },
}

func resources(cores, gib float64) cluster.Resources {
	return cluster.Resources{MilliCPU: int64(cores * 1000), RAM: int64(gib*1024) * mib}
}

// generated returns n hosts of the given number of kinds, and containers for half of their capacity. In a replay,
// containers arrive and depart around that level.
func generated(seed uint64, n, kinds int, workload, plan string) (hosts []*cluster.Host, all []Container) {
	r := rand.New(rand.NewPCG(seed, 26))
	var sizes []cluster.Resources
	for range kinds {
		cores := float64(24 + 8*r.IntN(12))
		sizes = append(sizes, resources(cores, cores*float64(4+r.IntN(4))))
	}
	var left cluster.Resources
	for i := range n {
		h := &cluster.Host{Name: fmt.Sprintf("h%03d", i), State: cluster.HostActive, Capacity: sizes[r.IntN(kinds)]}
		hosts, left = append(hosts, h), left.Add(h.Capacity)
	}
	add := func(arrive, depart int64) cluster.Resources {
		need := resources(workloads[workload](r))
		need.Containers = 1
		all = append(all, Container{Name: fmt.Sprint("c", len(all)), Need: need, Arrive: arrive, Depart: depart})
		return need
	}
	const life, end = 1000, 4000
	departure := func(at float64) int64 {
		if at += 1 + life*r.ExpFloat64(); plan == Replay && at < end {
			return int64(at)
		}
		return never
	}
	for left.MilliCPU > 0 && left.RAM > 0 {
		need := add(0, departure(0))
		left = left.Sub(need).Sub(need)
	}
	for at, gap := 0.0, life/float64(len(all)); plan == Replay && at < end; at += gap * r.ExpFloat64() {
		add(int64(at), departure(at))
	}
	return hosts, all
}

// bestFit returns the hosts that best fit uses in the end, and its host-seconds. It opens the largest host first.
func bestFit(hosts []*cluster.Host, all []Container) (used int, seconds int64) {
	hosts = slices.SortedStableFunc(slices.Values(hosts), func(a, b *cluster.Host) int {
		return cmp.Or(cmp.Compare(b.Capacity.MilliCPU, a.Capacity.MilliCPU),
			cmp.Compare(b.Capacity.RAM, a.Capacity.RAM))
	})
	var events []event
	for i, c := range all {
		if events = append(events, event{c.Arrive, true, i}); c.Depart != never {
			events = append(events, event{c.Depart, false, i})
		}
	}
	slices.SortStableFunc(events,
		func(a, b event) int { return cmp.Or(cmp.Compare(a.at, b.at), eventOrder(a)-eventOrder(b)) })
	load, at, now := make([]cluster.Resources, len(hosts)), make([]int, len(all)), int64(0)
	for _, e := range events {
		seconds, now = seconds+int64(used)*(e.at-now), e.at
		need := all[e.item].Need
		if !e.arrive {
			if h := at[e.item]; h >= 0 {
				if load[h] = load[h].Sub(need); load[h].Containers == 0 {
					used--
				}
			}
			continue
		}
		best, fullest := -1, -1.0
		for h, host := range hosts {
			after := load[h].Add(need)
			cpu, ram := float64(after.MilliCPU)/float64(host.Capacity.MilliCPU),
				float64(after.RAM)/float64(host.Capacity.RAM)
			if full := (cpu + ram) * float64(min(load[h].Containers, 1)); cpu <= 1 && ram <= 1 && full > fullest {
				best, fullest = h, full
			}
		}
		if at[e.item] = best; best >= 0 {
			if load[best] = load[best].Add(need); load[best].Containers == 1 {
				used++
			}
		}
	}
	return used, seconds
}

func TestPackIsNoWorseThanBestFit(t *testing.T) {
	small, large := uint64(8), uint64(0) // seeds
	if testenv.Long() {
		small, large = 100, 20
	}
	for _, c := range []struct {
		plan         string
		hosts, kinds int
		seeds        uint64
	}{
		{Replay, 10, 1, small},
		{Replay, 10, 3, small},
		{Place, 30, 4, small},
		{Place, 300, 1, large},
		{Place, 300, 4, large},
		{Replay, 100, 4, large},
	} {
		for workload := range workloads {
			mean := 0.0
			for seed := range c.seeds {
				hosts, all := generated(seed, c.hosts+int(seed%21), c.kinds, workload, c.plan)
				r, err := Run(hosts, all, Options{Plan: c.plan, Policy: cluster.Pack, Seed: seed})
				if err != nil {
					t.Fatal(err)
				}
				used, seconds := bestFit(hosts, all)
				ratio := float64(r.HostsUsed) / float64(used)
				if c.plan == Replay {
					ratio = float64(r.HostSeconds) / float64(seconds)
				}
				mean += ratio / float64(c.seeds)
			}
			if mean > 1.01 {
				t.Errorf("%+v, %s: pack needs %.4f times the hosts of best fit", c, workload, mean)
			} else if c.seeds > 0 {
				t.Logf("%+v, %s: %.4f", c, workload, mean)
			}
		}
	}
}

// startingFrom returns the containers on the hosts that a result gave them.
func startingFrom(all []Container, r *Result) []Container {
	all = slices.Clone(all)
	for i, p := range r.Placement {
		all[i].Host = p.Host
	}
	return all
}

// Consolidation leaves the small hosts for the large empty ones, and a second run finds nothing.
func TestConsolidateMixedHosts(t *testing.T) {
	for seed := range testenv.Scale[uint64](3, 6) {
		hosts, all := generated(seed, 80, 4, "small", Place)
		slices.SortStableFunc(hosts,
			func(a, b *cluster.Host) int { return cmp.Compare(a.Capacity.MilliCPU, b.Capacity.MilliCPU) })
		all = startingFrom(all, verified(t, hosts[:70], all, Options{Plan: Place, Policy: cluster.Spread}))
		o := Options{Plan: Consolidate, Policy: cluster.Pack}
		r := verified(t, hosts, all, o)
		if r.HostsUsed > int(r.LowerBound)+1 {
			t.Errorf("seed %d: %d hosts, the lower bound is %d", seed, r.HostsUsed, r.LowerBound)
		}
		if again := verified(t, hosts, startingFrom(all, r), o); again.Moves > 0 {
			t.Errorf("seed %d: a second run makes %d moves", seed, again.Moves)
		}
	}
}

func TestPowerDrawDecides(t *testing.T) {
	for _, spare := range []int{0, 12} { // the search of subsets, and the heuristic
		hosts := "name,cpu_milli,memory_mib,watts\nbig,16000,16384,900\nlow1,4000,4096,100\nlow2,4000,4096,100\ntiny,1000,1024,40\n"
		for i := range spare {
			hosts += fmt.Sprintf("old%d,8000,8192,800\n", i)
		}
		const cs = "name,cpu_milli,memory_mib,host\na,4000,1024,big\nb,4000,1024,big\nc,1000,1024,big\n"
		if r := do(t, Options{Plan: Consolidate, Policy: cluster.Pack}, hosts, cs); r.Watts != 240 {
			t.Errorf("%d more hosts: %d W after consolidation: %s", spare, r.Watts, placement(r))
		}
		if r := do(t, Options{Plan: Place, Policy: cluster.Pack}, hosts,
			strings.ReplaceAll(cs, ",big", ",")); r.Watts != 240 {
			t.Errorf("%d more hosts: %d W after placement: %s", spare, r.Watts, placement(r))
		}
	}
	for _, bad := range []string{"-1", "1.5", "100001"} {
		if _, err := ReadHosts("H.csv", strings.NewReader("name,cpu_milli,memory_mib,watts\nh,1,1,"+bad)); err == nil ||
			!strings.Contains(err.Error(), "H.csv:2: column watts") {
			t.Errorf("%s W: %v", bad, err)
		}
	}
}
