package vm

import (
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab/vm"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// clocks is the output of testdata/clocks.
type clocks struct {
	Start    float64            `json:"start"`
	Now      float64            `json:"now"`
	Back     map[string]float64 `json:"back"`
	Forward  map[string]float64 `json:"forward"`
	Ticks    uint64             `json:"ticks"`
	Fired    map[string]int     `json:"fired"`
	FiredAt  map[string]float64 `json:"fired_at"`
	BootDiff float64            `json:"boot_diff"`
}

func (k *kit) clocks(c api.Container) (v clocks, err error) {
	conn, err := k.lab.Dial(k.t.Context(), address(c)+":9000")
	if err != nil {
		return v, err
	}
	defer conn.Close()
	return v, json.NewDecoder(conn).Decode(&v)
}

// The kernels booted at different times, and one wall clock is 20 minutes ahead. A program that measures time must not
// notice. Each timer must fire once, at the right time of its own clock.
func TestClocksDoNotJump(t *testing.T) {
	testenv.NeedLong(t)
	k := sharedLab(t)
	const wait = 120 // longer than the migrations below, or the timers prove nothing
	c := k.run("clocks", "busybox")
	k.installProgram("clocks", shared.clocks, ":9000 "+strconv.Itoa(wait))
	var before clocks
	k.waitFor("it answers", func() (err error) {
		before, err = k.clocks(c)
		return err
	})
	for range 2 {
		downtime := k.migrate("clocks").DowntimeMS / 1000
		now, err := k.clocks(c)
		if err != nil {
			t.Fatal(err)
		}
		for _, clock := range []string{"monotonic", "boottime"} {
			if now.Back[clock] > 0 {
				t.Errorf("after the migration %s has gone back by %.3f s", clock, now.Back[clock])
			}
			// The downtime may count, but the other kernel's uptime must not. The margin is for the emulator.
			if step := now.Forward[clock]; step > downtime+15 {
				t.Errorf("after a downtime of %.1f s %s has made a step of %.1f s", downtime, clock, step)
			}
		}
		if d := now.BootDiff - before.BootDiff; d < -1 || d > 1 {
			t.Errorf("boottime was %.3f s ahead of monotonic and is %.3f s", before.BootDiff, now.BootDiff)
		}
	}
	var after clocks
	k.waitFor("the timers have fired", func() (err error) {
		if after, err = k.clocks(c); err == nil && (len(after.Fired) < 3 || after.Now-after.Start < wait+10) {
			err = fmt.Errorf("after %.0f s: %v", after.Now-after.Start, after.Fired)
		}
		return err
	})
	for name, n := range after.Fired {
		if at := after.FiredAt[name] - after.Start; n != 1 || at < wait-1 {
			t.Errorf("%s has fired %d times, the last time after %.1f s of %d", name, n, at, wait)
		}
	}
	if elapsed := after.Now - after.Start; float64(after.Ticks) > elapsed+1 || float64(after.Ticks) < elapsed/2 {
		t.Errorf("in %.0f s a timer of one second has expired %d times", elapsed, after.Ticks)
	}
}

func TestSystemdTimersFireOnce(t *testing.T) {
	testenv.NeedLong(t)
	k := sharedLab(t)
	k.run("timers", debian, "--ram", "256M")
	k.waitForSystemd("timers")
	uptime := func() float64 {
		s, _, _ := strings.Cut(k.inside("timers", "cat /proc/uptime"), " ")
		up, err := strconv.ParseFloat(s, 64)
		if err != nil {
			t.Fatal(err)
		}
		return up
	}
	// Two timers expire during the migrations or soon after. The third must not fire.
	for _, s := range []string{"20", "90", "3000"} {
		k.inside("timers", "systemd-run --quiet --on-active="+s+" --timer-property=AccuracySec=100ms sh -c 'echo "+s+
			" >> /root/fired'")
	}
	begun := uptime()
	for range 2 {
		was := uptime()
		k.migrate("timers")
		if now := uptime(); now < was {
			t.Errorf("its uptime was %.1f s and is %.1f s", was, now)
		}
	}
	k.waitFor("the timers fire", func() error {
		if got := k.inside("timers", "cat /root/fired 2>/dev/null || true"); len(strings.Fields(got)) < 2 ||
			uptime()-begun < 100 {
			return fmt.Errorf("after %.0f s: %q", uptime()-begun, got)
		}
		return nil
	})
	if got := k.inside("timers", "cat /root/fired"); got != "20\n90" {
		t.Errorf("these have fired: %q", got)
	}
}

// TestWrongClockIsCorrected sets the clock of the leader's kernel, which the tests on fake kernels cannot do.
func TestWrongClockIsCorrected(t *testing.T) {
	runAlone(t)
	k := ownLab(t, vm.Options{Hosts: 2, Binary: shared.vzcluster, Memory: 768 << 20, NoProfiles: true})
	k.run("web", "busybox", "--host", "host2", "--expires", "48h")
	k.inside("web", "echo kept >/dev/shm/note")
	waitForWarning := func(want bool) {
		k.waitFor(fmt.Sprint("the status names a clock: ", want), func() error {
			if status, _ := k.try(nil, "status"); status == "" || strings.Contains(status, "clock") != want {
				return errors.New(status)
			}
			return nil
		})
	}
	for _, jump := range []string{"+1 year", "-1 year"} {
		k.on("host1", "date -s '"+jump+"'")
		waitForWarning(true)
		time.Sleep(5 * time.Second) // nothing may happen; the leader looks for expired containers once a second
		k.on("host1", fmt.Sprint("date -s @", time.Now().Unix()))
		waitForWarning(false)
		k.waitForCluster()
		if note := k.inside("web", "cat /dev/shm/note"); note != "kept" {
			t.Errorf("after a jump of %s, the container has %q", jump, note)
		}
	}
	k.migrate("web")
}
