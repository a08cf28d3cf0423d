// Package timers keeps the expiry of timerfds, which CRIU restores wrongly. Package descriptors finds the timers and
// stores what Refresh returns.
//
// The one rule for callers: call Refresh before CRIU dumps open files, FixImage before it restores, and Set afterwards.
package timers

import (
	"math"
	"os"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// CRIU restores a timerfd incorrectly in three cases. An expired periodic timer shows no remaining time and would never
// fire again. An expired absolute timer would fire again immediately. A pending absolute timer would fire up to a
// second early.
//
// The source therefore records the timers before the dump. The target corrects the image before the restore, and sets
// the absolute wall-clock timers again after it.

// Absolute is a timerfd that is set to a wall-clock time.
type Absolute struct {
	PID, FD    int // PID in the container's namespace
	Flags      int
	Due, Every int64 // nanoseconds; Due is Unix time
	Ticks      uint64
	// ExpiresAtResume makes the timer report a jump of the clock after a suspend, as on a machine.
	ExpiresAtResume bool `json:",omitempty"`
}

// Link is the target of the link to a timerfd in /proc.
const Link = "anon_inode:[timerfd]"

// Refresh reads a timerfd, which makes the kernel rearm it if it is periodic and has expired. It reports whether
// the timer is a pending absolute wall-clock timer. Process is a pidfd, and n is the descriptor in that process.
func Refresh(process, n int) (m Absolute, ok bool) {
	fd, err := unix.PidfdGetfd(process, n, 0)
	if err != nil {
		return m, false
	}
	defer unix.Close(fd)
	var info proc.Fields
	var t unix.ItimerSpec
	for range 10 { // retry if the timer fires or we are preempted between the reads
		before := time.Now().UnixNano()
		if unix.TimerfdGettime(fd, &t) != nil {
			return m, false
		}
		now := time.Now().UnixNano()
		info = proc.FDInfo(os.Getpid(), fd)
		m = Absolute{
			FD: n, Flags: info.Int("settime flags"), Due: now + min(t.Value.Nano(), math.MaxInt64-now),
			Every: t.Interval.Nano(),
			Ticks: uint64(info.Int("ticks")),
		}
		if late := time.Now().UnixNano(); late < m.Due && now-before < int64(time.Millisecond) {
			break
		}
	}
	return m, t.Value.Nano() > 0 && m.Flags&unix.TFD_TIMER_ABSTIME != 0 && isWallClock(info.Int("clockid"))
}

// WatchesClock reports whether the timer never expires, and exists only to learn of a jump of the clock.
func (m Absolute) WatchesClock() bool {
	const never = math.MaxInt64 / 2 // the year 2116
	return m.Flags&unix.TFD_TIMER_CANCEL_ON_SET != 0 && m.Due > never
}

// isWallClock reports whether a clock ID is a real-time clock.
func isWallClock(clock int) bool {
	return clock == unix.CLOCK_REALTIME || clock == unix.CLOCK_REALTIME_ALARM
}

// Set arms the restored timer through the pidfd process. It verifies the descriptor first, because m comes from
// another host.
func (m Absolute) Set(process int) {
	fd, err := unix.PidfdGetfd(process, m.FD, 0)
	if err != nil {
		return
	}
	defer unix.Close(fd)
	if proc.OwnLink(fd) != Link || !isWallClock(proc.FDInfo(os.Getpid(), fd).Int("clockid")) {
		return
	}
	if late := time.Now().UnixNano() - m.Due; late >= 0 && m.Every > 0 { // count the missed periods
		missed := late/m.Every + 1
		m.Due = m.Due + missed*m.Every
		m.Ticks = m.Ticks + uint64(missed)
	}
	t := unix.ItimerSpec{Value: unix.NsecToTimespec(max(m.Due, 1)), Interval: unix.NsecToTimespec(max(m.Every, 0))}
	if unix.TimerfdSettime(fd, m.Flags|unix.TFD_TIMER_ABSTIME, &t, nil) == nil && m.Ticks > 0 {
		const setTicks = 0x40085400 // TFD_IOC_SET_TICKS
		_, _, _ = unix.Syscall(unix.SYS_IOCTL, uintptr(fd), setTicks, uintptr(unsafe.Pointer(&m.Ticks)))
	}
}
