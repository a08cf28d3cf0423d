package main

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"text/tabwriter"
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
	Runs        int      `json:"runs"`
}

// compare reports ours against a baseline from the same run, in ms. The baseline may be empty.
func compare(name string, ours, baseline []float64) result {
	r := absolute(name, "ms", ours...)
	if f := median(baseline); len(baseline) > 0 && f > 0 {
		ratio := r.Ours / f
		p99 := percentile(baseline, 99)
		r.Baseline = &f
		r.BaselineP99 = &p99
		r.Ratio = &ratio
	}
	return r
}

// withUnit returns r labeled with another unit.
func (r result) withUnit(unit string) result {
	r.Unit = unit
	return r
}

// absolute reports samples that have no baseline.
func absolute(name, unit string, ours ...float64) result {
	return result{Case: name, Unit: unit, Ours: median(ours), OursP99: percentile(ours, 99), Runs: len(ours)}
}

// writeTable prints results as a table.
func writeTable(w io.Writer, rs []result) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "CASE\tUNIT\tOURS\tP99\tBASELINE\tP99\tRATIO\tRUNS")
	for _, r := range rs {
		fmt.Fprintf(t, "%s\t%s\t%s\t%s\t%s\t%s\t%s\t%d\n", r.Case, r.Unit,
			formatNumber(&r.Ours), formatNumber(&r.OursP99), formatNumber(r.Baseline), formatNumber(r.BaselineP99),
			formatNumber(r.Ratio), r.Runs)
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

// save writes results to DIR/NAME.json.
func save(dir, name string, rs []result) error {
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
