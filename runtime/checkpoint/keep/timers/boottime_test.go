package timers

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/checkpoint"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/imagefile"
)

func TestBootTimeIncludesASuspend(t *testing.T) {
	const monotonic, bootTime, day = 1, 2, 24 * time.Hour
	images := t.TempDir()
	filesWith(t, images, entry(unix.CLOCK_MONOTONIC, 0, 0, time.Hour, 0), entry(unix.CLOCK_BOOTTIME, 0, 0, 3*day, 0),
		entry(unix.CLOCK_BOOTTIME, 0, 0, time.Hour/2, time.Hour), entry(unix.CLOCK_BOOTTIME, 0, 0, 0, 0))
	file := filepath.Join(images, "timens-9.img")
	hour := withDuration(nil, 1, 2, time.Hour)
	yesterday := time.Now().Add(-day)
	clocks := append(imagefile.BytesField(monotonic, hour), imagefile.BytesField(bootTime, hour)...)
	err := errors.Join(imagefile.Clocks.Write(file, clocks), os.Chtimes(file, yesterday, yesterday),
		checkpoint.MarkSuspended(images))
	if err = errors.Join(err, FixImage(images), FixImage(images)); err != nil { // a restore may be tried twice
		t.Fatal(err)
	}

	if clocks, err = imagefile.Clocks.ReadOne(file); err != nil {
		t.Fatal(err)
	}
	for clock, want := range map[imagefile.Field]time.Duration{monotonic: time.Hour, bootTime: day + time.Hour} {
		if got := duration(clocks.Bytes(clock), 1, 2); got.Round(time.Hour) != want {
			t.Errorf("clock %d is at %s, want %s", clock, got, want)
		}
	}
	for i, want := range []struct {
		left  time.Duration
		ticks uint64
		armed bool
	}{{time.Hour, 0, true}, {2 * day, 0, true}, {0, 23, true}, {0, 0, false}} {
		got := timersOf(t, images)[i]
		left := time.Duration(got.GetVsec())*time.Second + time.Duration(got.GetVnsec())
		if left.Round(time.Hour) != want.left || got.GetTicks() != want.ticks || (left > 0) != want.armed {
			t.Errorf("timer %d is %v, want %+v", i, got, want)
		}
	}
}
