package scan

import (
	"os"
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/ptrace"
)

func TestOurOwnTracerIsNoDebugger(t *testing.T) {
	err := ptrace.WithChild(func(_ *ptrace.Thread, pid int) error {
		outside, inside := runtime.Process{PID: pid}, runtime.Process{PID: pid}
		(&reader{pids: []int{pid}}).findTracer(&outside)
		(&reader{pids: []int{pid, os.Getpid()}}).findTracer(&inside)
		if !outside.Held || outside.Traced || inside.Held || !inside.Traced {
			t.Errorf("traced by us: %+v; traced from inside: %+v", outside, inside)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
