package checkpoint

import (
	"os"

	"github.com/vzcluster/vzcluster/runtime"
)

// Unified reports whether the container's host uses only cgroup v2.
func Unified(ct runtime.Checkpoint) bool {
	_, err := os.Stat(ct.Hierarchy() + "/cgroup.controllers")
	return err == nil
}

// OwnID returns a user or group id of the host if it is in the range that begins at base, and base otherwise: a
// checkpoint must not create files for anybody else. Base 0 means that the container has no user namespace.
func OwnID(base, id uint32) int {
	inRange := id >= base && id-base < runtime.UIDs
	if base == 0 || inRange {
		return int(id)
	}
	return int(base)
}
