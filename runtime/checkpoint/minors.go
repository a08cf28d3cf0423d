package checkpoint

import (
	"slices"

	"github.com/vzcluster/vzcluster/runtime"
)

// NeededMinors returns the minor device numbers of the tmpfs file systems on which processes may rely. Files other than
// databases count only with allFiles, because hosts that share a kernel reserve no numbers for them.
func NeededMinors(processes []runtime.Process, allFiles bool) (minors []uint32) {
	for _, p := range processes {
		for _, d := range p.Databases {
			if d.TmpfsMinor != 0 {
				minors = append(minors, d.TmpfsMinor)
			}
		}
		for _, f := range p.TmpfsFiles {
			if allFiles && f.HasReservedDevice() {
				minors = append(minors, f.Minor)
			}
		}
	}
	slices.Sort(minors)
	return slices.Compact(minors)
}

// RequireMinors writes the NeededMinors, if any, to RequiredMinors.
func RequireMinors(images string, processes []runtime.Process, allFiles bool) error {
	minors := NeededMinors(processes, allFiles)
	if len(minors) == 0 {
		return nil
	}
	return RequiredMinors.Write(images, minors)
}
