package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func results() []result {
	return []result{
		compare("boot", []float64{130, 150, 140}, []float64{100, 100, 300}),
		compare("echo", []float64{5}, []float64{4}),
		absolute("memory", "MiB", 30),
	}
}

func TestSave(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "out", "bench")
	if err := save(dir, "boot", results()); err != nil {
		t.Fatal(err)
	}
	b, err := os.ReadFile(filepath.Join(dir, "boot.json"))
	if err != nil {
		t.Fatal(err)
	}
	var got []map[string]any
	if err := json.Unmarshal(b, &got); err != nil {
		t.Fatal(err)
	}
	want := []map[string]any{
		{
			"case": "boot", "unit": "ms", "ours": 140.0, "ours_p99": 150.0, "baseline": 100.0, "baseline_p99": 300.0,
			"ratio": 1.4, "runs": 3.0,
		},
		{
			"case": "echo", "unit": "ms", "ours": 5.0, "ours_p99": 5.0, "baseline": 4.0, "baseline_p99": 4.0,
			"ratio": 1.25, "runs": 1.0,
		},
		{
			"case": "memory", "unit": "MiB", "ours": 30.0, "ours_p99": 30.0, "baseline": nil, "baseline_p99": nil,
			"ratio": nil, "runs": 1.0,
		},
	}
	if d := cmp.Diff(want, got); d != "" {
		t.Error(d)
	}
}

func TestTable(t *testing.T) {
	var b strings.Builder
	if err := writeTable(&b, results()); err != nil {
		t.Fatal(err)
	}
	want := `CASE    UNIT  OURS  P99   BASELINE  P99   RATIO  RUNS
boot    ms    140   150   100       300   1.40   3
echo    ms    5.00  5.00  4.00      4.00  1.25   1
memory  MiB   30.0  30.0  -         -     -      1
`
	if d := cmp.Diff(want, b.String()); d != "" {
		t.Error(d)
	}
}

func TestChoose(t *testing.T) {
	chosen := func(o options) (list []string) {
		cs, err := choose(o)
		if err != nil {
			t.Fatal(err)
		}
		for _, c := range cs {
			list = append(list, c.name)
		}
		return list
	}
	n := 0
	for _, set := range sets() {
		n += len(chosen(options{set: set, traces: "traces"}))
	}
	if n != len(names()) {
		t.Errorf("the sets have %d cases together, not %d", n, len(names()))
	}
	if l := chosen(options{set: "all"}); len(l) != len(names())-2 {
		t.Error("all without the two that need traces:", l)
	}
	if _, err := choose(options{set: "any"}); err == nil {
		t.Error("an unknown set was accepted")
	}
	if l := chosen(options{set: "migrate", cases: "idle, systemd-boot"}); strings.Join(l, " ") != "systemd-boot idle" {
		t.Error("wrong cases for -case:", l)
	}
	if _, err := choose(options{set: "general", cases: "lab-down"}); err == nil ||
		!strings.Contains(err.Error(), "systemd-boot") {
		t.Error("an unknown case:", err)
	}
	if cs, _ := choose(options{set: "general", runs: 2}); cs[0].runs != 2 {
		t.Error("runs:", cs[0].runs)
	}
}
