package proc

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"testing"

	"golang.org/x/sys/unix"
)

func TestFields(t *testing.T) {
	f := Fields("Name:\ta b\nTracerPid:\t0\nPid:\t70\nNSpid:\t70\t3\nflags:\t0102\nRssAnon:\t 12 kB\nlock:\t1: " +
		"x\nlock:\t2: y\n")
	got := fmt.Sprint(f.Text("Name"), "|", f.Int("Pid"), f.InnerPID(), f.Flags(), f.Int("RssAnon"), f.Int("none"),
		f.All("lock"))
	if want := "a b|70 3 66 12 -1 [[1: x] [2: y]]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestAProcessThatHasExitedReadsAsEmpty(t *testing.T) {
	for pid, exists := range map[int]bool{os.Getpid(): true, 1 << 30: false} {
		mounts, _ := Mounts(pid)
		for i, found := range []bool{Status(pid) != "", Name(pid) != "", Link(pid, "exe") != "", len(mounts) > 0} {
			if found != exists {
				t.Errorf("process %d, file %d: found %v", pid, i, found)
			}
		}
	}
}

func TestThreads(t *testing.T) {
	if tids, err := Threads(os.Getpid()); err != nil || !slices.Contains(tids, os.Getpid()) {
		t.Errorf("got %v, %v", tids, err)
	}
	if _, err := Threads(1 << 30); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a missing process: %v", err)
	}
}

func TestAZombieChild(t *testing.T) {
	cmd := exec.Command("sh", "-c", "exit 3")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = cmd.Wait() }()
	pid := cmd.Process.Pid
	if err := unix.Waitid(unix.P_PID, pid, new(unix.Siginfo), unix.WEXITED|unix.WNOWAIT, nil); err != nil {
		t.Fatal(err)
	}

	if children := OwnChildren(); !slices.Contains(children, pid) {
		t.Errorf("%d is not among the children %v", pid, children)
	}
	if stat, err := ReadStat(pid); err != nil || stat.State != "Z" || !stat.Exiting {
		t.Errorf("got %+v, %v", stat, err)
	}
}

func TestMeminfo(t *testing.T) {
	if total, err := Meminfo("MemTotal"); err != nil || total < 64<<20 {
		t.Errorf("got %d bytes, %v", total, err)
	}
	if _, err := Meminfo("Mem"); err == nil {
		t.Error("a missing key is no error")
	}
}
