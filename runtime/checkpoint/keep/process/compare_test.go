package process

import (
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

func TestCompareNamesWhatHasChanged(t *testing.T) {
	pid := os.Getpid()
	c := Container{PIDs: []int{pid}}
	status := proc.Status(pid)
	threads := []thread{{TID: status.InnerPID(), Status: c.describe(status)}}
	saved := Saved{&state{Processes: []process{{PID: status.InnerPID(), Threads: threads}}}}
	if err := saved.Compare(c); err != nil {
		t.Error(err)
	}
	defer unix.Umask(unix.Umask(0o123))
	if err := saved.Compare(c); err == nil || !strings.Contains(err.Error(), `Umask was`) {
		t.Errorf("got %v", err)
	}
}

func TestDescriptionIsTheSameForEachRangeOfIDs(t *testing.T) {
	a := Container{UIDBase: 100000}.describe("Uid:\t100007\t100008\nGroups:\t5 100001\n")
	b := Container{UIDBase: 200000}.describe("Uid:\t200007\t200008\nGroups:\t200001\n")
	if a != b || a.Text("Uid") != "[7 8]" {
		t.Errorf("got %q and %q", a, b)
	}
}

func TestTrapThatWasResetDuringTheDumpIsNoDifference(t *testing.T) {
	if err := compareFields("SigIgn: 06\n", "SigIgn: 16\n"); err != nil {
		t.Error(err)
	}
	if compareFields("SigIgn: 16\n", "SigIgn: 06\n") == nil {
		t.Error("a restore may lose an ignored SIGTRAP")
	}
	if compareFields("SigIgn: 06\n", "SigIgn: 17\n") == nil {
		t.Error("a restore may ignore another signal")
	}
}
