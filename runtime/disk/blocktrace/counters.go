package blocktrace

import (
	"fmt"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// Sysfs returns the directory in which the kernel describes a block device.
func Sysfs(device uint64) string {
	return fmt.Sprintf("/sys/dev/block/%d:%d/", unix.Major(device), unix.Minor(device))
}

// EnableCounters switches on the I/O counters of a device (idempotent).
func EnableCounters(device uint64) error {
	setting := Sysfs(device) + "queue/iostats"
	if on, err := os.ReadFile(setting); err == nil && strings.TrimSpace(string(on)) == "1" {
		return nil
	}
	if err := os.WriteFile(setting, []byte("1"), 0); err != nil {
		return fmt.Errorf("failed to switch on the I/O counters of a block device: %w", err)
	}
	return nil
}

// Counters returns the sectors that were written to a device, and the number of its writes in flight. It reads the
// latter first, so a write that has begun is in at least one of them. See the kernel's Documentation/block/stat.rst.
func Counters(device uint64) (written, inFlight int64, err error) {
	if inFlight, err = field(Sysfs(device)+"inflight", 1); err != nil {
		return 0, 0, err
	}
	written, err = field(Sysfs(device)+"stat", 6)
	return written, inFlight, err
}

func field(file string, index int) (int64, error) {
	b, err := os.ReadFile(file)
	if err != nil {
		return 0, fmt.Errorf("failed to read the I/O counters of a block device: %w", err)
	}
	fields := strings.Fields(string(b))
	if len(fields) <= index {
		return 0, fmt.Errorf("%s has only %d fields", file, len(fields))
	}
	return strconv.ParseInt(fields[index], 10, 64)
}
