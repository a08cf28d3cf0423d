package main

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
)

// outcome is what became of one step. The zero value means that the step did not run.
type outcome int

const (
	notRun outcome = iota
	passed
	refused // as program.yaml expects, and the program continued
	failed
	unavailable // the set-up could not get the program
)

// result is what a program's row of the table shows.
type result struct {
	program  program
	version  string
	outcomes map[step]outcome
	downtime time.Duration // the median of its live migrations; 0: not measured
	wake     time.Duration // from the first packet to the first answer; 0: not measured
	relaxed  []string      // the sandbox options that vzcluster has turned off in the program's units, sorted
}

func (r result) failed() bool {
	return slices.Contains(slices.Collect(maps.Values(r.outcomes)), failed)
}

// summary says which steps did not pass, and why.
func (r result) summary() string {
	for s, o := range r.outcomes {
		if o == failed {
			return fmt.Sprintf("**Fails** in the %s", s)
		}
	}
	if r.outcomes[setupStep] != passed {
		return "Not run"
	}
	var refusals, omissions []string
	if len(r.relaxed) > 0 {
		omissions = append(omissions, "runs without `"+strings.Join(r.relaxed, "` and `")+"`")
	}
	for _, s := range operations {
		switch r.outcomes[s] {
		case refused:
			refusals = append(refusals, fmt.Sprintf("%s **refused**: %s", s, r.program.Refused[s]))
		case notRun:
			omissions = append(omissions, fmt.Sprintf("%s not run", s))
		}
	}
	if len(refusals) == 0 {
		return strings.Join(append([]string{"Passes"}, omissions...), "; ")
	}
	return strings.Join(slices.Concat(refusals, omissions), "; ")
}

func (r result) row() string {
	// Debian appends to the version of a program whose source it has changed.
	version, _, _ := strings.Cut(strings.ReplaceAll(r.version, "~", "+"), "+")
	cells := []string{r.program.Title, cmp.Or(version, "-"), r.summary(), seconds(r.downtime), seconds(r.wake)}
	return "| " + strings.Join(cells, " | ") + " |"
}

func seconds(d time.Duration) string {
	if d == 0 {
		return "-"
	}
	return fmt.Sprintf("%.1f s", d.Seconds())
}

// The headings of the page's sections that have a table.
const (
	sharedKernelSection = "## Results"
	machinesSection     = "## Results between virtual machines"
)

const tableHead = "| Program | Version | Result | Downtime | Time to wake |\n|---|---|---|--:|--:|\n"

func updatePage(path, section string, results []result) error {
	page, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	updated, err := mergeRows(string(page), section, results)
	if err != nil {
		return fmt.Errorf("failed to update %s: %w", path, err)
	}
	return atomicfile.WriteFile(path, []byte(updated), 0o644)
}

// mergeRows puts results into the first table after a heading. It keeps the rows of other programs, and of programs
// that did not run, so that runs of single programs add up.
func mergeRows(page, heading string, results []result) (string, error) {
	before, section, foundHeading := strings.Cut(page, "\n"+heading+"\n")
	introduction, rest, foundTable := strings.Cut(section, tableHead)
	if !foundHeading || !foundTable {
		return "", fmt.Errorf("it needs the heading %q, and after it a table that begins with %q", heading, tableHead)
	}
	rows := map[string]string{} // by the title in lower case
	for strings.HasPrefix(rest, "| ") {
		var row string
		row, rest, _ = strings.Cut(rest, "\n")
		title, _, _ := strings.Cut(row[len("| "):], " |")
		rows[strings.ToLower(title)] = row
	}
	for _, r := range results {
		if ran := r.outcomes[setupStep] == passed || r.failed(); ran {
			rows[strings.ToLower(r.program.Title)] = r.row()
		}
	}
	var table strings.Builder
	for _, title := range slices.Sorted(maps.Keys(rows)) {
		table.WriteString(rows[title] + "\n")
	}
	return before + "\n" + heading + "\n" + introduction + tableHead + table.String() + rest, nil
}
