package main

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"text/tabwriter"

	"github.com/vzcluster/vzcluster/cluster"
)

// result is one line of a report. Lower values are always better.
type result struct {
	Case     string   `json:"case"`
	Unit     string   `json:"unit"`
	Ours     float64  `json:"ours"` // median
	OursP99  float64  `json:"ours_p99"`
	Baseline *float64 `json:"baseline"` // median; null if the case has no baseline
	// BaselineP99 is null when there is no baseline.
	BaselineP99 *float64 `json:"baseline_p99"`
	Ratio       *float64 `json:"ratio"` // of the medians
	Goal        *float64 `json:"goal"`  // upper bound for Ratio, or for Ours without one; null if informational
	Met         *bool    `json:"met"`
	Runs        int      `json:"runs"`
}

// compare reports ours against a baseline from the same run. The goal applies to the ratio of the medians, so there
// is none without a baseline.
func compare(name string, ours, baseline []float64, goal *float64) result {
	if len(baseline) == 0 {
		goal = nil
	}
	r := result{Case: name, Unit: "ms", Ours: median(ours), OursP99: percentile(ours, 99), Goal: goal, Runs: len(ours)}
	if f := median(baseline); len(baseline) > 0 && f > 0 {
		ratio := r.Ours / f
		p99 := percentile(baseline, 99)
		r.Baseline = &f
		r.BaselineP99 = &p99
		r.Ratio = &ratio
	}
	return r.checkGoal()
}

// withUnit returns r labeled with another unit.
func (r result) withUnit(unit string) result {
	r.Unit = unit
	return r
}

// absolute reports samples that have no baseline. The goal applies to the median.
func absolute(name, unit string, ours []float64, goal float64) result {
	return result{
		Case: name, Unit: unit, Ours: median(ours), OursP99: percentile(ours, 99), Goal: &goal, Runs: len(ours),
	}.checkGoal()
}

// withBaseline adds a baseline for information. The goal still applies to Ours.
func (r result) withBaseline(baseline []float64) result {
	if len(baseline) > 0 {
		r.Baseline = new(median(baseline))
	}
	return r
}

// checkGoal sets Met.
func (r result) checkGoal() result {
	if r.Goal == nil || r.Runs == 0 {
		return r
	}
	value := r.Ours
	if r.Ratio != nil {
		value = *r.Ratio
	}
	met := value <= *r.Goal
	r.Met = &met
	return r
}

// writeTable prints results as a table.
func writeTable(w io.Writer, rs []result) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "CASE\tUNIT\tOURS\tP99\tBASELINE\tP99\tRATIO\tGOAL\tMET\tRUNS")
	for _, r := range rs {
		goal := "-"
		met := "-"
		if r.Goal != nil {
			goal = "<= " + strconv.FormatFloat(*r.Goal, 'f', -1, 64)
			if r.Ratio != nil {
				goal += "x"
			}
		}
		if r.Met != nil {
			met = map[bool]string{true: "yes", false: "NO"}[*r.Met]
		}
		fmt.Fprintf(t, "%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%d\n", r.Case, r.Unit,
			formatNumber(&r.Ours), formatNumber(&r.OursP99), formatNumber(r.Baseline), formatNumber(r.BaselineP99),
			formatNumber(r.Ratio), goal, met, r.Runs)
	}
	return t.Flush()
}

// formatNumber formats a number with about three significant digits.
func formatNumber(f *float64) string {
	switch {
	case f == nil:
		return "-"
	case *f >= 100:
		return strconv.FormatFloat(*f, 'f', 0, 64)
	case *f >= 10:
		return strconv.FormatFloat(*f, 'f', 1, 64)
	}
	return strconv.FormatFloat(*f, 'f', 2, 64)
}

// phaseSummary holds the median times of a container's migrations.
type phaseSummary struct {
	Container  string          `json:"container"`
	Migrations int             `json:"migrations"`
	Downtime   float64         `json:"downtime_ms"`
	Phases     []cluster.Phase `json:"phases"`
}

// summarizePhases computes the median of each phase. Phases keep the order of their first appearance.
func summarizePhases(container string, moves []*cluster.MoveResult) phaseSummary {
	a := phaseSummary{Container: container, Migrations: len(moves)}
	var downtimes []float64
	times := map[string][]float64{}
	for _, m := range moves {
		downtimes = append(downtimes, m.DowntimeMS)
		for _, p := range m.WithoutSteps().Phases {
			if times[p.Name] == nil {
				a.Phases = append(a.Phases, cluster.Phase{Name: p.Name})
			}
			times[p.Name] = append(times[p.Name], p.MS)
		}
	}
	a.Downtime = median(downtimes)
	for i, p := range a.Phases {
		a.Phases[i].MS = median(times[p.Name])
	}
	return a
}

// writePhases prints phase summaries as a table.
func writePhases(w io.Writer, summaries []phaseSummary) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, a := range summaries {
		fmt.Fprintf(t, "%s, %d migrations\tMS\ndowntime\t%s\n", a.Container, a.Migrations, formatNumber(&a.Downtime))
		for _, p := range a.Phases {
			fmt.Fprintf(t, "  %s\t%s\n", p.Name, formatNumber(&p.MS))
		}
	}
	return t.Flush()
}

// save writes results to DIR/NAME.json.
func save(dir, name string, rs any) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return fmt.Errorf("failed to create the results directory: %w", err)
	}
	b, err := json.MarshalIndent(rs, "", "  ")
	if err != nil {
		return fmt.Errorf("failed to encode the results of %s: %w", name, err)
	}
	if err := os.WriteFile(filepath.Join(dir, name+".json"), append(b, '\n'), 0o644); err != nil {
		return fmt.Errorf("failed to write the results of %s: %w", name, err)
	}
	return nil
}
