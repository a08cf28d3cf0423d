package preflight

import (
	"fmt"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

// Warnings names what can migrate, but may depend on something that a restore changes. It names only the first of a
// program's workers.
func Warnings(scan runtime.Scan) (warnings []string) {
	for _, point := range scan.Renumbered[:min(len(scan.Renumbered), cluster.MaxBlockers)] {
		point = shortenText(point)
		warnings = append(warnings, "the newer files in "+point+" get other inode numbers, because theirs are too high")
	}
	var seen [][2]string
	for _, p := range scan.Processes {
		program := [2]string{p.Name, p.Unit}
		found := dependencies(p)
		if len(found) == 0 || slices.Contains(seen, program) {
			continue
		}
		seen = append(seen, program)

		const remedy = "check or restart it afterwards, or migrate the container with --offline"
		for _, what := range found {
			warnings = append(warnings, "process "+blockerOf(p, "it uses "+shortenText(what), remedy).String())
		}
		if len(warnings) >= cluster.MaxBlockers {
			return warnings[:cluster.MaxBlockers]
		}
	}
	return warnings
}

// dependencies describes the things that a process uses and that a restore affects.
func dependencies(p runtime.Process) (found []string) {
	if p.StartTimeLibrary != "" {
		found = append(found, p.StartTimeLibrary+", which recognizes processes by start times that a migration changes")
	}
	if p.SharedUDPPort != 0 {
		found = append(found, fmt.Sprintf("several sockets on UDP port %d (SO_REUSEPORT), and a migration assigns "+
			"its clients to other ones, which ends sessions such as those of QUIC and TURN", p.SharedUDPPort))
	}
	for _, f := range p.TmpfsFiles {
		if !f.HasReservedDevice() {
			found = append(found, f.Path+", whose device and inode numbers a migration may change")
		}
	}
	return found
}
