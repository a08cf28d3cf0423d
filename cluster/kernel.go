package cluster

import (
	"strings"
)

// KernelFeatures names features that only newer kernels have, separated by commas: "MAP_DROPPABLE,mseal". Processes
// that use one cannot continue on a host that lacks it.
type KernelFeatures string

// NewKernelFeatures returns the features with the given names.
func NewKernelFeatures(names []string) KernelFeatures {
	return KernelFeatures(strings.Join(names, ","))
}

// Overlaps reports whether f and other have a feature in common.
func (f KernelFeatures) Overlaps(other KernelFeatures) bool {
	if f == "" || other == "" {
		return false
	}
	for name := range strings.SplitSeq(string(f), ",") {
		for otherName := range strings.SplitSeq(string(other), ",") {
			if name == otherName {
				return true
			}
		}
	}
	return false
}
