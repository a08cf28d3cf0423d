package checkpoint

import (
	"slices"

	"github.com/vzcluster/vzcluster/runtime"
)

// RequireMinors writes RequiredMinors if processes have databases open in a tmpfs.
func RequireMinors(images string, processes []runtime.Process) error {
	var minors []uint32
	for _, p := range processes {
		for _, d := range p.Databases {
			if d.TmpfsMinor != 0 && !slices.Contains(minors, d.TmpfsMinor) {
				minors = append(minors, d.TmpfsMinor)
			}
		}
	}
	if len(minors) == 0 {
		return nil
	}
	return RequiredMinors.Write(images, minors)
}
