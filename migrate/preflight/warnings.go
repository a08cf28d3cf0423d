package preflight

import (
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

// Warnings names the programs that can migrate, but are known to depend on something that a restore changes. It names
// only the first of a program's workers.
func Warnings(scan runtime.Scan) (warnings []string) {
	var seen [][2]string
	for _, p := range scan.Processes {
		program := [2]string{p.Name, p.Unit}
		if p.StartTimeLibrary == "" || slices.Contains(seen, program) {
			continue
		}
		seen = append(seen, program)

		what := "it uses " + p.StartTimeLibrary + ", which recognizes processes by start times that a migration changes"
		const remedy = "check or restart it afterwards, or migrate the container with --offline"
		warnings = append(warnings, "process "+blockerOf(p, what, remedy).String())
		if len(warnings) == cluster.MaxBlockers {
			break
		}
	}
	return warnings
}
