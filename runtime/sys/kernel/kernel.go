// Package kernel identifies the current boot of the kernel, and reads the clock that began with it.
//
// The one rule for callers: compare two values of BootTime only if they were read on one host with the same BootID.
package kernel

import (
	"os"
	"strings"
	"sync/atomic"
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

// BootID returns the boot ID of the running kernel, or "" if it cannot be read.
func BootID() string {
	if known := bootID.Load(); known != nil {
		return *known
	}
	id, err := ReadBootID()
	if err == nil {
		bootID.Store(&id)
	}
	return id
}

var bootID atomic.Pointer[string]

// ReadBootID is BootID for callers that cannot continue without the ID.
func ReadBootID() (string, error) {
	b, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	return strings.TrimSpace(string(b)), err
}
