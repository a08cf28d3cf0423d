// Package cpu determines the CPU class of this host from what programs use: the CPUID and XGETBV instructions, and the
// auxiliary vector. It does not read /proc/cpuinfo, whose flags depend on the kernel's version and command line. It
// leaves out mitigations, performance hints, and features that only the kernel can use.
//
// The one rule for callers: checkpoints record the class, so a change of its definition makes their memory unusable.
package cpu

import (
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// Class returns the CPU class of this host, with the given tag.
func Class(tag string) (runtime.CPUClass, error) {
	vector, err := unix.Auxv()
	if err != nil {
		return runtime.CPUClass{}, fmt.Errorf("failed to read the CPU features from the auxiliary vector: %w", err)
	}
	aux := auxv{}
	for _, entry := range vector {
		aux[entry[0]] = uint64(entry[1])
	}
	c := detect(aux)
	c.Tag = tag
	return c, nil
}

// auxv is the auxiliary vector, by the type of its entries.
type auxv map[uintptr]uint64

// Types of entries; see getauxval(3).
const (
	atPageSize = 6
	atHWCap    = 16
	atHWCap2   = 26
	atHWCap3   = 29
	atHWCap4   = 30
)
