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

// RequireDevices records the device numbers on which processes rely, in VolumeDatabases and RequiredMinors.
func RequireDevices(images string, processes []runtime.Process, mounts []runtime.DirMount, allFiles bool) error {
	if databases := runtime.VolumeDatabases(processes, mounts); len(databases) > 0 {
		if err := VolumeDatabases.Write(images, databases); err != nil {
			return err
		}
	}
	minors := NeededMinors(processes, allFiles)
	if len(minors) == 0 {
		return nil
	}
	return RequiredMinors.Write(images, minors)
}
