package simulate

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

// replayed replays three days of 60 containers of 4 cores and 8 GiB on hosts of 16 cores and 32 GiB. By their limits
// they need 15 hosts. The function share returns the part of its limits that a container uses at an hour.
func replayed(t *testing.T, share func(container int, hour float64) float64) *Result {
	t.Helper()
	hosts, containers := "name,cpu_milli,memory_mib\n", "name,cpu_milli,memory_mib\n"
	for i := range 60 {
		containers += fmt.Sprintf("c%d,4000,8192\n", i)
		if i < 16 {
			hosts += fmt.Sprintf("h%d,16000,32768\n", i)
		}
	}
	var text bytes.Buffer
	packed, _ := gzip.NewWriterLevel(&text, gzip.BestSpeed)
	fmt.Fprintln(packed, "time_s,container,cpu_milli,memory_mib")
	noise := rand.New(rand.NewPCG(1, 2))
	for at := 0; at < 3*day; at += 300 {
		for i := range 60 {
			used := share(i, float64(at)/3600)
			cpu, ram := used*(0.8+0.4*noise.Float64()), used*(0.97+0.06*noise.Float64())
			fmt.Fprintf(packed, "%d,c%d,%.0f,%.0f\n", at, i, 4000*min(cpu, 1), 8192*min(ram, 1))
		}
	}
	packed.Close()

	h, all := load(t, hosts, containers)
	usage, err := ReadUsage("U.csv.gz", &text, all)
	if err != nil {
		t.Fatal(err)
	}
	return replayAndRescore(t, h, all, usage)
}

// replayAndRescore computes the figures again from the placement and the moves that a user gets.
func replayAndRescore(t *testing.T, hosts []*cluster.Host, all []Container, usage *Usage) *Result {
	t.Helper()
	r, err := Run(hosts, all, Options{Plan: Replay, Policy: cluster.Pack, Usage: usage})
	if err != nil {
		t.Fatal(err)
	}
	where := map[string]string{}
	for _, p := range r.Placement {
		where[p.Container] = p.Host
	}
	moves := r.Plan
	var samples, used, overloaded float64
	for _, at := range usage.times {
		for ; len(moves) > 0 && int64(moves[0].event) < at; moves = moves[1:] {
			if where[moves[0].Container] != moves[0].From {
				t.Fatalf("%+v starts on the wrong host", moves[0])
			}
			where[moves[0].Container] = moves[0].To
		}
		if at < day {
			continue
		}
		sums := map[string][2]int64{}
		for _, s := range usage.samples[at] {
			host := where[all[s.container].Name]
			sums[host] = [2]int64{sums[host][0] + s.cpu, sums[host][1] + s.ram}
		}
		samples++
		used += float64(len(sums))
		for _, sum := range sums {
			if sum[0] > hosts[0].Capacity.MilliCPU || sum[1] > hosts[0].Capacity.RAM {
				overloaded++
			}
		}
	}
	if math.Abs(used/samples-r.MeanHosts)+math.Abs(100*overloaded/used-r.OverloadedPercent) > 1e-9 {
		t.Errorf("reports %+v, but the moves give %g hosts and %g overloaded samples", r.UsageResult, used/samples,
			overloaded)
	}
	t.Logf("%+v", *r.UsageResult)
	return r
}

func TestReplayOfGeneratedUse(t *testing.T) {
	daylight := func(hour float64) float64 { return max(math.Sin((hour-6)/12*math.Pi), 0) }
	ramp := func(hour, from, lasts float64) float64 { return min(max((hour-from)/lasts, 0), 1) }
	for name, c := range map[string]struct {
		share func(int, float64) float64
		most  UsageResult
	}{
		"day and night": {
			func(_ int, hour float64) float64 { return 0.1 + 0.3*daylight(hour) }, UsageResult{8.1, 0.05, 0.5, 5},
		},
		"all grow together": {
			func(_ int, hour float64) float64 { return 0.15 + 0.45*ramp(hour, 36, 3) }, UsageResult{10, 0.05, 1, 16},
		},
		"a third grows within half an hour": {
			func(i int, hour float64) float64 { return 0.2 + float64(max(1-i%3, 0))*0.6*ramp(hour, 40, 0.5) },
			UsageResult{7, 0.2, 0.5, 4},
		},
		"a nightly job": {
			func(i int, hour float64) float64 {
				return 0.2 + 0.6*max(1-2*math.Abs(math.Mod(hour, 24)-float64(1+i%6)), 0)
			}, UsageResult{8, 0.05, 0.5, 16},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			wantAtMost(t, replayed(t, c.share), c.most)
		})
	}
}

func wantAtMost(t *testing.T, r *Result, most UsageResult) {
	t.Helper()
	tooFull := r.MeanHosts > most.MeanHosts || r.OverloadedPercent > most.OverloadedPercent
	restless := r.MovesPerContainerDay > most.MovesPerContainerDay ||
		r.ChangesPerContainerDay > most.ChangesPerContainerDay
	if tooFull || restless || r.Unplaced > 0 {
		t.Errorf("got %+v and %d unplaced, want at most %+v", *r.UsageResult, r.Unplaced, most)
	}
}

func TestReplayOfRecordedUse(t *testing.T) {
	hosts, all := traceFiles(t, "gcd", "gcd")
	f, err := os.Open(filepath.Join(os.Getenv("VZCLUSTER_TRACES"), "gcd-usage.csv.gz"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	usage, err := ReadUsage(f.Name(), f, all)
	if err != nil {
		t.Fatal(err)
	}
	wantAtMost(t, replayAndRescore(t, hosts, all, usage), UsageResult{8.75, 0.05, 0.5, 4})
}

func TestBadUsage(t *testing.T) {
	const head = "time_s,container,cpu_milli,memory_mib\n"
	for text, want := range map[string]string{
		head + "0,a,1,1\n":          "two times or more",
		head + "0,x,1,1\n":          `U.csv:2: column container: "x" is not in`,
		head + "0,a,1,1\n0,a,2,2\n": "U.csv:3: column container: a already has a sample at 0 s",
		head + ",a,1,1\n":           "U.csv:2: column time_s",
		head + "0,a,1,0.5\n":        "U.csv:2: column memory_mib",
		"\x1f\x8b":                  "cannot decompress",
	} {
		_, err := ReadUsage("U.csv", strings.NewReader(text), []Container{{Name: "a"}})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}

// One of two containers must leave a host that is overloaded from the second hour on.
func TestMigrationsTakeTime(t *testing.T) {
	hosts, all := load(t, "name,cpu_milli,memory_mib\nh1,16000,32768\nh2,16000,32768\n",
		"name,cpu_milli,memory_mib,host\na,1000,16000,h1\nb,1000,16000,h1\n")
	text := "time_s,container,cpu_milli,memory_mib\n"
	for at := 0; at < 3*3600; at += 300 {
		text += fmt.Sprintf("%[1]d,a,0,%[2]d\n%[1]d,b,0,%[2]d\n", at, 1000+min(at/3600, 1)*16000)
	}
	usage, err := ReadUsage("U.csv", strings.NewReader(text), all)
	if err != nil {
		t.Fatal(err)
	}
	for disk, want := range map[int64]int{0: 3600, 100 << 30: 4500} {
		r, err := Run(hosts, all, Options{Plan: Replay, Policy: cluster.Pack, Usage: usage, LinkSpeed: 1e9, Disk: disk})
		if err != nil {
			t.Fatal(err)
		}
		if len(r.Plan) != 1 || r.Plan[0].event != want || r.MoveBytes != disk+17000<<20 {
			t.Errorf("disk %d: %+v copy %d bytes, want one move after %d s", disk, r.Plan, r.MoveBytes, want)
		}
	}
}
