package engine

import (
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

func TestParseRunning(t *testing.T) {
	stat := proc.Stat{Name: "a) b\x1b", State: "S", CPUTicks: 200, Threads: 3}
	got := processInfo(stat, "Name:\ta\nVmRSS:\t    2048 kB\nNSpid:\t4711\t17\n")
	want := runtime.ProcessInfo{
		Inside: 17, State: "S", CPU: 2 * time.Second, Threads: 3, RAM: 2 << 20, Command: "[a) b?]",
	}
	if got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
