package taskinfo

import (
	"fmt"
	"time"

	"golang.org/x/sys/unix"
)

// LateTimer is a periodic POSIX timer that has expired again while its signal was pending. The process learns the
// number of such overruns when it accepts the signal.
type LateTimer struct {
	ID       int32         `json:"id"`
	Clock    int32         `json:"clock"`
	Interval time.Duration `json:"interval"`
	Since    time.Duration `json:"since"` // the expiry that sent the signal
}

// LateTimers returns those of a process. It leaves out timers that measure CPU time.
func (r *Reader) LateTimers(pid int) (late []LateTimer, err error) {
	v := r.View()
	var timers []uint64
	if signal := v.followUnlessNull(r.tasks.find(v, pid), "task_struct.signal"); signal != 0 {
		timers = v.entries(signal+v.Offset("signal_struct.posix_timers"), "k_itimer.list")
	}
	for _, address := range timers {
		timer := v.Load("k_itimer", address)
		t := LateTimer{
			ID: int32(timer.Get("k_itimer.it_id")), Clock: int32(timer.Get("k_itimer.it_clock")),
			Interval: time.Duration(timer.Get("k_itimer.it_interval")),
		}
		switch t.Clock {
		case unix.CLOCK_REALTIME, unix.CLOCK_MONOTONIC, unix.CLOCK_BOOTTIME, unix.CLOCK_TAI:
		default:
			continue
		}
		if t.Interval == 0 {
			continue
		}
		// The kernel moves the expiry forward only when the timer is read. It counts those steps from -1.
		hrtimer := address + v.Offset("k_itimer.it")
		now := v.Clock() + v.Follow(hrtimer, "hrtimer.base", "hrtimer_clock_base.offset")
		t.Since = time.Duration(now-v.Follow(hrtimer, "hrtimer.node.expires")) +
			time.Duration(timer.Get("k_itimer.it_overrun")+1)*t.Interval
		if t.Since >= t.Interval && v.Follow(hrtimer, "hrtimer.node.expires") != 0 {
			late = append(late, t)
		}
	}
	if v.Err != nil {
		return nil, fmt.Errorf("failed to read its timers: %w", v.Err)
	}
	return late, nil
}

// Continued reports whether SIGCONT has resumed a process, and its parent has not collected that with WCONTINUED.
func (r *Reader) Continued(pid int) bool {
	return r.signalFlags(pid)&r.bits.continued != 0
}

func (r *Reader) signalFlags(pid int) uint64 {
	v := r.View()
	return v.followUnlessNull(r.tasks.find(v, pid), "task_struct.signal", "signal_struct.flags")
}
