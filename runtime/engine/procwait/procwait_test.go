package procwait

import (
	"os/exec"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func TestMain(m *testing.M) {
	testenv.Reset()
	m.Run()
}

// The exit status is available even if the parent, another process, has already reaped the process.
func TestReapedStatus(t *testing.T) {
	exited := func(script string) unix.WaitStatus {
		fd := -1
		cmd := exec.Command("sh", "-c", script)
		cmd.SysProcAttr = &syscall.SysProcAttr{PidFD: &fd}
		_ = cmd.Run()
		defer unix.Close(fd)
		return reapedStatus(fd)
	}
	if exited("exit 3") == Unknown {
		t.Skip("the kernel tells only the parent")
	}
	if got := exited("kill -HUP $$"); !got.Signaled() || got.Signal() != unix.SIGHUP {
		t.Errorf("a process that a hangup has ended has the status %x", got)
	}
}
