package proc

import (
	"fmt"
	"os"
	"testing"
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
