package waits

import (
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// The first process of a PID namespace cannot exit before its injected child is reaped.
func TestAContainerCanBeKilledDuringAnInjection(t *testing.T) {
	testenv.NeedRoot(t)
	for i := range 40 {
		first := exec.Command("sleep", "600")
		first.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID}
		if err := first.Start(); err != nil {
			t.Fatal(err)
		}
		killed, ended := make(chan struct{}), make(chan struct{})
		time.AfterFunc(time.Duration(i)*250*time.Microsecond, func() { _ = first.Process.Kill(); close(killed) })
		go func() {
			defer close(ended)
			for {
				_ = osthread.Run(func() error { // it fails once the process is killed
					file, err := injectUserfaultfd(first.Process.Pid)
					file.Close()
					return err
				})
				select {
				case <-killed:
					_ = first.Wait()
					return
				default:
				}
			}
		}()
		select {
		case <-ended:
		case <-time.After(time.Minute):
			t.Fatal("the killed process does not exit")
		}
	}
}
