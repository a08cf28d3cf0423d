package simulator

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// writeFiles writes simulate's input files to a temporary directory.
func writeFiles(t *testing.T, texts map[string]string) func(name string) string {
	t.Helper()
	dir := t.TempDir()
	for name, text := range texts {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return func(name string) string { return filepath.Join(dir, name) }
}

const (
	hostsCSV      = "name,cpu_milli,memory_mib,zone\nh1,4000,8192,a\nh2,4000,8192,b\nh3,4000,8192,\n"
	containersCSV = "name,cpu_milli,memory_mib,arrive_s,depart_s\na,3000,1024,,10\nb,2000,1024,,\nc,2000,1024,5,20\nd,1000,64,30,\n"
)

func TestSimulate(t *testing.T) {
	f := newAgent(t, nil)
	in := writeFiles(t, map[string]string{"H.csv": hostsCSV, "C.csv": containersCSV})
	args := []string{"simulate", "--hosts", in("H.csv"), "--containers", in("C.csv"), "-o", "json"}
	r := f.Run(append(args, "--placement", in("P.csv"), "--policy", "spread", "--seed", "3")...)
	var keys map[string]any
	if err := json.Unmarshal([]byte(r.Stdout), &keys); err != nil || r.Code != 0 {
		t.Fatalf("%v: %+v", err, r)
	}
	for _, k := range []string{
		"hosts_used", "placed", "unplaced", "moves", "host_seconds", "lower_bound", "seconds", "placements_per_s",
	} {
		if _, ok := keys[k]; !ok {
			t.Errorf("the result has no %s: %s", k, r.Stdout)
		}
	}
	if keys["hosts_used"] != 3.0 || keys["lower_bound"] != 2.0 {
		t.Errorf("spread: %s", r.Stdout)
	}
	r = f.Run(append(args, "--plan", "consolidate", "--placement", in("P.csv"), "--moves", in("M.csv"), "--max-moves",
		"1")...)
	if m, err := os.ReadFile(in("M.csv")); r.Code != 0 || err != nil || strings.Count(string(m), "\n") > 2 ||
		!strings.HasPrefix(string(m), "step,container,from,to\n") {
		t.Errorf("consolidate: %+v, moves %q, %v", r, m, err)
	}
	r = f.Run(append(args, "--plan", "replay", "--moves-per-arrival", "1", "--policy", "pack")...)
	if r.Code != 0 || !strings.Contains(r.Stdout, `"host_seconds": `) {
		t.Errorf("replay: %+v", r)
	}
}

func TestSimulateReportsUnplaced(t *testing.T) {
	in := writeFiles(t, map[string]string{"H.csv": hostsCSV, "C.csv": "name,cpu_milli,memory_mib\nbig,9000,1\n"})
	r := newAgent(t, nil).Run("simulate", "--hosts", in("H.csv"), "--containers", in("C.csv"), "-o", "json")
	if r.Code != 4 || !strings.Contains(r.Stdout, `"unplaced": 1`) {
		t.Errorf("%+v", r)
	}
}

// Invalid input is named in the error, exits with the usage code, and writes no file.
func TestSimulateRefuses(t *testing.T) {
	const head = "name,cpu_milli,memory_mib"
	for name, c := range map[string]struct {
		hosts, containers, placement string
		args                         []string
		want                         string
	}{
		"column":    {hostsCSV, head + ",colour\n", "", nil, "C.csv:1: column 4"},
		"twice":     {head + "\nh,1,1\nh,1,1\n", containersCSV, "", nil, "H.csv:3: column name"},
		"negative":  {hostsCSV, head + "\na,-1,1\n", "", nil, "C.csv:2: column cpu_milli"},
		"overflow":  {hostsCSV, head + "\na,1,99999999999999999999\n", "", nil, "C.csv:2: column memory_mib"},
		"too early": {hostsCSV, head + ",arrive_s,depart_s\na,1,1,9,8\n", "", nil, "C.csv:2: column depart_s"},
		"host":      {hostsCSV, head + ",host\na,1,1,h9\n", "", nil, "C.csv:2: column host"},
		"no capacity": {
			hostsCSV, head + "\na,3000,1\nb,3000,1\n", "container,host\na,h1\nb,h1\n",
			[]string{"--plan", "consolidate"},
			"P.csv:3: column host",
		},
		"container": {
			hostsCSV, head + "\na,3000,1\n", "container,host\nx,h1\n",
			[]string{"--plan", "consolidate"},
			"P.csv:2: column container",
		},
		"plan":      {hostsCSV, containersCSV, "", []string{"--plan", "dance"}, "dance"},
		"policy":    {hostsCSV, containersCSV, "", []string{"--policy", "dance"}, "dance"},
		"max-moves": {hostsCSV, containersCSV, "", []string{"--plan", "replay", "--max-moves", "-1"}, "max-moves"},
		"per arrival": {
			hostsCSV, containersCSV, "", []string{"--plan", "replay", "--moves-per-arrival", "-1"}, "moves-per-arrival",
		},
	} {
		in := writeFiles(t, map[string]string{"H.csv": c.hosts, "C.csv": c.containers, "P.csv": c.placement})
		args := []string{"simulate", "--hosts", in("H.csv"), "--containers", in("C.csv"), "--moves", in("M.csv")}
		if c.placement != "" {
			args = append(args, "--placement", in("P.csv"))
		}
		r := newAgent(t, nil).Run(append(args, c.args...)...)
		if r.Code != 2 || !strings.Contains(r.Stderr, c.want) || r.Stdout != "" {
			t.Errorf("%s: %+v, want %q", name, r, c.want)
		}
		if _, err := os.Stat(in("M.csv")); !os.IsNotExist(err) {
			t.Errorf("%s: moves were written: %v", name, err)
		}
	}
}

func TestSimulateWithUsage(t *testing.T) {
	f := newAgent(t, nil)
	usage := "time_s,container,cpu_milli,memory_mib\n"
	for at := 0; at <= 3600; at += 300 {
		usage += fmt.Sprintf("%d,a,100,500\n%[1]d,b,100,500\n", at)
	}
	in := writeFiles(t, map[string]string{
		"H.csv": hostsCSV, "C.csv": "name,cpu_milli,memory_mib\na,4000,8192\nb,4000,8192\n", "U.csv": usage,
	})
	args := []string{"simulate", "--hosts", in("H.csv"), "--containers", in("C.csv"), "--usage", in("U.csv")}
	if r := f.Run(args...); r.Code == 0 || !strings.Contains(r.Stderr, "--usage needs --plan replay") {
		t.Errorf("without a replay: %+v", r)
	}
	r := f.Run(append(args, "--plan", "replay", "--moves", in("M.csv"), "-o", "json")...)
	if r.Code != 0 || !strings.Contains(r.Stdout, `"mean_hosts"`) {
		t.Fatalf("%+v", r)
	}
	moves, err := os.ReadFile(in("M.csv"))
	if !regexp.MustCompile(`^step,container,from,to,time_s\n1,[ab],h[12],h[12],600\n$`).Match(moves) {
		t.Errorf("the moves are %q: %v", moves, err)
	}
}
