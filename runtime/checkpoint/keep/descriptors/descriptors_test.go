package descriptors

import (
	"fmt"
	"math"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/checkpoint"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// An expired periodic timer is rearmed, and only wall-clock timers are recorded.
func TestTimersAreRecorded(t *testing.T) {
	const absolute = unix.TFD_TIMER_ABSTIME
	make := func(clock, flags int, in time.Duration, every time.Duration) int {
		fd, err := unix.TimerfdCreate(clock, unix.TFD_CLOEXEC)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { unix.Close(fd) })
		at := unix.NsecToTimespec(int64(in))
		if flags&absolute != 0 {
			at = unix.NsecToTimespec(time.Now().Add(in).UnixNano())
		}
		if err := unix.TimerfdSettime(fd, flags,
			&unix.ItimerSpec{Value: at, Interval: unix.NsecToTimespec(int64(every))}, nil); err != nil {
			t.Fatal(err)
		}
		return fd
	}
	fired := make(unix.CLOCK_MONOTONIC, 0, 1, time.Hour)
	hour := make(unix.CLOCK_REALTIME, absolute, time.Hour, 0)
	minute := make(unix.CLOCK_REALTIME, 0, time.Minute, 0)
	p := []unix.PollFd{{Fd: int32(fired), Events: unix.POLLIN}}
	if n, err := unix.Poll(p, 5000); n != 1 || err != nil {
		t.Fatalf("the timer did not fire: %v", err)
	}
	images := t.TempDir()
	if err := Save([]int{os.Getpid()}, images); err != nil {
		t.Fatal(err)
	}
	b, err := os.ReadFile(fdStateImage.Path(images))
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(string(b), fmt.Sprintf(`"FD":%d,`, hour)) || strings.Count(string(b), `"FD":`) != 1 {
		t.Errorf("recorded: %s", b)
	}
	file := fmt.Sprintf("/proc/self/fdinfo/%d", fired)
	if info, _ := os.ReadFile(file); proc.Fields(info).Int("ticks") != 1 ||
		strings.Contains(string(info), "it_value: (0, 0)") {
		t.Errorf("the timer that fired is now %s", info)
	}
	// CRIU may restore it with too little or too much time left.
	due := time.Now().Add(time.Hour)
	if err := unix.TimerfdSettime(hour, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(time.Minute))},
		nil); err != nil {
		t.Fatal(err)
	}
	if err := Restore([]int{os.Getpid()}, images); err != nil {
		t.Fatal(err)
	}
	var got unix.ItimerSpec
	if err := unix.TimerfdGettime(hour, &got); err != nil {
		t.Fatal(err)
	}
	if off := time.Until(due) - time.Duration(got.Value.Nano()); off.Abs() > 10*time.Second ||
		proc.FDInfo(os.Getpid(), hour).Int("settime flags") != absolute {
		t.Errorf("it is off by %s", off)
	}
	if err := unix.TimerfdGettime(minute, &got); err != nil || got.Value.Nano() > int64(time.Minute) {
		t.Errorf("another timer was changed: %v, %v", got, err)
	}
}

// systemd sets such a timer to the end of time, and draws the random delays of its timers again when it expires.
func TestWatchOfTheClockExpiresOnlyAfterASuspend(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	own := proc.Name(os.Getpid())
	defer func() { must(os.WriteFile("/proc/self/comm", []byte(own), 0)) }()
	for _, c := range []struct {
		program            string
		suspended, expires bool
	}{{"other", false, false}, {"other", true, true}, {"systemd", true, false}} {
		must(os.WriteFile("/proc/self/comm", []byte(c.program), 0))
		fd, err := unix.TimerfdCreate(unix.CLOCK_REALTIME, unix.TFD_CLOEXEC)
		must(err)
		defer unix.Close(fd)
		never := unix.ItimerSpec{Value: unix.Timespec{Sec: math.MaxInt64}}
		must(unix.TimerfdSettime(fd, unix.TFD_TIMER_ABSTIME|unix.TFD_TIMER_CANCEL_ON_SET, &never, nil))
		images := t.TempDir()
		must(Save([]int{os.Getpid()}, images))
		if c.suspended {
			must(checkpoint.SuspendedAt.Write(images, time.Now()))
		}
		must(Restore([]int{os.Getpid()}, images))

		var left unix.ItimerSpec
		must(unix.TimerfdGettime(fd, &left))
		if expired := left.Value.Sec == 0; expired != c.expires {
			t.Errorf("%+v: %v is left", c, left.Value)
		}
	}
}
