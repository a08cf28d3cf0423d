package pids

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// CRIU requested PID 5000 and left the namespace's counter at 10. The next process must get 5001.
func TestRestoreLastPID(t *testing.T) {
	testenv.NeedRoot(t)
	const last = "/proc/sys/kernel/ns_last_pid"
	init := exec.Command("sh", "-c",
		"echo 4999 >"+last+"; sleep 60 & echo 9 >"+last+"; echo $!; read go; sh -c 'echo $$'; exit")
	init.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID}
	in, err := init.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := init.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := init.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = init.Process.Kill(); _ = init.Wait() })
	said := bufio.NewReader(out)
	if line, err := said.ReadString('\n'); err != nil || line != "5000\n" {
		t.Skipf("this kernel gives a process the number %q, %v", line, err)
	}
	pid := init.Process.Pid
	children, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%d/children", pid, pid))
	if err != nil {
		t.Skip(err) // the kernel lacks the feature
	}
	child, err := strconv.Atoi(strings.TrimSpace(string(children)))
	if err != nil {
		t.Fatal(err)
	}
	if err := RestoreLast([]int{pid, child}); err != nil {
		t.Fatal(err)
	}
	if _, err := io.WriteString(in, "\n"); err != nil {
		t.Fatal(err)
	}
	if line, err := said.ReadString('\n'); err != nil || line != "5001\n" {
		t.Errorf("the next process has the number %q, %v", line, err)
	}
}
