package scan

import (
	"slices"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// startTimeLibrary names a mapped library that identifies processes by their start time, or returns "". A
// restore changes that time, and no system call sets it.
func startTimeLibrary(maps []*proc.Mapping, hasChildren func() bool) string {
	switch {
	case hasMapped(maps, "/_psutil_linux."):
		return "Python's psutil"
	case hasMapped(maps, "/libjvm.so") && hasChildren():
		return "Java's ProcessHandle"
	}
	return ""
}

func (s *reader) hasChildren(parent int) bool {
	return slices.ContainsFunc(s.pids, func(pid int) bool {
		stat, _ := proc.ReadStat(pid) // it may have exited
		return stat.Parent == parent
	})
}
