package timers

import (
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/checkpoint"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/imagefile"
)

// CRIU continues CLOCK_BOOTTIME where the dump has stopped it. On a machine, that clock includes a suspend, and
// programs use it so that leases and tokens expire. A restore therefore advances it and its timers.

// originalClocksImage is to CRIU's image of the time namespace what originalFilesImage is to that of the files.
const originalClocksImage = "vz-timens.img"

// suspendedFor returns how long ago a container was suspended, and 0 for any other checkpoint.
func suspendedFor(images string) (time.Duration, error) {
	const longest = 50 * 365 * 24 * time.Hour // the kernel limits the offset of a time namespace
	since, err := checkpoint.SuspendedAt.Read(images)
	if err != nil || since.IsZero() {
		return 0, err
	}
	return min(max(time.Since(since), 0), longest), nil
}

// advanceBootTime edits the image of the time namespace, if there is one.
func advanceBootTime(images string, by time.Duration) error {
	const bootTime, seconds, nanoseconds = 2, 1, 2
	found, _ := filepath.Glob(filepath.Join(images, checkpoint.ClocksPattern)) // the pattern is valid
	if by == 0 || len(found) != 1 {
		return nil
	}
	return editImage(imagefile.Clocks, found[0], originalClocksImage, func(clocks imagefile.Message) imagefile.Message {
		return clocks.Within(bootTime, func(t imagefile.Message) imagefile.Message {
			return withDuration(t, seconds, nanoseconds, duration(t, seconds, nanoseconds)+by)
		})
	})
}

// advanceTimer changes a timerfd_entry of CLOCK_BOOTTIME as if a time had passed. It leaves the last expiry in that
// time to the kernel, which notifies the program.
func advanceTimer(t imagefile.Message, by time.Duration) imagefile.Message {
	clock := t.Varint(timerClock)
	left := duration(t, timerSeconds, timerNanoseconds)
	onBootTime := clock == unix.CLOCK_BOOTTIME || clock == unix.CLOCK_BOOTTIME_ALARM
	if !onBootTime || by == 0 || left <= 0 {
		return t
	}
	left -= by
	if every := duration(t, periodSeconds, periodNanoseconds); left < 0 && every > 0 {
		t = t.WithVarint(timerTicks, t.Varint(timerTicks)+uint64(-left/every))
	}
	return withDuration(t, timerSeconds, timerNanoseconds, max(left, 1))
}

// duration returns the time in two fields, or a negative value if a time.Duration cannot hold it.
func duration(m imagefile.Message, seconds, nanoseconds imagefile.Field) time.Duration {
	if m.Varint(seconds) >= 1<<33 {
		return -1
	}
	return time.Duration(m.Varint(seconds))*time.Second + time.Duration(m.Varint(nanoseconds))
}

func withDuration(m imagefile.Message, seconds, nanoseconds imagefile.Field, d time.Duration) imagefile.Message {
	return m.WithVarint(seconds, uint64(d/time.Second)).WithVarint(nanoseconds, uint64(d%time.Second))
}
