package runtime

import (
	"time"

	"golang.org/x/sys/unix"
)

// BootTime returns the time since the kernel booted. Unlike Go's monotonic clock, it is the same for successive agents
// and advances while the machine is suspended.
func BootTime() time.Duration {
	var now unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_BOOTTIME, &now) // it fails only for an unknown clock
	return time.Duration(now.Nano())
}
