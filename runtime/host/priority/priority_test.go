package priority

import (
	"os/exec"
	goruntime "runtime"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func TestThreadsAreRaisedAndProgramsAreNot(t *testing.T) {
	testenv.NeedRoot(t)
	if own, err := unix.SchedGetAttr(0, 0); err != nil || own.Nice != 0 && own.Nice != nice {
		t.Skipf("the test does not run at the default priority: %+v, %v", own, err)
	}
	failed := make(chan error, 1)
	go func() { failed <- Keep(t.Context()) }()
	for range 20 { // each subtest ends its thread, so the later ones get new threads
		t.Run("thread", func(t *testing.T) {
			goruntime.LockOSThread()
			for deadline := time.Now().Add(time.Minute); ; time.Sleep(5 * time.Millisecond) {
				if own, err := unix.SchedGetAttr(0, 0); err == nil && own.Nice == nice {
					break
				} else if len(failed) > 0 {
					t.Fatal(<-failed)
				} else if time.Now().After(deadline) {
					t.Fatalf("the thread has %+v: %v", own, err)
				}
			}
			if out, err := exec.Command("nice").Output(); err != nil || strings.TrimSpace(string(out)) != "0" {
				t.Errorf("a program has the nice value %q: %v", out, err)
			}
		})
	}
}
